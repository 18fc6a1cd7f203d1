//! The common interface of all replicated logs, and of the state machines on top of them.
//!
//! A [`ReplicatedLog`] is an [`Engine`](synod_engine::Engine) that uses the types of this crate:
//! [`Request`]s go in, [`Event`]s come out, snapshots are [`Task`]s. A service is a
//! [`StateMachine`]: deterministic, without a clock, and unaware of which log it runs on.
//!
//! ```text
//!   propose(token, command) ──▶ ┌─────────────────┐ ──▶ committed(batch, tokens) ─┐
//!   change(token, changes) ───▶ │  replicated log │ ──▶ read ready(index, tokens) ├─▶ one ordered
//!   read(token) ──────────────▶ │                 │ ──▶ install(snapshot) ────────┘   queue: apply
//!   transfer(token, node) ────▶ │                 │ ──▶ members(list), leadership(role)
//!   applied(index) ───────────▶ └─────────────────┘ ──▶ refused(token), unknown(token)
//! ```
//!
//! **Every proposal ends exactly once**, and so does every change of members: committed, refused
//! (it never took and never will take effect), or unknown. **Every read ends exactly once**: ready,
//! or refused. **Every transfer ends exactly once**: transferred, or refused.
//!
//! The local user must process `committed`, `install` and `read ready` in the order of their
//! arrival. A read that is ready at an index comes after everything up to that index.
//!
//! [`Scripted`] adds the access that scenarios and run narratives need. In a simulated node, a
//! second engine may run [`beside`] the log.

#![no_std]

extern crate alloc;

mod batch;
pub mod beside;
mod log;
mod members;
#[doc(hidden)]
pub mod rejoin;
mod scripted;
mod state_machine;

pub use batch::{Batch, Epoch, Index, Payload};
pub use log::{
    Event, LogRecord, Outcome, Output, Peer, Refusal, ReplicatedLog, Request, Role, Snapshot,
    Status, Task,
};
pub use members::{
    BadChange, Change, Contact, DEFAULT_PRIORITY, MAX_ADDRESS_BYTES, MAX_MEMBERS, Member,
    MemberRole, Membership,
};
pub use scripted::{Details, Options, Scripted};
pub use state_machine::{RestoreError, StateMachine};
