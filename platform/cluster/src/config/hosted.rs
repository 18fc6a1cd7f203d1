//! Converts a node's file into the runtime's configuration.

use std::net::SocketAddr;

use synod_engine::SmallMap;
use synod_log::Part;
use synod_runtime::{Endpoints, Founding, Identity, NodeConfig, Reserved};

use super::Node;
use crate::distance::Distance;

impl Node {
    /// The runtime's configuration and endpoints. `peers` holds the reserved peer addresses and
    /// must not be empty.
    pub fn hosted(&self, peers: Vec<Reserved>) -> (NodeConfig, Endpoints) {
        let (distance, me) = (Distance::new(self.engine, &self.log), self.me());
        let endpoints = Endpoints::default()
            .peers(self.peers())
            .advertise(&me.peer, &me.client)
            .advertise_http(me.http.as_deref().unwrap_or_default())
            .on_round_trip(move |peer, round_trip| distance.observe(peer, round_trip));
        let node = self.runtime_config(peers[0].address()).with_budget(self.plan());
        (node, peers.into_iter().fold(endpoints, Endpoints::listen))
    }

    /// The runtime's configuration for this node, which listens for peers at `listen`.
    pub fn runtime_config(&self, listen: SocketAddr) -> NodeConfig {
        NodeConfig {
            limits: self.limits.runtime_on(self.disk_bytes()),
            peer_version: self.limits.peer_version(),
            engine: self.engine.written(),
            joins: self.join,
            founds_when_empty: self.founds_when_empty,
            ..NodeConfig::new(self.id(), self.cluster(), &self.dir, listen, SmallMap::new())
        }
    }

    /// Tells the node to found its cluster.
    /// Errors: as [`Founding::request`].
    pub fn request_founding(&self) -> std::io::Result<()> {
        Founding::request(&self.dir)
    }

    /// Whether the node has no data, does not join, and was not told to found a cluster.
    pub fn awaits_founding(&self) -> bool {
        !self.join && !self.founds_when_empty && Founding::lacks_request(&self.dir)
    }

    /// The node's part in its group, under the directory's current incarnation.
    pub fn part_as(&self, identity: &Identity) -> Part {
        // `join` applies only to a new directory. Containers share their settings, and a founding
        // member that took itself for a newcomer could never lead again.
        let join = self.join && identity.incarnation.is_newcomer();
        let part = Self { join, ..self.clone() }.part(Some(identity.incarnation));
        // A repaired node may have lost its promises.
        if identity.is_repaired() { part.reborn(identity.incarnation) } else { part }
    }
}
