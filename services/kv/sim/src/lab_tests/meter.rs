//! Counts the messages between nodes, in addition to checking the log's invariants.

use serde::Serialize;
use synod_engine::{Effect, Engine, Invariants, NodeId, Sometimes, Stepped, To, Violation};

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Sent {
    pub(super) messages: u64,
    /// Encoded size of those messages.
    pub(super) bytes: u64,
}

/// Wraps invariants and counts messages.
#[derive(Default)]
pub(super) struct Metered<I> {
    log: I,
    sent: Sent,
    buffer: Vec<u8>,
}

impl<I> Metered<I> {
    pub(super) fn sent(&self) -> Sent {
        self.sent
    }
}

impl<E, I> Invariants<E> for Metered<I>
where
    E: Engine<Message: Serialize>,
    I: Invariants<E>,
{
    fn stepped(
        &mut self,
        step: &Stepped<'_, E>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        self.log.stepped(step, sometimes)
    }

    fn performed(&mut self, node: NodeId, effect: &Effect<E>) -> Result<(), Violation> {
        if let Effect::Send { to: To::Node(to), message, .. } = effect
            && *to != node
        {
            self.buffer.clear();
            synod_codec::encode(message, &mut self.buffer);
            self.sent.messages += 1;
            self.sent.bytes += self.buffer.len() as u64;
        }
        self.log.performed(node, effect)
    }

    fn recovered(&mut self, node: NodeId, engine: &E) -> Result<(), Violation> {
        self.log.recovered(node, engine)
    }

    fn wiped(&mut self, node: NodeId) {
        self.log.wiped(node);
    }

    fn checkpoint<'a>(
        &mut self,
        nodes: &mut dyn Iterator<Item = (NodeId, &'a E)>,
    ) -> Result<(), Violation>
    where
        E: 'a,
    {
        self.log.checkpoint(nodes)
    }
}
