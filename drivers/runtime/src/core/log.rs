//! The replicated log of a group, with its type erased.
//!
//! Groups of one node may run different logs. Code that depends on the log's type is behind
//! [`Replay`] during recovery, [`GroupLog`] while running, and [`Decoder`] for its bytes. The rest
//! of a node is shared. These methods are called per message, batch or turn, never per entry.
//!
//! The other half of a group is [`crate::requests::user`]. Next: `host.rs`, which steps the engine.

use std::any::Any;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use synod_codec::Malformed;
use synod_consensus::{Batch, LogRecord as _, Membership, Output, Request, Status, Task};
use synod_engine::{
    Blob, Class, Corrupt, Engine, GroupId, Input, Instant, LinkState, Message, NodeId, Position,
    Random, Record as _, TaskId, Token,
};

use crate::api::bounds::{HostedLog, HostedWorker};
use crate::core::effects::GroupOutlets;
use crate::host::Host;
use crate::requests::user::Taken;

/// A peer's message with its type erased, and the properties that the node needs.
pub(crate) struct AnyMessage {
    message: Box<dyn Any + Send>,
    /// This field and the next ones are copied from [`Message`](synod_engine::Message).
    pub(crate) class: Class,
    pub(crate) attachment: Option<Blob>,
    pub(crate) counts: bool,
    pub(crate) fills_disk: bool,
}

impl AnyMessage {
    /// Downcasts to the group's message type.
    pub(crate) fn read<M: 'static>(self) -> M {
        *self.message.downcast().expect("a group reads its own messages")
    }
}

/// Decodes the messages and records of one type of log.
#[derive(Clone, Copy)]
pub(crate) struct Decoder {
    message: fn(&[u8]) -> Result<AnyMessage, Malformed>,
    entries: fn(&[u8]) -> Result<Option<Batch>, Malformed>,
}

impl Decoder {
    pub(crate) fn of<L: HostedLog>() -> Self {
        Self { message: message::<L::Message>, entries: entries::<L> }
    }

    /// The decoder for an engine that is not a log.
    pub(crate) fn of_engine<E: HostedWorker>() -> Self {
        Self { message: message::<E::Message>, entries: |_| Ok(None) }
    }

    pub(crate) fn message(self, bytes: &[u8]) -> Result<AnyMessage, Malformed> {
        (self.message)(bytes)
    }

    /// The entries in a record.
    pub(crate) fn entries(self, record: &[u8]) -> Result<Option<Batch>, Malformed> {
        (self.entries)(record)
    }
}

fn message<M>(bytes: &[u8]) -> Result<AnyMessage, Malformed>
where
    M: Message + DeserializeOwned + Send + 'static,
{
    let message: M = synod_codec::decode(bytes)?;
    Ok(AnyMessage {
        class: message.class(),
        attachment: message.attachment(),
        counts: message.counts(),
        fills_disk: message.fills_disk(),
        message: Box::new(message),
    })
}

fn entries<L: HostedLog>(record: &[u8]) -> Result<Option<Batch>, Malformed> {
    synod_codec::decode(record).map(|record: L::Record| record.entries().cloned())
}

/// A group's engine while it replays the records of earlier runs. Most such engines are logs.
pub(crate) trait Replay: Send {
    /// Replays the next record.
    fn replay(&mut self, record: &[u8]) -> Result<Replayed, ReplayError>;

    /// Makes a panic stop only this engine, if it is no log.
    fn contain_panics(&mut self) {}

    /// Restores the commit index saved by the previous run.
    fn recall(&mut self, committed: synod_consensus::Index) {
        let _ = committed;
    }

    /// Prevents the engine from founding a group when it starts.
    fn founds_nothing(&mut self) {}

    fn status(&self) -> Option<Status> {
        None
    }

    fn decoder(&self) -> Decoder;

    /// Hosts the engine on `node`, with peers `others`. `name` is set if the node has several
    /// groups.
    fn host(
        self: Box<Self>,
        node: NodeId,
        others: Vec<NodeId>,
        name: Option<GroupId>,
        has_secrets: bool,
        random: Random,
    ) -> Box<dyn GroupLog>;
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    /// The bytes are no record of this engine.
    #[error("{0}")]
    Malformed(Malformed),
    /// The record contradicts the earlier ones.
    #[error("{0}")]
    Corrupt(Corrupt),
}

/// The properties of a replayed record that recovery needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Replayed {
    pub(crate) is_checkpoint: bool,
    pub(crate) blob: Option<Blob>,
}

pub(crate) fn replay_record<E: Engine<Record: DeserializeOwned>>(
    engine: &mut E,
    record: &[u8],
) -> Result<Replayed, ReplayError> {
    let record: E::Record = synod_codec::decode(record).map_err(ReplayError::Malformed)?;
    let is_checkpoint = record.checkpoint().is_some();
    let replayed = Replayed { is_checkpoint, blob: record.blob() };
    engine.replay(record).map_err(ReplayError::Corrupt)?;
    Ok(replayed)
}

/// An engine that does not run yet.
pub(crate) struct Replaying<L>(pub(crate) L);

impl<L: HostedLog> Replay for Replaying<L> {
    fn replay(&mut self, record: &[u8]) -> Result<Replayed, ReplayError> {
        replay_record(&mut self.0, record)
    }

