//! Runs engines on real sockets, disks and clocks.
//!
//! [`start`] makes a [`Node`] of a directory, a replicated log and a state machine, [`start_groups`] of
//! many logs and state machines, [`start_mixed`] of different ones; a [`Handle`] takes requests to one of them,
//! and each ends in one [`Outcome`].
//!
//! ```text
//!   handles ──▶ doors ─┐                        ┌──▶ journal ──▶ sync thread ──▶ the log
//!   peers   ──▶ inbox ─┼─▶ core: hosts, engines ┼──▶ outboxes ──▶ peers
//!   disk    ──▶ inbox ─┘     (one task)         └──▶ pool ──▶ apply threads ──▶ replies
//! ```
//!
//! * The **core** ([`host`], `group`, `core`) takes in all that has arrived, steps the engines that it
//!   is for, and gives away their effects. It shares a current-thread runtime with the connections and
//!   never blocks.
//! * The **sync thread** (`sync`) makes one batch of records, of all groups, durable while the core
//!   gathers the next; what is held is released when it reports.
//! * The **apply threads** (`apply`, `replica`) own the state machines and answer.
//! * **Bulk bytes** (`blobs`) have connections and threads of their own.
//!
//! An engine that is no replicated log runs beside others as a group of its own ([`AnySeed::engine`]), or has a node to
//! itself, over UDP: see [`solo`].
//!
//! Every queue is bounded: see [`Limits`] for the bounds and for what happens beyond them. Only the
//! monotonic clock is read.
//!
//! # What is left out
//!
//! Groups are added at a start only; no TLS; datagrams of replicated logs travel by TCP.

mod acquaintances;
mod admissions;
mod apply;
mod beside;
mod blobs;
mod budget;
mod config;
mod core;
mod directory;
mod disk;
mod door;
mod endpoints;
mod followers;
pub mod force;
mod freeze;
mod group;
mod groups;
mod handle;
pub mod host;
mod hosted;
mod identity;
mod inbox;
mod kinds;
mod links;
mod log;
mod marks;
mod metrics;
mod node;
mod old_log;
mod outlets;
mod plant;
pub mod private;
mod publish;
mod recovery;
pub mod repair;
mod replica;
mod reply;
mod reserve;
pub mod restore;
mod service;
mod snapshots;
pub mod solo;
mod stall;
mod steps;
mod sync;
mod terms;
mod timers;
mod transport;
mod twins;
mod user;
mod work;
mod workers;

pub use beside::EngineHandle;
pub use blobs::file::read_snapshot;
pub use config::{Limits, NodeConfig};
pub use directory::write_durably;
pub use disk::{FreeSpace, LogDisk};
pub use endpoints::{Endpoints, Reserved, Resolver};
pub use freeze::{Freezer, Frozen};
pub use groups::{AnySeed, Seed};
pub use handle::{Call, Disk, Handle, Look, NodeStatus, Operation, PeerStatus};
pub use hosted::{HostedDuties, HostedEngine, HostedLog, HostedState, HostedWorker};
pub use identity::{FORMAT, Identity, IdentityError, Lock};
pub use kinds::GroupKind;
pub use node::{AnyNode, Node, StartError, StopReason, start, start_at, start_groups, start_mixed};
pub use reply::{Oneshot, Reply};
pub use reserve::DiskReserve;
pub use synod_consensus::Outcome;
pub use synod_replica::{Answer, Leadership};
pub use transport::version::PeerVersion;
