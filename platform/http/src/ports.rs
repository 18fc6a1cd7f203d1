//! The ports that services announce to other nodes.

use serde::{Deserialize, Serialize};

/// A port that a service has opened for itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AnnouncedPort {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) only_for_clients: bool,
}

impl AnnouncedPort {
    /// A port that other nodes must reach.
    #[must_use]
    pub fn for_nodes(name: &str, address: String) -> Self {
        Self { name: name.into(), address, only_for_clients: false }
    }

    /// A port that only clients use.
    #[must_use]
    pub fn for_clients(name: &str, address: String) -> Self {
        Self { only_for_clients: true, ..Self::for_nodes(name, address) }
    }
}
