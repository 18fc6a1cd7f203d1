//! The chunk servers that a client prefers or avoids.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use synod_engine::{Instant, NodeId, SmallMap};
use synod_fs_namespace::Server;

/// Time for which a failed server is avoided. By then the master knows if it is down.
const SUSPICION: Duration = Duration::from_secs(10);

/// A client's knowledge of the chunk servers, which all its operations share.
#[derive(Default)]
pub struct Peers {
    near: Option<NodeId>,
    failed_at: SmallMap<NodeId, Instant>,
    locations: SmallMap<NodeId, Location>,
    /// The names and IP addresses of the client's machine.
    own_hosts: BTreeSet<String>,
    /// A server on the client's machine. The client shares its location.
    neighbor: Option<NodeId>,
}

/// A server's place in the network.
struct Location {
    /// The host in the server's address.
    host: String,
    rack: String,
    is_up: bool,
}

/// The network distance to a server, shortest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Distance {
    /// The server that the caller prefers.
    Preferred,
    SameHost,
    SameRack,
    /// Another rack, an unknown location, or a server that is down.
    Far,
}

/// The host in `host:port`, without the brackets of an IPv6 address.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

impl Peers {
    /// Reads and pushes go to the server `near` first, if it has the chunk.
    pub fn new(near: Option<NodeId>) -> Self {
        Self { near, neighbor: near, ..Self::default() }
    }

    /// Records that `server` has failed.
    pub fn suspect(&mut self, server: NodeId, now: Instant) {
        self.failed_at.insert(server, now);
    }

    /// The servers that have failed recently, the latest first.
    pub fn suspects(&mut self, now: Instant) -> Vec<NodeId> {
        self.failed_at.retain(|_, failed_at| now - *failed_at < SUSPICION);
        let mut suspects: Vec<NodeId> = self.failed_at.keys().copied().collect();
        suspects.sort_by_key(|server| Reverse(self.failed_at[server]));
        suspects
    }

    /// Records the hosts and racks in the master's list of servers.
    pub fn locate(&mut self, servers: &SmallMap<NodeId, Server>) {
        for (id, Server { address, rack, is_up, .. }) in servers {
            let (host, rack) = (host_of(address).into(), rack.clone());
            self.locations.insert(*id, Location { host, rack, is_up: *is_up });
        }
        self.find_neighbor();
    }

    /// Records a name or IP address of the client's machine.
    pub fn add_own_host(&mut self, host: &str) {
        if self.own_hosts.insert(host.into()) {
            self.find_neighbor();
        }
    }

    /// Records whether `server` accepted a connection. A server that is down is never near, so that
    /// it does not cost a timeout each time its suspicion ends.
    pub fn set_up(&mut self, server: NodeId, is_up: bool) {
        if let Some(location) = self.locations.get_mut(&server) {
            location.is_up = is_up;
        }
    }

    fn find_neighbor(&mut self) {
        let mut locations = self.locations.iter();
        let local = locations.find(|(_, location)| self.own_hosts.contains(&location.host));
        let near = self.near.filter(|near| self.locations.contains_key(near));
        self.neighbor = near.or(local.map(|(id, _)| *id));
    }

    pub(crate) fn distance(&self, server: NodeId) -> Distance {
        let is_local =
            |location: &Location| location.is_up && self.own_hosts.contains(&location.host);
        if self.near == Some(server) {
            Distance::Preferred
        } else if self.locations.get(&server).is_some_and(is_local) {
            Distance::SameHost
        } else {
            self.neighbor.map_or(Distance::Far, |neighbor| self.distance_between(neighbor, server))
        }
    }

    fn distance_between(&self, from: NodeId, to: NodeId) -> Distance {
        match (self.locations.get(&from), self.locations.get(&to)) {
            (Some(from), Some(to)) if to.is_up && from.host == to.host => Distance::SameHost,
            (Some(from), Some(to)) if to.is_up && from.rack == to.rack => Distance::SameRack,
            _ => Distance::Far,
        }
    }

