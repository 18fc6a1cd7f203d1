//! The local user of a replicated log. It tracks callers, handles the log's events, applies
//! commands, answers calls and runs leader-only work.
//!
//! The crate has two halves, which use no thread, clock or socket and exchange [`Work`] as data.
//! The driver connects them: the simulator with a delay, the runtime with a queue and other
//! threads.
//!
//! ```text
//!   a call ──▶ Callers::ask ──▶ (token, request) ──────────▶ ┐
//!                                                            │ replicated log
//!   an answer at once ◀── Callers::handle_event ◀── event ◀─ ┘
//!                              │ Work, in the order of the log
//!                              ▼
//!   answers ◀── Replica::commit, read, install ──▶ Input::Applied, for the log
//!                  └─ Duties: on the leader only ──▶ proposals, for Callers::propose
//! ```
//!
//! [`Callers`] runs with the log, on the consensus thread. [`Replica`] owns the state machine and
//! answers calls.
//!
//! The log's guarantees are checked where they are relied on. A broken one is reported as a
//! [`Violation`]:
//!
//! 1. Committed entries come in order, without a gap ([`Replica::commit`]).
//! 2. A read is ready after its index is applied ([`Replica::reaches`]).
//! 3. A snapshot is never older than the applied state ([`Replica::install`]).
//! 4. Every request ends once, with an event that matches its kind ([`Callers::handle_event`]).
//!
//! Next: [`Duties`], for a service whose leader has work of its own; [`InteractiveDuties`], if that
//! work exchanges messages with a server; [`Outbox`], with which a driver runs such duties;
//! [`comparison`], which decides between replicas that differ.

#![no_std]

extern crate alloc;

mod callers;
pub mod comparison;
mod duties;
mod interactive;
mod leadership;
mod orders;
mod outbox;
mod pending;
mod replica;
mod runner;

pub use callers::{Action, Answer, Asked, Callers, NOBODY, Work};
pub use duties::Duties;
pub use interactive::{InteractiveDuties, NotLeader};
pub use leadership::Leadership;
pub use orders::Orders;
pub use outbox::{Confirmation, Effect, Outbox, Round};
pub use replica::Replica;
pub use runner::Run;
#[doc(no_inline)]
pub use synod_engine::Violation;
