//! The links between nodes. The simulator carries only the log's messages between nodes, so these
//! go through a client, whose packets it delays, reorders and loses. Numbering them gives the
//! behaviour of TCP: messages arrive in order, or the link stalls and is closed.
//!
//! A partition therefore separates a leader from its followers' logs but not from their gateways,
//! which is the harder case.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::NodeId;
use synod_engines::Wired;
use synod_redis_durable::LinkId;
use synod_sim::{Caller, ClientId, Outside, Verdict, Workload};

use super::node::{Context, Node, Shared};

/// Silence after which a link is closed.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The node that has opened a link, the number of its starts, and its name for the link.
type Name = (NodeId, u32, LinkId);
/// `None` closes the link.
type Message = Option<Vec<u8>>;

#[derive(Debug)]
pub(super) struct Packet {
    to: NodeId,
    link: Name,
    number: u64,
    message: Message,
}

struct End {
    id: LinkId,
    peer: NodeId,
    sent: u64,
    received: u64,
    early: BTreeMap<u64, Message>,
    heard: Duration,
}

/// A node's ends of its links.
#[derive(Default)]
pub(super) struct Links(BTreeMap<Name, End>);

impl Links {
    fn add(&mut self, name: Name, id: LinkId, peer: NodeId, now: Duration) {
        self.0.insert(
            name,
            End { id, peer, sent: 0, received: 0, early: BTreeMap::new(), heard: now },
        );
    }

    pub(super) fn open<L: Wired>(&mut self, context: &Context<'_, L>, id: LinkId, peer: NodeId) {
        self.add((context.node(), context.start_count(), id), id, peer, context.now());
    }

    /// The node that has opened a link, with the number of its starts.
    pub(super) fn gateway(&self, id: LinkId) -> Option<(NodeId, u32)> {
        self.0.iter().find(|(_, end)| end.id == id).map(|(name, _)| (name.0, name.1))
    }

    /// Sends a message, or closes the link.
    pub(super) fn send<L: Wired>(
        &mut self,
        context: &mut Context<'_, L>,
        id: LinkId,
        message: Message,
    ) {
        let Some((&link, end)) = self.0.iter_mut().find(|(_, end)| end.id == id) else { return };
        let packet = Packet { to: end.peer, link, number: end.sent, message };
        end.sent += 1;
        if packet.message.is_none() {
            self.0.remove(&link);
        }
        context.answer(Caller { client: ClientId(0), call: 0 }, packet);
    }

    /// Returns the link, whether another node has opened it, and the messages that are now in order.
    pub(super) fn receive<L: Wired>(
        &mut self,
        context: &Context<'_, L>,
        packet: Packet,
        accept: impl FnOnce() -> LinkId,
    ) -> Option<(LinkId, bool, Vec<Message>)> {
        let is_accepted = packet.link.0 != context.node();
        if is_accepted && !self.0.contains_key(&packet.link) {
            self.add(packet.link, accept(), packet.link.0, context.now());
        }
        let end = self.0.get_mut(&packet.link)?;
        end.early.insert(packet.number, packet.message);
        let mut messages = Vec::new();
        while let Some(message) = end.early.remove(&end.received) {
            (end.received, end.heard) = (end.received + 1, context.now());
            messages.push(message);
        }
        Some((end.id, is_accepted, messages))
    }

    pub(super) fn stalled(&self, now: Duration) -> Vec<LinkId> {
        self.0.values().filter(|end| now > end.heard + TIMEOUT).map(|end| end.id).collect()
    }
}

/// The client that passes packets on.
pub(super) struct Relay(pub Rc<Shared>);

impl<L: Wired> Workload<L, Node> for Relay {
    fn begin(&mut self, _: &mut Outside<'_, L, Node>) {}

    fn woken(&mut self, _: &mut Outside<'_, L, Node>, _: ClientId) {}

    fn answered(
        &mut self,
        world: &mut Outside<'_, L, Node>,
        client: ClientId,
        _: u64,
        packet: Packet,
    ) {
        world.call(client, packet.to, packet);
    }

    fn finish(&mut self) -> Verdict {
        super::trial::verdict(&self.0)
    }
}
