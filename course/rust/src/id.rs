//! The names of nodes, clients and services, and the sender of a message.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Mutex;

use serde::{Deserialize, Deserializer, Serialize};

/// The name of a node (`n0`), a client (`c1`) or a service (`lin-kv`). In JSON it is a string.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Id(&'static str);

impl Id {
    /// The lab's linearizable key-value store.
    pub const LIN_KV: Self = Self::new("lin-kv");
    /// The source of timers and storage.
    pub(crate) const LAB: Self = Self::new("lab");

    /// The node, client or service with this name.
    pub const fn new(name: &'static str) -> Self {
        Self(name)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // A run has few names. Keeping each until the process ends lets `Id` be `Copy`.
        static NAMES: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());

        let name = String::deserialize(deserializer)?;
        let mut names = NAMES.lock().expect("no thread panics while it holds the lock");
        let name = names.get(name.as_str()).copied().unwrap_or_else(|| name.leak());
        names.insert(name);
        Ok(Self(name))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// The origin of a message. Keep it, or send it to another node, to reply in a later step.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sender {
    /// The node or client that sent the message.
    pub id: Id,
    /// The number that a reply must repeat. Only requests have one.
    pub(crate) msg_id: Option<u64>,
}
