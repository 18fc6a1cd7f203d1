//! The id of a task of the built-in scheduler, such as `web.0.7`. Ids are stored, and users see them.

use core::fmt;

/// The end of the id of a task that has [`AppTaskId::has_proxy_protocol`].
const PROXY_SUFFIX: &str = "-proxy";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppTaskId<'a> {
    pub app: &'a str,
    pub instance: u32,
    /// The number of the launch among those of all apps.
    pub launch: u64,
    /// Whether the task expects the header of the PROXY protocol. This belongs to the task, because the
    /// registry forgets the definition of an abandoned version while its tasks still serve.
    pub has_proxy_protocol: bool,
}

impl<'a> AppTaskId<'a> {
    pub fn parse(id: &'a str) -> Option<Self> {
        let (app, rest) = id.split_once('.')?;
        let (instance, rest) = rest.split_once('.')?;
        let before_suffix = rest.strip_suffix(PROXY_SUFFIX);
        Some(Self {
            app,
            instance: instance.parse().ok()?,
            launch: before_suffix.unwrap_or(rest).parse().ok()?,
            has_proxy_protocol: before_suffix.is_some(),
        })
    }
}

impl fmt::Display for AppTaskId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = if self.has_proxy_protocol { PROXY_SUFFIX } else { "" };
        write!(f, "{}.{}.{}{suffix}", self.app, self.instance, self.launch)
    }
}