    fn recall(&mut self, committed: synod_consensus::Index) {
        self.0.recall(committed);
    }

    fn founds_nothing(&mut self) {
        self.0.founds_nothing();
    }

    fn status(&self) -> Option<Status> {
        Some(self.0.status())
    }

    fn decoder(&self) -> Decoder {
        Decoder::of::<L>()
    }

    fn host(
        self: Box<Self>,
        node: NodeId,
        others: Vec<NodeId>,
        name: Option<GroupId>,
        has_secrets: bool,
        random: Random,
    ) -> Box<dyn GroupLog> {
        let host = Host::new(node, others, self.0, random).with_secrets(has_secrets);
        Box::new(match name {
            Some(group) => host.one_of_many(group).with_cadence(),
            None => host,
        })
    }
}

pub(crate) enum LogInput {
    Start,
    Message {
        from: NodeId,
        message: AnyMessage,
    },
    /// A session that was already open. Messages held for it are kept.
    Linked(NodeId),
    TaskDone {
        id: TaskId,
        output: Output,
    },
    /// The state machine has applied up to this index.
    Applied(u64),
}

/// The engine of a running group. See [`Host`] for the methods. Methods with a default apply only
/// to logs, except [`take_requests`](Self::take_requests).
pub(crate) trait GroupLog: Send {
    fn take(&mut self, now: Instant, input: LogInput);
    /// Takes these requests, in order, and leaves none.
    fn ask(&mut self, now: Instant, requests: &mut Vec<(Token, Request)>) {
        let _ = now;
        requests.clear();
    }
    /// Stops an engine that is no log. A log goes on voting.
    fn stop(&mut self) {}
    /// Handles up to `most` requests from the engine's own queue. Logs get theirs through their
    /// users instead.
    fn take_requests(&mut self, now: Instant, most: usize) -> Taken {
        let _ = (now, most);
        Taken::default()
    }
    /// A link's session began or ended.
    fn link(&mut self, now: Instant, peer: NodeId, state: LinkState, out: &mut GroupOutlets<'_>);
    fn fire(&mut self, now: Instant, out: &mut GroupOutlets<'_>);
    /// Reports that all records up to `durable` are durable.
    fn durable(&mut self, now: Instant, durable: Position, out: &mut GroupOutlets<'_>);
    /// Ends a batch.
    fn flush(&mut self, now: Instant, out: &mut GroupOutlets<'_>);
    /// Replaces the other members, and returns the new ones.
    fn regroup(&mut self, others: Vec<NodeId>) -> Vec<NodeId>;
    fn others(&self) -> &[NodeId];
    /// The number of records persisted in this run.
    fn persisted(&self) -> Position;
    fn deadline(&self) -> Option<Instant>;
    fn status(&self) -> Option<Status> {
        None
    }
    /// Whether a read of old entries waits for a sync before it can start.
    fn holds_log_read(&self) -> bool {
        false
    }
    /// The end of the lease, before which no other node can be elected.
    fn lease(&self) -> Option<Instant> {
        None
    }
    /// Founds the group with `members`, unless it already has members.
    fn found(&mut self, now: Instant, members: Arc<Membership>) {
        let _ = (now, members);
    }
}

impl<L: HostedLog> GroupLog for Host<L> {
    fn take(&mut self, now: Instant, input: LogInput) {
        let input = match input {
            LogInput::Start => Input::Start,
            LogInput::Message { from, message } => Input::Message { from, message: message.read() },
            LogInput::Linked(peer) => Input::Link { peer, state: LinkState::Opened },
            LogInput::TaskDone { id, output } => Input::TaskDone { id, output },
            LogInput::Applied(index) => Input::Applied(index),
        };
        self.step(now, input);
    }

    fn ask(&mut self, now: Instant, requests: &mut Vec<(Token, Request)>) {
        for (token, request) in requests.drain(..) {
            self.step(now, Input::Request { token, request });
        }
    }

    fn link(&mut self, now: Instant, peer: NodeId, state: LinkState, out: &mut GroupOutlets<'_>) {
        self.link(now, peer, state, out);
    }

    fn fire(&mut self, now: Instant, out: &mut GroupOutlets<'_>) {
        self.fire(now, out);
    }

    fn durable(&mut self, now: Instant, durable: Position, out: &mut GroupOutlets<'_>) {
        self.durable(now, durable, out);
    }

    fn flush(&mut self, now: Instant, out: &mut GroupOutlets<'_>) {
        self.flush(now, out);
    }

    fn regroup(&mut self, others: Vec<NodeId>) -> Vec<NodeId> {
        self.regroup(others)
    }

    fn others(&self) -> &[NodeId] {
        self.others()
    }

    fn persisted(&self) -> Position {
        self.persisted()
    }

    fn deadline(&self) -> Option<Instant> {
        self.deadline()
    }

    fn status(&self) -> Option<Status> {
        Some(self.engine().status())
    }

    fn holds_log_read(&self) -> bool {
        self.held_tasks().any(|task| matches!(task, Task::ReadLog { .. }))
    }

    fn lease(&self) -> Option<Instant> {
        self.engine().lease()
    }

    fn found(&mut self, now: Instant, members: Arc<Membership>) {
        self.act(now, |log, context| log.found(context, members));
    }
}
