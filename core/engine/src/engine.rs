//! The engine trait, and the traits that describe its messages and records to a driver.

use alloc::string::String;
use core::convert::Infallible;
use core::fmt::{Debug, Display};
use core::hash::Hasher;

use serde::{Deserialize, Serialize};

use crate::{Blob, Context, Input, Instant, Narrative, Scene};

/// A protocol as a pure state machine: see the [crate] page for the laws.
///
/// Cloning must be cheap enough for an explorer that clones at every branch: share what is
/// immutable.
pub trait Engine: Clone + Sized {
    /// All settings. They are validated when the configuration is built, not by the engine.
    type Config: Clone + Debug;
    /// The messages between peers.
    type Message: Message;
    /// The records that the engine persists.
    type Record: Record;
    /// Timer names. Setting a timer replaces an earlier one of the same name.
    type Timer: Copy + Ord + Debug;
    /// Requests from the local user.
    type Request: Clone + Debug;
    /// Events reported to the local user.
    type Event: Clone + Debug + Display;
    /// Slow work or I/O that the driver runs; `()` if there is none.
    type Task: Clone + Debug;
    /// The result of a finished task; `()` if there is none.
    type Output: Clone + Debug;
    /// The safety rules in force. `runtime` accepts only logs with [`Sound`](crate::Sound).
    type Rules;
    /// A read-only view of the state for traces, scripts and the lab.
    type View: Display + PartialEq;

    /// Creates an engine that has persisted nothing yet. The engine emits nothing, and waits for
    /// records to [`replay`](Self::replay) or for [`Input::Start`].
    fn new(config: Self::Config) -> Self;

    /// Applies a record that this engine persisted before a restart.
    ///
    /// # Errors
    /// [`Corrupt`] if no correct engine could have persisted this record after the earlier ones.
    /// The node must not start.
    fn replay(&mut self, record: Self::Record) -> Result<(), Corrupt>;

    /// Processes one input and appends its effects, in order, to `context`.
    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>);

    /// Feeds all state that determines future behaviour to `hasher`. An instant whose age matters
    /// is hashed as its distance from `now`.
    fn fingerprint<H: Hasher>(&self, now: Instant, hasher: &mut H);

    /// Returns a view of the current state.
    fn view(&self) -> Self::View;

    /// Adds the notable outcomes of a step to `narrative`, for `--narrate` and the lab. By default,
    /// these are the events that the step reported to the local user.
    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        for effect in scene.effects {
            if let crate::Effect::Emit { event, .. } = effect {
                narrative.action(scene.node, format_args!("reported: {event}"));
            }
        }
    }
}

/// The properties of a peer message that a driver needs.
pub trait Message: Clone + Debug + Display {
    /// The message's delivery guarantees.
    fn class(&self) -> Class;

    /// A blob sent with the message. The message is delivered once the blob is durable at the
    /// receiver.
    fn attachment(&self) -> Option<Blob> {
        None
    }

    /// Whether the receiver may count this message in a quorum, which relies on the sender's
    /// earlier promises. A driver drops such a message from a peer with an unexpected incarnation,
    /// because that peer has lost its promises. Its other messages may be delivered, and must be if
    /// it is the leader.
    fn counts(&self) -> bool {
        false
    }

    /// Whether the receiver persists data in proportion to the message's size. A driver that is low
    /// on disk space may drop such a message, as a network may.
    fn fills_disk(&self) -> bool {
        false
    }

    /// Whether the message only reports a decision, and no further decision depends on it. A driver
    /// may hold such a message for a few milliseconds, to send it together with the next one.
    fn is_deferrable(&self) -> bool {
        false
    }
}

/// The delivery guarantees of a message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Class {
    /// First in, first out among the messages of the same lane within one session of a link. A loss
    /// ends the session, both sides see [`LinkState::Closed`](crate::LinkState::Closed), and the
    /// session's unsent messages are gone. A full queue ends the session.
    Ordered {
        /// Lanes of one link do not wait for each other; control traffic has the lowest number.
        lane: u8,
    },
    /// May be lost, duplicated, reordered; fits in a packet. A full queue drops it.
    Datagram,
}

/// The properties of a durable record that a driver needs.
pub trait Record: Clone + Debug + Display {
    /// `Some(keeps)` if this record and the `keeps` records before it hold the whole durable state.
    /// Once it is durable, older records may be dropped, and replay starts at the oldest one kept.
    /// A checkpoint therefore need not repeat records written while a snapshot was being made.
    fn checkpoint(&self) -> Option<u64> {
        None
    }

    /// The blob that this record refers to. The blob is durable before the record is persisted, and
    /// is kept until a later checkpoint is durable.
    fn blob(&self) -> Option<Blob> {
        None
    }
}

/// The record of an engine that has nothing to make durable.
impl Record for Infallible {}

/// A serializable record type for an engine that persists nothing but runs on a real node.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum NoRecord {}

impl Record for NoRecord {}

impl Display for NoRecord {
    fn fmt(&self, _: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match *self {}
    }
}

/// A record contradicts the records before it, because of corruption or a bug.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("records contradict each other: {0}")]
pub struct Corrupt(pub String);
