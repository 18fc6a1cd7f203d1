//! The interface through which shared handlers act on an engine's context.
//!
//! The handlers take `&mut dyn Effects`, so they are compiled once for all protocols and rules.
//! They cannot persist a record or send a held message: each protocol decides what must be durable.

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::{Epoch, Event, Task};
use synod_engine::{Context, Engine, Instant, NodeId, Random, TaskId};

use crate::{Answer, ReadId, ReadResult};

/// A timer that all protocols have.
#[derive(Clone, Copy, Debug)]
pub enum SharedTimer {
    /// The timeout of a leadership transfer.
    Transfer,
    /// A follower's retry timer for read-index requests, or a leader's for a read round.
    Read,
    /// A follower's timer for unanswered forwarded proposals.
    Forward,
}

/// A message that all protocols have, each in its own wire format.
#[derive(Debug)]
pub enum SharedMessage {
    /// A follower's request for a read index.
    ReadIndex(ReadId),
    /// The leader's answer to `ReadIndex`.
    ReadIndexReply(ReadId, ReadResult),
    /// Proposals of a follower's user.
    Forward(Numbered<Bytes>),
    /// The leader's answer to all or part of a `Forward`.
    Forwarded(Numbered<Answer>),
}

/// The commands of consecutive forwarded proposals, or the answers to them.
#[derive(Debug)]
pub struct Numbered<T> {
    /// The follower's randomly chosen sequence id.
    pub lane: u64,
    /// The number of the first proposal.
    pub first: u64,
    /// One item per proposal.
    pub items: Vec<T>,
}

/// An engine that translates the shared timers and messages into its own.
pub trait Protocol: Engine<Event = Event, Task = Task> {
    fn shared_timer(timer: SharedTimer) -> Self::Timer;
    /// Translates a message from or to the leader of `epoch`.
    fn shared_message(epoch: Epoch, message: SharedMessage) -> Self::Message;
}

/// The part of a [`Context`] that shared handlers use.
pub trait Effects {
    /// The time of this step.
    fn now(&self) -> Instant;
    fn random(&mut self) -> &mut Random;
    /// Reports an event to the local user without waiting for the disk.
    fn emit_now(&mut self, event: Event);
    /// Sends a message without waiting for the disk.
    fn send_now(&mut self, to: NodeId, epoch: Epoch, message: SharedMessage);
    /// Starts or restarts a timer.
    fn set_timer(&mut self, timer: SharedTimer, after: Duration);
    fn cancel_timer(&mut self, timer: SharedTimer);
    /// Starts a task once all earlier records are durable.
    fn start_task(&mut self, id: TaskId, task: Task);
}

impl dyn Effects + '_ {
    pub(crate) fn emit_all_now(&mut self, events: impl IntoIterator<Item = Event>) {
        events.into_iter().for_each(|event| self.emit_now(event));
    }
}

impl<E: Protocol> Effects for Context<'_, E> {
    fn now(&self) -> Instant {
        Context::now(self)
    }

    fn random(&mut self) -> &mut Random {
        Context::random(self)
    }

    fn emit_now(&mut self, event: Event) {
        Context::emit_now(self, event);
    }

    fn send_now(&mut self, to: NodeId, epoch: Epoch, message: SharedMessage) {
        Context::send_now(self, to, E::shared_message(epoch, message));
    }

    fn set_timer(&mut self, timer: SharedTimer, after: Duration) {
        Context::set_timer(self, E::shared_timer(timer), after);
    }

    fn cancel_timer(&mut self, timer: SharedTimer) {
        Context::cancel_timer(self, E::shared_timer(timer));
    }

    fn start_task(&mut self, id: TaskId, task: Task) {
        Context::start_task(self, id, task);
    }
}
