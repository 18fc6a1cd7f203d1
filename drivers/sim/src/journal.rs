//! The journal: typed entries for everything that happens in a manual or recorded run.

use std::fmt::Display;

use synod_engine::{Engine, NodeId, Violation};

use crate::driver::Slot;

/// One occurrence in a run. See [`Sim::take_journal`](crate::Sim::take_journal).
///
/// Messages are numbered from 1 in the order of sending. Every message has a `Sent` entry, and a
/// `Delivered` or `Lost` entry with the same `id` once it is no longer in flight.
#[non_exhaustive]
pub enum Entry<E: Engine> {
    /// A node started, or restarted from its disk.
    Started {
        node: NodeId,
    },
    /// A node crashed, and `lost` this number of records that were not durable.
    Crashed {
        node: NodeId,
        lost: u64,
    },
    /// A node wrote a record, which is not durable yet.
    Wrote {
        node: NodeId,
        record: E::Record,
    },
    /// A message left its sender, or was duplicated.
    Sent {
        id: u64,
        from: NodeId,
        to: NodeId,
        message: E::Message,
    },
    Delivered {
        id: u64,
        from: NodeId,
        to: NodeId,
        message: E::Message,
    },
    Lost {
        id: u64,
        from: NodeId,
        to: NodeId,
        message: E::Message,
    },
    Fired {
        node: NodeId,
        timer: E::Timer,
    },
    /// An engine reported an event to its local user.
    Emitted {
        node: NodeId,
        event: E::Event,
    },
    TaskStarted {
        node: NodeId,
        task: E::Task,
    },
    /// An invariant was violated under manual control, where the run continues.
    Violated(Violation),
}

/// An [`Entry`] without its types. A note owns its slot.
pub(crate) enum Note {
    Started {
        node: NodeId,
    },
    Crashed {
        node: NodeId,
        lost: u64,
    },
    Sent {
        id: u64,
        from: NodeId,
        to: NodeId,
        message: Slot,
    },
    Delivered {
        id: u64,
        from: NodeId,
        to: NodeId,
        message: Slot,
    },
    Lost {
        id: u64,
        from: NodeId,
        to: NodeId,
        message: Slot,
    },
    /// A record, timer, event or task.
    Local {
        node: NodeId,
        slot: Slot,
    },
    Violated(Violation),
}

/// The entries that have not been taken yet. A disabled journal costs one branch per entry.
pub(crate) struct Journal {
    entries: Option<Vec<Note>>,
    last_message_id: u64,
}

impl Journal {
    pub(crate) fn disabled() -> Self {
        Self { entries: None, last_message_id: 0 }
    }

    pub(crate) fn enable(&mut self) {
        self.entries.get_or_insert_default();
    }

    #[inline]
    pub(crate) fn add(&mut self, entry: impl FnOnce() -> Note) {
        if let Some(entries) = &mut self.entries {
            entries.push(entry());
        }
    }

    pub(crate) fn next_message_id(&mut self) -> u64 {
        self.last_message_id += 1;
        self.last_message_id
    }

    pub(crate) fn slots_in_use(&self) -> usize {
        let has_slot = |note: &&Note| {
            !matches!(note, Note::Started { .. } | Note::Crashed { .. } | Note::Violated(_))
        };
        self.entries.iter().flatten().filter(has_slot).count()
    }

    pub(crate) fn take(&mut self) -> Vec<Note> {
        self.entries.as_mut().map(std::mem::take).unwrap_or_default()
    }
}

/// The kind of a [`TextEntry`]. The variants are those of [`Entry`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum EntryKind {
    Started,
    Crashed,
    Wrote,
    Sent,
    Delivered,
    Lost,
    Fired,
    Emitted,
    TaskStarted,
    Violated,
}

/// An [`Entry`] with its contents as text, so that its type does not depend on the engine.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TextEntry {
    pub kind: EntryKind,
    /// The node concerned: the sender of a sent message, and otherwise the receiver.
    pub node: Option<NodeId>,
    /// The message's id, and the node at its other end.
    pub message: Option<(u64, NodeId)>,
    /// The message, record, timer, event, task or violation.
    pub text: String,
}

impl<E: Engine> Entry<E> {
    pub fn to_text(&self) -> TextEntry {
        use EntryKind as Kind;
        match self {
            Self::Started { node } => local(Kind::Started, *node, &"started"),
            Self::Crashed { node, .. } => local(Kind::Crashed, *node, &"crashed"),
            Self::Wrote { node, record } => local(Kind::Wrote, *node, record),
            Self::Sent { id, from, to, message } => remote(Kind::Sent, *from, *id, *to, message),
            Self::Delivered { id, from, to, message } => {
                remote(Kind::Delivered, *to, *id, *from, message)
            }
            Self::Lost { id, from, to, message } => remote(Kind::Lost, *to, *id, *from, message),
            Self::Fired { node, timer } => local(Kind::Fired, *node, &timer_name(timer)),
            Self::Emitted { node, event } => local(Kind::Emitted, *node, event),
            Self::TaskStarted { node, task } => {
                local(Kind::TaskStarted, *node, &format_args!("{task:?}"))
            }
            Self::Violated(violation) => TextEntry {
                kind: Kind::Violated,
                node: None,
                message: None,
                text: violation.to_string(),
            },
        }
    }
}

fn local(kind: EntryKind, node: NodeId, text: &dyn Display) -> TextEntry {
    TextEntry { kind, node: Some(node), message: None, text: text.to_string() }
}

fn remote(kind: EntryKind, node: NodeId, id: u64, peer: NodeId, text: &dyn Display) -> TextEntry {
    TextEntry { message: Some((id, peer)), ..local(kind, node, text) }
}

/// The name by which commands select a timer: its debug form in lower case, without spaces. The
/// timer `()` is called `timer`.
pub fn timer_name(timer: &dyn std::fmt::Debug) -> String {
    let name = format!("{timer:?}").to_lowercase().replace(' ', "");
    if name == "()" { "timer".into() } else { name }
}