    /// Orders `chain` for a push: first the server nearest to the client, and then always the server
    /// nearest to the previous one. Servers at equal distances keep their order.
    pub fn push_order(&self, chain: &[NodeId]) -> Vec<NodeId> {
        let (mut remaining, mut order) = (chain.to_vec(), Vec::with_capacity(chain.len()));
        loop {
            let nearest = (0..remaining.len()).min_by_key(|index| match order.last() {
                Some(previous) => self.distance_between(*previous, remaining[*index]),
                None => self.distance(remaining[*index]),
            });
            let Some(nearest) = nearest else { return order };
            order.push(remaining.remove(nearest));
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_fs_namespace::chunks::Fault;

    use super::*;
    use crate::Sizes;
    use crate::client::holders::{HolderRead, Input, Step};

    /// Servers 1 to 3 are in the rack `east`, and 4 to 6 in `west`. 1 and 2, and 4 and 5 share a host.
    fn peers(near: Option<u64>, own_host: &str) -> Peers {
        let places = ["a", "a", "b", "c", "c", "d"].into_iter().zip(1..).map(|(host, id)| {
            let (address, rack) = (alloc::format!("{host}:{id}"), ["east", "west"][id / 4].into());
            let server = Server { address, rack, is_up: true, is_full: false, is_alone: false };
            (NodeId(id as u64), server)
        });
        let mut peers = Peers::new(near.map(NodeId));
        peers.add_own_host(own_host);
        peers.locate(&places.collect());
        peers
    }

    fn pushed(peers: &Peers, chain: &[u64]) -> Vec<u64> {
        let chain: Vec<NodeId> = chain.iter().copied().map(NodeId).collect();
        peers.push_order(&chain).into_iter().map(|server| server.0).collect()
    }

    /// The order in which a read asks holders that all fail.
    fn asked(peers: &mut Peers, holders: &[u64]) -> Vec<u64> {
        let holders: Vec<NodeId> = holders.iter().copied().map(NodeId).collect();
        let mut read = HolderRead::new(&holders, 0..1, Sizes::REAL);
        let (mut input, mut asked) = (Input::Start, Vec::new());
        while let Step::Read(server, _) = read.step(input, Instant::START, peers) {
            asked.push(server.0);
            input = Input::Read(server, Err(Fault::Io("down".into())));
        }
        asked
    }

    #[test]
    fn a_read_asks_the_own_host_then_the_own_rack_then_the_others() {
        assert_eq!(asked(&mut peers(None, "a"), &[6, 3, 4, 2]), [2, 3, 6, 4]);
        assert_eq!(asked(&mut peers(Some(5), "elsewhere"), &[1, 6, 4, 5]), [5, 4, 6, 1]);
    }

    #[test]
    fn a_near_holder_that_is_suspected_or_down_is_not_preferred() {
        let (mut suspecting, mut informed) = (peers(None, "a"), peers(None, "a"));
        suspecting.suspect(NodeId(2), Instant::START);
        assert_eq!(asked(&mut suspecting, &[2, 6, 3]), [3, 6, 2]);
        informed.set_up(NodeId(2), false);
        assert_eq!(asked(&mut informed, &[6, 3, 2]), [3, 6, 2]);
    }

    #[test]
    fn a_push_leaves_each_host_and_each_rack_once() {
        assert_eq!(pushed(&peers(None, "b"), &[4, 1, 6, 3, 5, 2]), [3, 1, 2, 4, 5, 6]);
        assert_eq!(pushed(&peers(None, "elsewhere"), &[4, 1, 6]), [4, 6, 1]);
    }

    #[test]
    fn servers_at_equal_distances_keep_the_order_of_the_master() {
        assert_eq!(pushed(&Peers::new(None), &[3, 1, 2]), [3, 1, 2]);
        assert_eq!(pushed(&Peers::new(Some(NodeId(1))), &[3, 1, 2]), [1, 3, 2]);
        assert_eq!(asked(&mut peers(None, "elsewhere"), &[6, 1, 4]), [6, 1, 4]);
    }

    #[test]
    fn the_host_of_an_address_has_no_port_and_no_brackets() {
        assert_eq!(["a:1", "10.0.0.1:2", "[::1]:3"].map(host_of), ["a", "10.0.0.1", "::1"]);
    }
}
