//! The leader's knowledge of the gateways. It ends with their links.

use std::collections::{BTreeMap, BTreeSet};

use synod_engine::NodeId;
use synod_redis_keyspace::Watch;

use super::pops::SlotCounts;
use super::probes::Liveness;
use crate::driver::LinkId;
use crate::listeners::Listeners;
use crate::message::Channel;
use crate::record::Record;

#[derive(Debug, Default)]
pub(super) struct Watches {
    /// Each with its database.
    pub(super) keys: Vec<(u8, Watch)>,
    /// The number of the batch in which the last one began.
    pub(super) batch: u64,
}

#[derive(Debug, Default)]
pub(super) struct Peer {
    pub(super) gateway: u64,
    /// The number of the fence that the gateway has asked for, or 0.
    pub(super) fence: u64,
    pub(super) is_fence_due: bool,
    /// The watches of each connection.
    pub(super) watches: BTreeMap<u64, Watches>,
    /// The numbers of the waits, by those of their requests.
    pub(super) waits: BTreeMap<u64, u64>,
    /// The slots from which the waits would pop.
    pub(super) awaited: SlotCounts,
    /// The waits that were woken, and skipped because the gateway had not answered since the push.
    pub(super) skipped: BTreeSet<u64>,
    pub(super) liveness: Liveness,
    pub(super) listeners: Listeners,
    /// The gateway's node, once `listeners` has all its subscribers.
    pub(super) listed_node: Option<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct Peers(pub(super) BTreeMap<LinkId, Peer>);

impl Peers {
    pub(super) fn links(&self) -> Vec<LinkId> {
        self.0.keys().copied().collect()
    }

    pub(super) fn get(&self, link: LinkId) -> Option<&Peer> {
        self.0.get(&link)
    }

    pub(super) fn remove(&mut self, link: LinkId) -> Option<Peer> {
        let removed = self.0.remove(&link)?;
        if let Some(node) = removed.listed_node {
            self.unlist(node);
        }
        Some(removed)
    }

    /// Treats the subscribers of `node` as unknown.
    pub(super) fn unlist(&mut self, node: NodeId) {
        // A link from before the node's restart may still be open, and lacks the node's subscribers.
        for peer in self.0.values_mut() {
            peer.listed_node.take_if(|listed| *listed == node);
        }
    }

    pub(super) fn request_fence(&mut self, link: LinkId) {
        self.0.entry(link).and_modify(|peer| peer.is_fence_due = true);
    }

    /// Ends the watches of the connections that have begun one in the batch `first` or later.
    pub(super) fn undo_watches(&mut self, first: u64) {
        for peer in self.0.values_mut() {
            peer.watches.retain(|_, watches| watches.batch < first);
        }
    }

    /// The link, the gateway and the number of each fence that is due.
    pub(super) fn take_fences(&mut self) -> impl Iterator<Item = (LinkId, u64, u64)> {
        let peers = self.0.iter_mut();
        peers.filter_map(|(link, peer)| {
            std::mem::take(&mut peer.is_fence_due).then_some((*link, peer.gateway, peer.fence))
        })
    }

    /// Appends a message to `records`, unless no member has a subscriber for it. Returns the number
    /// of the known receivers.
    pub(super) fn publish(
        &self,
        members: Option<&[NodeId]>,
        kind: Channel,
        channel: &[u8],
        message: &[u8],
        records: &mut Vec<u8>,
    ) -> u64 {
        let receivers: u64 = self.listeners().map(|node| node.receivers(kind, channel)).sum();

        // A node without a link may have subscribers, which get the message from the log.
        let is_listed = |node: &NodeId| self.0.values().any(|peer| peer.listed_node == Some(*node));
        if receivers > 0 || !members.is_some_and(|members| members.iter().all(is_listed)) {
            Record::Publish { kind, channel, message }.write(records);
        }
        receivers
    }

    pub(super) fn listeners(&self) -> impl Iterator<Item = &Listeners> {
        self.0.values().map(|peer| &peer.listeners)
    }
}
