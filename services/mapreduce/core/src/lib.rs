//! MapReduce as a pure state machine: one coordinator, any number of workers, one job.
//!
//! A job has map tasks, one for each split of its input, and reduce tasks, one for each partition of what the maps
//! put out. The coordinator hands them to workers and keeps doing so until each has one result, whatever dies. What
//! a task does is the driver's: the engine knows its number, its size and who did it.
//!
//! | message | from, to | what it says |
//! |---|---|---|
//! | `Report` | worker to coordinator | all that the worker is: free, at an attempt and how far, or done with one and its result. Sent at each change and each heartbeat, until an order takes it |
//! | `Order::Run` | coordinator to worker | make this attempt |
//! | `Order::Drop` | coordinator to worker | that attempt is taken, or no longer wanted; be free |
//! | `Order::Leave` | coordinator to worker | the job is over |
//!
//! Reports are states, not events: one that is lost, late or doubled does no harm.
//!
//! # What survives the coordinator
//!
//! Its records are [`Fact`]s, and [`Tasks`] is what they add up to: which tasks have a result, from which attempt,
//! and what failed. `Tasks` is deterministic and knows no time, so that a replicated log can carry the same facts.
//! Who does what right now is forgotten with a coordinator. The next one asks: attempts that still run are adopted.
//!
//! # What holds
//!
//! 1. A task has at most one result at a time. A map's changes only after it was lost, a reduce's never
//!    ([`invariants`]).
//! 2. A reduce begins only when every map has a result ([`invariants`]).
//! 3. A job that is done has each record of its input once in its output (`tests/simulation.rs`). Where map outputs
//!    [die with their worker](Storage::Own) this takes map functions that say the same each time, as in the paper.
//! 4. Counters count each task once, however often it ran: they are added up from the results.
//! 5. A job whose workers live ends (`tests/simulation.rs`).
//!
//! # Left out
//!
//! Several jobs that share workers: each job has a coordinator of its own, so that one that fails disturbs no other.
//! Locality: any worker takes any task.
//!
//! Paper: J. Dean and S. Ghemawat, *MapReduce: Simplified Data Processing on Large Clusters*, OSDI 2004.
//!
//! Read on: [`Tasks`], then `coordinator.rs`.

#![no_std]

extern crate alloc;

mod config;
mod coordinator;
mod crew;
pub mod invariants;
mod message;
mod node;
pub mod rules;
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
