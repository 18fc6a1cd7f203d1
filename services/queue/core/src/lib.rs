//! The work queues that a node hosts. The guide is `docs/use/queue.md`.
//!
//! ```text
//!   push ──▶ waiting ── take ──▶ taken ── done ──▶ removed
//!             ▲ ▲ ▲                │ fail, or silence
//!             │ │ └────────────────┤
//!             │ └──── delayed ◀────┤ with a delay
//!             └ retry ── dead ◀────┘ at the queue's limit on attempts
//! ```
//!
//! [`Queues`] is the state machine, and [`Watch`] the leader's duties, which end silent attempts and delays.
//! `examples/queue` is a small version with one queue, which is easier to read first.
//!
//! Guarantees:
//!
//! 1. A task is offered until it is done, dead or purged, and only to workers of its queue.
//! 2. A request that is repeated under its number is applied once.
//! 3. After an offer or an extension, no other worker is offered the task for `silence_ms`, counted from
//!    when the worker sent its request, unless that worker gives the task back.
//! 4. A delayed task is not offered before its delay has passed. Once the replicated clock is started, a new
//!    leader continues delays and silences. Before that, it starts them again.
//! 5. The logs and snapshots of releases up to 0.1.2 fill the default queue.

#![no_std]

extern crate alloc;

mod boundary;
mod clients;
mod clock;
mod duties;
mod message;
mod name;
mod query;
mod snapshot;
mod state;
mod tasks;
#[cfg(test)]
mod tests;

pub use boundary::{Boundary, NO_ATTEMPT};
pub use clients::MAX_CLIENTS;
pub use duties::{Timer, Watch};
pub use message::{
    Action, Command, Done, Failed, MAX_REASON_BYTES, Offer, Push, Request, Response, State, Take,
};
pub use name::{InvalidName, Name};
pub use query::{Answer, Listed, Query, Question, Summary};
pub use state::{MAX_QUEUES, MAX_TASKS, Queues};
