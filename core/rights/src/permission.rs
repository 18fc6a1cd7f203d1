//! Permissions, the needs of requests, and how they are matched.

use alloc::format;
use alloc::string::String;
use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

/// Maximum number of bytes of a name that are displayed.
const SHOWN_BYTES: usize = 120;

/// A kind of request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Read,
    Write,
    /// Receiving changes, with their values.
    Watch,
    /// Changing the service itself. Includes the other three kinds.
    Admin,
}

impl Kind {
    /// The name used in commands and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Watch => "watch",
            Self::Admin => "admin",
        }
    }
}

impl FromStr for Kind {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let all = [Self::Read, Self::Write, Self::Watch, Self::Admin];
        all.into_iter()
            .find(|kind| kind.name() == text)
            .ok_or("the kinds of permission are read, write, watch and admin")
    }
}

/// The right to one kind of request.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Permission {
    /// The service, or `*` for all services.
    pub service: String,
    /// The prefix of the covered names. An empty prefix covers all.
    pub prefix: String,
    pub kind: Kind,
}

/// The names that a request is about.
#[derive(Clone, Copy, Debug)]
pub enum Names<'a> {
    /// The service as a whole.
    All,
    /// A single name or a prefix. Both need the same permission.
    One(&'a [u8]),
    /// A range with an inclusive start and an optional exclusive end.
    Range(&'a [u8], Option<&'a [u8]>),
    /// No particular name: a permission for any prefix suffices.
    Any,
}

/// The permission that a request requires.
#[derive(Clone, Copy, Debug)]
pub struct Need<'a> {
    pub kind: Kind,
    pub service: &'a str,
    pub names: Names<'a>,
}

impl Kind {
    /// The need of a request of this kind.
    pub fn on<'a>(self, service: &'a str, names: Names<'a>) -> Need<'a> {
        Need { kind: self, service, names }
    }
}

impl Permission {
    pub fn everything() -> Self {
        Self { service: "*".into(), prefix: String::new(), kind: Kind::Admin }
    }

    /// This permission as it is stored for a path. Requests name a path with a final slash, so the
    /// prefix `/shop/` covers `/shop` and all below it, while `/shop` would cover `/shopping` too.
    pub fn with_whole_path(&self) -> Self {
        if !["fs", "zookeeper"].contains(&self.service.as_str()) || self.prefix.is_empty() {
            return self.clone();
        }
        let names = self.prefix.split('/').filter(|name| !name.is_empty());
        let path = names.fold(String::from("/"), |path, name| format!("{path}{name}/"));

        // The root of ZooKeeper remains a prefix, because `admin` without one passes all ACLs.
        let is_everything = self.service == "fs" && path == "/";
        Self { prefix: if is_everything { String::new() } else { path }, ..self.clone() }
    }

    pub fn covers(&self, need: Need<'_>) -> bool {
        let prefix = self.prefix.as_bytes();
        (self.kind == need.kind || self.kind == Kind::Admin)
            && (self.service == need.service || self.service == "*")
            && match need.names {
                Names::Any => true,
                Names::All | Names::Range(_, None) => prefix.is_empty(),
                Names::One(name) => name.starts_with(prefix),
                Names::Range(start, Some(end)) => {
                    start.starts_with(prefix) && ends_within(end, prefix)
                }
            }
    }
}

/// Whether `end` is no later than the first name after all that begin with `prefix`.
fn ends_within(end: &[u8], prefix: &[u8]) -> bool {
    let Some((last, before)) = prefix.split_last() else { return true };
    // UTF-8 has no byte 0xff, so `last + 1` cannot overflow.
    end < prefix || end.starts_with(prefix) || end.split_last() == Some((&(last + 1), before))
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.kind.name(), self.service.escape_default())?;
        if self.prefix.is_empty() {
            Ok(())
        } else {
            write!(f, " {}", Quoted(self.prefix.as_bytes()))
        }
    }
}

impl fmt::Display for Need<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, service) = (self.kind.name(), self.service);
        match self.names {
            _ if service == "*" => write!(f, "{kind} on *"),
            Names::All | Names::One([]) | Names::Range([], None) => {
                write!(f, "{kind} on all of {service}")
            }
            Names::Any => write!(f, "{kind} on {service}"),
            Names::One(name) => write!(f, "{kind} on {service} {}", Quoted(name)),
            Names::Range(start, None) => write!(f, "{kind} on {service} from {} on", Quoted(start)),
            Names::Range(start, Some(end)) => {
                write!(f, "{kind} on {service} from {} to {}", Quoted(start), Quoted(end))
            }
        }
    }
}

/// Untrusted bytes, quoted and truncated for one log line.
pub(crate) struct Quoted<'a>(pub(crate) &'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = String::from_utf8_lossy(&self.0[..self.0.len().min(SHOWN_BYTES)]);
        write!(f, "{shown:?}{}", if self.0.len() > SHOWN_BYTES { "…" } else { "" })
    }
}
