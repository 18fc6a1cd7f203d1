//! MapReduce as a pure state machine: one coordinator, any number of workers, one job.
//!
//! A job has one map task for each split of its input, and one reduce task for each partition of
//! the maps' output. The coordinator assigns tasks to workers until each has one result, despite
//! crashes. The driver runs the tasks: the engine knows only a task's number, its size and its
//! worker.
//!
//! | message | from, to | meaning |
//! |---|---|---|
//! | `Report` | worker to coordinator | the worker's whole state: idle, running an attempt with its progress, or finished with its result. Sent at each change and each heartbeat, until an order acknowledges it |
//! | `Order::Run` | coordinator to worker | run this attempt |
//! | `Order::Drop` | coordinator to worker | this attempt is recorded or no longer needed; become idle |
//! | `Order::Leave` | coordinator to worker | the job is over |
//!
//! Reports are states, not events, so a lost, late or duplicated one does no harm.
//!
//! # Durable state
//!
//! The coordinator's records are [`Fact`]s, and [`Tasks`] is the state built from them: which tasks
//! have a result, from which attempt, and what failed. `Tasks` is deterministic and has no clock,
//! so a replicated log can carry the same facts. The assignment of attempts to workers is lost with
//! a coordinator. The next one learns it from the reports, and adopts the attempts that still run.
//!
//! # Invariants
//!
//! 1. A task has at most one result at a time. A map's result changes only after it was lost, a
//!    reduce's never ([`invariants`]).
//! 2. A reduce begins only when every map has a result ([`invariants`]).
//! 3. A finished job has each record of its input once in its output (`synod-mapreduce-sim`). If
//!    map outputs [are lost with their worker](Storage::Own), this requires deterministic map
//!    functions, as in the paper.
//! 4. Counters count each task once, however often it ran: they are summed from the results.
//! 5. A job ends if its workers stay alive (`synod-mapreduce-sim`).
//!
//! # One scheduler, two coordinators
//!
//! `scheduler.rs` decides about results, retries and backup attempts. [`Node`] uses it for one job
//! on one machine. [`cluster`] uses it for many jobs that share the workers of many machines.
//!
//! Paper: J. Dean and S. Ghemawat, *MapReduce: Simplified Data Processing on Large Clusters*, OSDI
//! 2004.
//!
//! Read on: [`Tasks`], then `scheduler.rs`.

#![no_std]

extern crate alloc;

pub mod cluster;
mod config;
mod coordinator;
pub mod invariants;
mod message;
mod narrate;
mod node;
pub mod rules;
mod scheduler;
mod stragglers;
mod tasks;
mod view;
mod worker;

pub use config::{Config, Storage};
pub use message::{
    Attempt, Counters, Doing, Failure, Message, Order, Output, Phase, Source, Task, Work,
};
pub use node::{Event, Node, Request, Timer};
pub use tasks::{End, Fact, Holder, Tasks};
pub use view::{Running, Tally, View};
