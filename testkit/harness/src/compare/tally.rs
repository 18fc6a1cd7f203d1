//! Counts the messages between nodes, at the sender.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use serde::Serialize;
use synod_engine::{Effect, Engine, Invariants, NodeId, To, Violation};

/// A counter of sent messages.
#[derive(Default)]
pub(super) struct Tally {
    spent: Spent,
    /// Whether bytes and kinds are counted, too, for which each message is encoded and printed.
    in_detail: bool,
    buffer: Vec<u8>,
}

/// A cost in messages, bytes and syncs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spent {
    /// Messages from node to node, each counted where it left.
    pub(super) messages: u64,
    /// Encoded size of the messages, excluding the shared frames.
    pub(super) bytes: u64,
    /// Syncs of all disks.
    pub(super) syncs: u64,
    /// Number of messages of each kind.
    pub(super) kinds: BTreeMap<String, u64>,
}

impl Tally {
    pub(super) fn new(in_detail: bool) -> Self {
        Self { in_detail, ..Self::default() }
    }

    pub(super) fn spent(&self) -> &Spent {
        &self.spent
    }
}

impl Spent {
    /// Returns the cost since the reading `before`.
    pub(super) fn since(&self, before: &Self) -> Self {
        let earlier = |kind: &str| before.kinds.get(kind).copied().unwrap_or(0);
        let kinds = self.kinds.iter().map(|(kind, count)| (kind.clone(), count - earlier(kind)));
        Self {
            messages: self.messages - before.messages,
            bytes: self.bytes - before.bytes,
            syncs: self.syncs - before.syncs,
            kinds: kinds.filter(|(_, count)| *count > 0).collect(),
        }
    }
}

impl<E> Invariants<E> for Tally
where
    E: Engine<Message: Serialize>,
{
    fn performed(&mut self, node: NodeId, effect: &Effect<E>) -> Result<(), Violation> {
        let Effect::Send { to: To::Node(to), message, .. } = effect else { return Ok(()) };
        if *to == node {
            return Ok(());
        }
        self.spent.messages += 1;
        if !self.in_detail {
            return Ok(());
        }
        self.buffer.clear();
        synod_codec::encode(message, &mut self.buffer);
        self.spent.bytes += self.buffer.len() as u64;
        let mut kind = FirstWord(String::new());
        // `FirstWord` returns an error to stop formatting after one word.
        let _ = write!(kind, "{message:?}");
        *self.spent.kinds.entry(kind.0).or_default() += 1;
        Ok(())
    }
}

/// The name of a variant: how its `Debug` begins.
struct FirstWord(String);

impl Write for FirstWord {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let word = text.split(|letter: char| !letter.is_alphanumeric()).next().unwrap_or("");
        self.0.push_str(word);
        if word.len() == text.len() { Ok(()) } else { Err(fmt::Error) }
    }
}
