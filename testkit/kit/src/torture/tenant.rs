//! A service's entry for `synod torture all`: the resources that it can be greedy for, and a client.

use std::fmt::{self, Display};
use std::time::Duration;

use synod_cluster::config::Node;

use super::Pending;

/// A resource that the services of a node share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Resource {
    /// Space in the data directory.
    Disk,
    /// Memory for stored data.
    Memory,
    /// Memory for responses.
    Responses,
    /// File descriptors.
    Connections,
    /// Bandwidth between nodes.
    Link,
}

impl Resource {
    pub const ALL: &[Self] =
        &[Self::Disk, Self::Memory, Self::Responses, Self::Connections, Self::Link];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Memory => "memory",
            Self::Responses => "responses",
            Self::Connections => "connections",
            Self::Link => "link",
        }
    }
}

/// A service that shares a cluster with others.
#[derive(Debug)]
pub struct Tenant {
    /// The resources that its clients can be greedy for.
    pub greeds: &'static [Resource],
    /// The resource that its stored data exhausts first.
    pub stores_in: Resource,
    /// The size of a large value.
    pub value_bytes: usize,
    /// Opens a connection, and waits for a response on it.
    pub connect: fn(&Endpoint) -> Reply<'_, Box<dyn Client>>,
}

/// A node to connect to.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub node: Node,
    /// The timeout of calls, leases and sessions.
    pub timeout: Duration,
}

impl Endpoint {
    pub fn http(&self) -> &str {
        self.node.me().http.as_deref().expect("torture gives each node an HTTP address")
    }

    /// The address of a service's own port.
    /// Fails if the node has no such port.
    pub fn port_of(&self, service: &str) -> Result<String, Failed> {
        let profile = self.node.services.profiles().find(|profile| profile.name == service);
        let ports = profile.ok_or("the service is not hosted")?.addresses(&self.node)?;
        Ok(ports.into_iter().next().ok_or("the service has no port")?.announced)
    }
}

/// The name of a value. Displays as `OWNER-NUMBER`.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// A word that keeps the data of different clients apart.
    pub owner: &'static str,
    pub(super) number: u64,
}

impl Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:06}", self.owner, self.number)
    }
}

#[derive(Clone, Debug)]
pub enum Failed {
    /// The service has no room for more data.
    Full(String),
    /// The client's lease or session has ended.
    Expired,
    /// A stored value is gone or has changed.
    Lost,
    /// Any other refusal, a timeout or a broken connection.
    Other(String),
}

impl Failed {
    pub(super) fn reason(&self) -> &str {
        match self {
            Self::Full(reason) | Self::Other(reason) => reason,
            Self::Expired => "the lease or session has expired",
            Self::Lost => "the value is gone or has changed",
        }
    }
}

impl<E: Display> From<E> for Failed {
    fn from(error: E) -> Self {
        Self::Other(error.to_string())
    }
}

/// A call in progress.
pub type Reply<'a, T = ()> = Pending<'a, Result<T, Failed>>;

/// A connection to one node, in the service's own protocol.
pub trait Client: Send {
    /// Stores or replaces a value.
    fn put<'a>(&'a mut self, key: Key, value: &'a str) -> Reply<'a>;

    /// Deletes a value, if it exists. May delete the owner's other values too.
    fn delete(&mut self, key: Key) -> Reply<'_>;

    /// Requests these consecutive values at once, and discards them. Only greed for
    /// [responses](Resource::Responses) needs this.
    fn read<'a>(&'a mut self, _keys: &'a [Key]) -> Reply<'a> {
        Box::pin(async { Err("the service has no large responses".into()) })
    }

    /// Reads a value, and fails with [`Failed::Lost`] if it is not this one. Only a service that stores in
    /// the [disk](Resource::Disk) needs this.
    fn verify<'a>(&'a mut self, _key: Key, _value: &'a str) -> Reply<'a> {
        Box::pin(async { Err("the service cannot verify a value".into()) })
    }

    /// Takes or renews a lease or session, if the service has them. Keeps it across reconnections.
    fn renew(&mut self) -> Reply<'_> {
        Box::pin(async { Ok(()) })
    }
}
