//! The interface of every protocol in synod: an [`Engine`], a pure state machine.
//!
//! An engine does no I/O, reads no clock, and owns no random number generator. Its single entry
//! point, [`Engine::step`], takes an [`Input`] and appends ordered [`Effect`]s to its [`Context`].
//! A *driver* performs the effects: the simulator in virtual time, the explorer in every order, the
//! runtime on sockets and disks. The simulator and the explorer test the same code that runs in
//! production.
//!
//! ```text
//!            Input                                  Effect
//!   message ─┐                                   ┌─ persist a record
//!   timer   ─┤   ┌──────────────────────────┐    ├─ send            (held | now)
//!   request ─┼──▶│ step(&mut self, context) │───▶├─ set, cancel a timer
//!   link    ─┤   └──────────────────────────┘    ├─ start (held | now), abort a task
//!   task    ─┤      context: now, random         └─ emit an event   (held | now)
//!   flush   ─┘
//! ```
//!
//! # The order of effects
//!
//! Sends, events and task starts are **held** unless marked **now**. Held effects are performed in
//! order, once everything that this engine has persisted *so far*, in this step or any earlier one,
//! is durable. [`HeldQueue`] implements this rule. *Now* effects and timers are performed
//! immediately and may overtake held ones. A *now* effect may reveal data that is not yet durable,
//! but never an identity or a promise (a term, vote, ballot, epoch, incarnation or lease). Each
//! protocol's `message.rs` lists its *now* messages and explains why they are safe.
//!
//! A held send from an engine to itself is delivered reliably and in order. An engine uses it to
//! learn that its own record is durable, so that it does not count its own acknowledgement or vote
//! early.
//!
//! # Batches
//!
//! Every batch of inputs ends with [`Input::Flush`], on which the engine sends what it has
//! buffered. An engine may defer a record until the flush. Later held effects then wait for that
//! record too, since they are emitted after it or released with it.
//!
//! # Recovery
//!
//! An engine is rebuilt from its configuration and the records it persisted, in order
//! ([`Engine::replay`]), starting at the newest checkpoint. The engine must tolerate the loss of
//! any state that it did not persist.
//!
//! # Rules and invariants
//!
//! Every safety rule that a protocol depends on is a method of its `Rules` parameter, declared with
//! [`rules!`]. [`Sound`] enables all rules, as in the logs of servers. [`Without`] disables some, to
//! show what they prevent. [`Invariants`] are checkers that observe the steps of all nodes.
//!
//! # Embedding
//!
//! An engine may own another engine and forward inputs to it. [`Embeds`] defines how the inner
//! engine's messages, records and timers are wrapped, and [`Context::embed`] steps it.
//!
//! # Narratives
//!
//! An engine that implements [`Narrate`] describes the outcome of each step in words. Drivers collect
//! the sentences in a [`Narrative`].
//!
//! Read on: [`Engine`], [`Input`], [`Effect`], [`Context`], [`HeldQueue`], [`Embeds`],
//! [`Invariants`].

#![no_std]

extern crate alloc;

mod blob;
mod config;
mod context;
mod effect;
mod embed;
mod engine;
mod held;
mod id;
mod input;
mod invariants;
mod narrative;
pub mod quorum;
mod random;
mod rules;
pub mod small;
mod time;
mod unchecked;

pub use blob::Blob;
pub use config::ConfigError;
pub use context::Context;
pub use effect::{Effect, To, When};
pub use embed::Embeds;
pub use engine::{Class, Corrupt, Engine, Message, NoRecord, Record};
pub use held::{HeldQueue, Position};
pub use id::{ClusterId, FoundingId, GroupId, Incarnation, NodeId, TaskId, Token};
pub use input::{Input, LinkState};
pub use invariants::{Invariants, Sometimes, Stepped, Violation, ensure};
pub use narrative::{Narrate, Narrative, Scene, Span, all};
pub use random::Random;
pub use rules::{Sound, UnknownRule, Without};
pub use small::map::SmallMap;
pub use small::set::SmallSet;
pub use time::Instant;
pub use unchecked::Unchecked;
