//! Users without an account, of which each app gets its own.
//!
//! Such a user is named `@app:UID` in the app's `TaskInfo`. The uid is therefore the same on every
//! machine and after a restore. No account can have that name, so an agent that does not know it
//! refuses the task.

use alloc::format;
use alloc::string::String;
use core::ops::Range;

use crate::{AgentInfo, AppSpec};

/// The name by which a definition asks for a user of the app's own.
pub const REQUEST: &str = "@app";
/// The entry of [`AgentInfo::isolation`] by which an agent reports that it can run such apps.
pub const ISOLATION: &str = "app users";

/// The uids of apps. They lie above those of accounts, of containers and of jobs, and below 2^31.
pub const APP_UIDS: Range<u32> = 0x7100_0000..0x7d00_0000;
/// The uids of frameworks that name no user.
pub const FRAMEWORK_UIDS: Range<u32> = APP_UIDS.end..0x7f00_0000;

/// The name of the user that `random` selects from `uids`.
pub fn name(uids: Range<u32>, random: u64) -> String {
    format!("{REQUEST}:{}", uids.start + random as u32 % (uids.end - uids.start))
}

/// The uid in a [`name`].
pub fn uid(name: &str) -> Option<u32> {
    let uid = name.strip_prefix(REQUEST)?.strip_prefix(':')?.parse().ok()?;
    is_uid(uid).then_some(uid)
}

/// Whether a uid is that of an app or of a framework.
pub fn is_uid(uid: u32) -> bool {
    (APP_UIDS.start..FRAMEWORK_UIDS.end).contains(&uid)
}

impl AppSpec {
    /// A string in the compact `TaskInfo` cannot fake the match, because its quotes would be escaped.
    pub(crate) fn has_own_user(&self) -> bool {
        self.json.contains(r#""user":"@app:"#)
    }
}

impl AgentInfo {
    /// Whether the agent can run an app as a user of the app's own.
    pub fn has_app_users(&self) -> bool {
        self.isolation.split(", ").any(|entry| entry == ISOLATION)
    }
}
