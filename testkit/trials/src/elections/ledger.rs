//! Counts the messages between nodes, by kind.

use std::collections::BTreeMap;

use synod_engine::{Effect, Engine, Invariants, NodeId, To, Violation};

/// The number of messages sent to other nodes, by kind.
pub(crate) struct Ledger<E: Engine> {
    kind: fn(&E::Message) -> &'static str,
    sent: BTreeMap<&'static str, u64>,
}

impl<E: Engine> Ledger<E> {
    pub(crate) fn new(kind: fn(&E::Message) -> &'static str) -> Self {
        Self { kind, sent: BTreeMap::new() }
    }

    pub(crate) fn sent(&self, kind: &str) -> u64 {
        self.sent.get(kind).copied().unwrap_or(0)
    }
}

impl<E: Engine> Invariants<E> for Ledger<E> {
    fn performed(&mut self, node: NodeId, effect: &Effect<E>) -> Result<(), Violation> {
        if let Effect::Send { to: To::Node(to), message, .. } = effect
            && *to != node
        {
            *self.sent.entry((self.kind)(message)).or_default() += 1;
        }
        Ok(())
    }
}
