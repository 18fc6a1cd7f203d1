//! Identifiers. Clients choose most of them, so they are text and are never used as a path.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;
use core::ops::Deref;

use serde::{Deserialize, Serialize};

/// Text that is cheap to copy.
pub type Text = Arc<str>;

/// A JSON object that is passed on as it came; nothing here looks into it.
pub type Json = Arc<str>;

macro_rules! names {
    ($($(#[$doc:meta])* $Name:ident;)+) => {$(
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
        pub struct $Name(Text);

        impl Deref for $Name {
            type Target = str;

            fn deref(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $Name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<&str> for $Name {
            fn from(text: &str) -> Self {
                Self(text.into())
            }
        }

        impl From<String> for $Name {
            fn from(text: String) -> Self {
                Self(text.into())
            }
        }
    )+};
}

names! {
    /// An agent. It draws its id when it first starts, and another after it was declared gone.
    AgentId;
    /// A framework. The id stays the same when its scheduler changes.
    FrameworkId;
    /// A task within its framework.
    TaskId;
    /// An executor within its framework and agent.
    ExecutorId;
    OfferId;
    /// A role: the unit among which resources are shared. The default is `*`.
    Role;
    /// An app of the built-in scheduler.
    AppName;
}

/// A task within the cluster.
pub type TaskKey = (FrameworkId, TaskId);

/// One run of an executor, with its sandbox.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ContainerId(pub u64);

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A connection, a stream of events, or a request that waits for its answer. It is never used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Link(pub u64);

/// Checks a name that a client chose.
/// Fails if the name is empty, is longer than 255 bytes, or has control characters.
pub fn check_name(what: &str, name: &str) -> Result<(), String> {
    if (1..=255).contains(&name.len()) && !name.contains(char::is_control) {
        return Ok(());
    }
    Err(format!("{what} must have 1 to 255 bytes and no control characters"))
}
