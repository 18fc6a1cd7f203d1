//! Parses and resolves a list of nodes such as `1=host:port,2=host:port`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use synod_engine::{NodeId, SmallMap};

use crate::{OwnAddresses, Resolver};

/// Placeholder for an unresolved address.
const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// All nodes of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peers {
    /// The addresses as written.
    pub names: SmallMap<NodeId, String>,
    /// The resolved addresses. An unresolved one has port 0.
    pub addresses: SmallMap<NodeId, SocketAddr>,
}

/// An invalid list of peers. The messages refer to the flag `--peers`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadPeers {
    #[error("--peers names node {0} twice")]
    Twice(u64),
    /// Two nodes have the same address, or an address has port 0.
    #[error("--peers needs a port for node {node} that no other has: {place}")]
    NoPort {
        node: u64,
        /// The address as written.
        place: String,
    },
    #[error("--peers does not name node {0}; nothing was changed")]
    Stranger(u64),
    /// Too few names could be resolved on this host.
    #[error("{place} is no usable address: {why}; nothing was changed")]
    Unknown {
        /// The address as written.
        place: String,
        /// The resolver's error.
        why: String,
    },
    /// This node's name could not be resolved.
    #[error("the name of node {0} has no address; nothing was changed")]
    Nowhere(u64),
}

impl Peers {
    /// Parses one entry: `ID=HOST:PORT`.
    pub fn read_one(text: &str) -> Result<(u64, String), String> {
        let parts = text.trim().split_once('=');
        let parts = parts.and_then(|(id, place)| Some((id.parse().ok()?, place)));
        let (id, place) = parts.ok_or_else(|| format!("{text:?} is not ID=HOST:PORT"))?;
        Ok((id, place.to_owned()))
    }

    /// Resolves all entries. A node whose name does not resolve, perhaps because its machine is
    /// down, has no address until it sends a datagram. If at most one name resolves, this host's
    /// resolver is assumed broken.
    /// Fails with [`BadPeers`], if an id or address is repeated, or a lookup failed and at most one succeeded.
    pub fn find(written: &[(u64, String)]) -> Result<Self, BadPeers> {
        let mut found = Self { names: SmallMap::new(), addresses: SmallMap::new() };
        let mut lost = None;
        let resolver = Resolver::default();
        for (id, place) in written {
            let node = NodeId(*id);
            let place = place.clone();
            if found.names.insert(node, place.clone()).is_some() {
                return Err(BadPeers::Twice(*id));
            }
            let address = match resolver.find(&place) {
                Ok(addresses) => addresses[0],
                Err(error) => {
                    let why = BadPeers::Unknown { place, why: error.to_string() };
                    tracing::warn!("node {id} is not contacted until it sends a message: {why}");
                    found.addresses.insert(node, NOWHERE);
                    lost = Some(why);
                    continue;
                }
            };
            if address.port() == 0 || found.addresses.values().any(|taken| *taken == address) {
                return Err(BadPeers::NoPort { node: *id, place });
            }
            found.addresses.insert(node, address);
        }
        let count = found.addresses.values().filter(|address| **address != NOWHERE).count();
        match lost {
            Some(why) if count < 2 => Err(why),
            Some(_) | None => Ok(found),
        }
    }

    /// The addresses on which `node` listens, if it runs on this host. May block.
    /// Fails with [`BadPeers::Stranger`] and [`BadPeers::Nowhere`].
    pub fn own_addresses(&self, node: u64) -> Result<OwnAddresses, BadPeers> {
        let address = self.address(node)?;
        let mut others = self.names.clone();
        let Some(name) = others.remove(&NodeId(node)) else {
            return Ok(OwnAddresses::single(address));
        };
        let others: Vec<_> = others.into_values().collect();
        OwnAddresses::find(&name, &others, &Resolver::default())
            .map_err(|_| BadPeers::Nowhere(node))
    }

    /// The address of `node`.
    /// Fails with [`BadPeers::Stranger`] and [`BadPeers::Nowhere`].
    pub fn address(&self, node: u64) -> Result<SocketAddr, BadPeers> {
        match self.addresses.get(&NodeId(node)) {
            Some(address) if *address != NOWHERE => Ok(*address),
            Some(_) => Err(BadPeers::Nowhere(node)),
            None => Err(BadPeers::Stranger(node)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(peers: &[&str]) -> Result<Peers, BadPeers> {
        let peers: Vec<_> = peers.iter().map(|text| Peers::read_one(text).unwrap()).collect();
        Peers::find(&peers)
    }

    #[test]
    fn one_unresolvable_name_does_not_prevent_the_start() {
        let (one, two) = ("1=127.0.0.1:7001", "2=127.0.0.1:7002");
        // No name server is asked for a name that is too long.
        let gone = format!("3={}:7003", "x".repeat(64));
        let gone = &*gone;
        let all = find(&[one, two, gone]).unwrap();
        let ports = all.addresses.values().map(SocketAddr::port);
        assert_eq!(ports.collect::<Vec<_>>(), [7001, 7002, 0]);
        assert_eq!(all.address(3), Err(BadPeers::Nowhere(3)));
        assert_eq!(all.address(4), Err(BadPeers::Stranger(4)));
        assert_eq!(all.address(1).unwrap().port(), 7001);
        assert!(matches!(find(&[one, gone]), Err(BadPeers::Unknown { .. })));
    }

    #[test]
    fn nodes_need_distinct_ids_and_addresses() {
        let same = find(&["1=127.0.0.1:7001", "2=127.0.0.1:7001"]);
        assert_eq!(same, Err(BadPeers::NoPort { node: 2, place: "127.0.0.1:7001".into() }));
        assert_eq!(find(&["1=127.0.0.1:1", "1=127.0.0.1:2"]), Err(BadPeers::Twice(1)));
        assert!(Peers::read_one("127.0.0.1:1").is_err());
    }
}
