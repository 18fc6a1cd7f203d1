//! Trait bounds for what this driver can host: serializable logs and other engines, and state
//! machines whose answers can cross threads.

use std::convert::Infallible;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_consensus::{ReplicatedLog, StateMachine};
use synod_engine::Engine;
use synod_replica::Duties;

/// A replicated log that can run on sockets and disks. Implemented for every log with serializable
/// messages and records.
pub trait HostedLog:
    ReplicatedLog<
        Timer: Send,
        Message: Serialize + DeserializeOwned + Send,
        Record: Serialize + DeserializeOwned + Send,
    > + Send
    + 'static
{
}

impl<L> HostedLog for L where
    L: ReplicatedLog<
            Timer: Send,
            Message: Serialize + DeserializeOwned + Send,
            Record: Serialize + DeserializeOwned + Send,
        > + Send
        + 'static
{
}

/// An engine that is no log and runs beside others: see [`AnySeed::engine`](crate::AnySeed::engine).
pub trait HostedWorker:
    Engine<
        Timer: Send,
        Message: Serialize + DeserializeOwned + Send,
        Record: Serialize + DeserializeOwned + Send,
        Request: Send,
        Event: Send,
        Task: Send,
    > + Send
    + 'static
{
}

impl<E> HostedWorker for E where
    E: Engine<
            Timer: Send,
            Message: Serialize + DeserializeOwned + Send,
            Record: Serialize + DeserializeOwned + Send,
            Request: Send,
            Event: Send,
            Task: Send,
        > + Send
        + 'static
{
}

/// An engine that runs by itself, over datagrams: see [`crate::solo`]. It has no tasks.
pub trait HostedEngine: HostedWorker<Task = Infallible> {}

impl<E: HostedWorker<Task = Infallible>> HostedEngine for E {}

/// A state machine that is applied, asked and written out by threads of its own.
pub trait HostedState:
    StateMachine<Query: Send, Response: Send, Answer: Send, Frozen: Send> + Send + 'static
{
}

impl<S> HostedState for S where
    S: StateMachine<Query: Send, Response: Send, Answer: Send, Frozen: Send> + Send + 'static
{
}

/// Leader-only duties that can run on the apply threads.
pub trait HostedDuties<S: StateMachine>: Duties<S, Timer: Send> + Send + 'static {}

impl<S: StateMachine, D: Duties<S, Timer: Send> + Send + 'static> HostedDuties<S> for D {}
