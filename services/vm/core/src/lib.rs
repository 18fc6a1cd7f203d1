//! A fault-tolerant virtual machine for WASI programs, after Scales, Nelson and Venkitachalam, "The
//! Design of a Practical System for Fault-Tolerant Virtual Machines" (2010). This crate does not
//! depend on a WebAssembly engine.
//!
//! A *guest* runs on a *primary* and is replayed on a *backup*. Its [`World`] (descriptors, socket
//! buffers, the virtual disk) is a deterministic machine. Whenever a call needs outside input (the
//! time, random bytes, data from clients), the world consumes one [`Entry`]. The primary produces
//! these entries as its log, and the backup reads them. Clients are connected to a *relay*, which
//! hides a failover from them. The replicas do not depend on it: a primary recruits its own backup,
//! and a new relay can replace the old one at any time.
//!
//! ```text
//!                      inputs, numbered                 log
//!   clients ◀─▶ relay ─────────────────▶ primary ─────────────────▶ backup
//!                     ◀─────────────────    │    ◀─────────────────    │
//!                      outputs, numbered    │     acknowledgements     │
//!                                           └──────▶ arbiter ◀─────────┘
//!                                                  test-and-set
//!
//!   within a replica:   guest ──calls──▶ World ──needs──▶ Buffer ◀──orders── Vm
//!                                                                ──progress─▶
//! ```
//!
//! [`Vm`] is the engine of all three, and [`Message`] lists their messages. A replica has no
//! durable state and never returns after a crash: a new one replaces it.
//!
//! # Invariants
//!
//! 1. **One primary.** In each epoch, at most one replica sends output.
//! 2. **One output.** All replicas that send the output with a given number send the same output.
//! 3. **Exactly once.** The guest consumes each input, and the relay delivers each output, once and
//!    in order.
//! 4. **Monotonic clocks.** No clock of the guest runs backwards, except that its wall clock
//!    follows a host that is more than a minute behind.
//! 5. **One relay.** The guest never returns to a relay that a newer one has replaced.
//!
//! [`Checks`] verifies the first two at every step; clients can observe the others. [`Rules`] names
//! the safety rules behind them.
//!
//! # Not implemented
//!
//! Asynchronous events: a WASI program has neither threads nor signals, so the log needs no count
//! of instructions. More than one backup. More than one relay at a time.

#![no_std]

extern crate alloc;

mod buffer;
mod clock;
mod config;
mod disk;
mod entry;
mod folder;
mod health;
mod invariants;
mod members;
mod message;
mod narrate;
mod node;
mod role;
mod rules;
mod stream;
pub mod tcp;
mod view;
mod world;

pub use buffer::{Buffer, Order, Progress, Served};
pub use config::Config;
pub use disk::INODE_BYTES;
pub use entry::{Divergence, Entry, LogStop, Need, Position, Time};
pub use folder::{Attributes, Change, Folder, Item, Patch, Piece, Update, WriterReply};
pub use health::{ArbiterFault, Health, InterfaceFault};
pub use invariants::Checks;
pub use message::{Done, Event, Message, Request, Task};
pub use node::Vm;
pub use rules::{MEANINGS, RULES, Rules};
pub use stream::{Ending, Inbound, Outbound, Outcome, StreamId, WINDOW_BYTES};
pub use view::{Metrics, Notice, Standing, Status, Suspicion};
pub use world::{Dialect, Errno, Function, Rewind, Setup, Step, World, format1};
