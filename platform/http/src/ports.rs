//! The ports that services announce to other nodes.

use serde::{Deserialize, Serialize};

/// A port that a service has opened for itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AnnouncedPort {
    /// The service and the purpose of the port, such as `redis client`.
    pub name: String,
    /// The host and the port number.
    pub address: String,
    pub(crate) only_for_clients: bool,
    /// Whether clients connect to the port.
    pub(crate) has_clients: bool,
    /// Whether the port has the cluster's TLS, if there is any.
    pub(crate) has_tls: bool,
}

impl AnnouncedPort {
    /// A port that other nodes must reach.
    pub fn for_nodes(name: &str, address: String) -> Self {
        Self {
            name: name.into(),
            address,
            only_for_clients: false,
            has_clients: false,
            has_tls: false,
        }
    }

    /// A port that only clients use.
    pub fn for_clients(name: &str, address: String) -> Self {
        Self { only_for_clients: true, ..Self::for_nodes(name, address).also_for_clients() }
    }

    /// Marks a port that clients must reach too.
    pub fn also_for_clients(self) -> Self {
        Self { has_clients: true, ..self }
    }

    /// Marks a port that has the cluster's TLS, so that probes check its certificate.
    pub fn with_tls(self) -> Self {
        Self { has_tls: true, ..self }
    }
}
