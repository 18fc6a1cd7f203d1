//! A fault-tolerant virtual machine, after Scales, Nelson and Venkitachalam, "The Design of a Practical System for
//! Fault-Tolerant Virtual Machines" (2010), for WASI programs. This crate knows no WebAssembly engine.
//!
//! A *guest* runs on a *primary* and is replayed on a *backup*. Its [`World`] (descriptors, socket buffers, the virtual
//! disk) is a deterministic machine. Whenever a call needs to know something from outside (the time, random bytes,
//! what clients sent), the world takes in one [`Entry`]. The primary makes these entries, and they are its log; the
//! backup reads them. Clients are connected to a *relay*, which outlives both.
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
//! [`Vm`] is the engine of all three; [`Message`] lists what they say. A replica keeps nothing over a crash and never
//! comes back: a new one takes its place.
//!
//! # Invariants
//!
//! 1. **One primary.** In each epoch, at most one replica sends output.
//! 2. **One output.** Whoever sends the output with a given number sends the same.
//! 3. **Exactly once.** The guest takes each input once and in order, and the relay delivers each output so.
//! 4. **One past.** No clock of the guest runs backwards.
//!
//! [`Checks`] holds the first two against every step; clients can see the others. [`Rules`] names what they rest on.
//!
//! # Left out
//!
//! Asynchronous events: a WASI program has neither threads nor signals, so the log needs no count of instructions.
//! More than one backup. A relay that survives its own machine.

#![no_std]

extern crate alloc;

mod buffer;
mod config;
mod disk;
mod entry;
mod folder;
mod invariants;
mod message;
mod node;
mod role;
mod rules;
mod stream;
mod view;
mod world;

pub use buffer::{Buffer, Order, Progress, Served};
pub use config::Config;
pub use disk::INODE_BYTES;
pub use entry::{Divergence, Entry, Need, Position, Time};
pub use folder::{Change, Folder, Item};
pub use invariants::Checks;
pub use message::{Done, Event, Message, Request, Task};
pub use node::Vm;
pub use rules::{MEANINGS, RULES, Rules};
pub use stream::{Ending, Inbound, Outbound, Outcome, StreamId, WINDOW_BYTES};
pub use view::{Metrics, Notice, Standing, Status, Suspicion};
pub use world::{Dialect, Errno, Function, Setup, Step, World};
