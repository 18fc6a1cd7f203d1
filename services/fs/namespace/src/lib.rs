//! The master of the file system: a state machine for any replicated log, and its leader's duties.
//!
//! | part | holds |
//! |---|---|
//! | [`Namespace`], on every node | directories, files, the trash; each chunk's stamp, holders and lease |
//! | [`Maintenance`], on the leader | which servers are silent, which chunks need repair, the bandwidth left |
//!
//! Holders and leases are in the log, so every node can direct a reader, and a new leader waits
//! neither for reports nor for leases to run out. [`chunks`] explains why no write is lost.
//!
//! One mechanism moves all data: a lease names a chain, a server of the chain that lacks the chunk fetches
//! it, and the commit makes the chain the holders. That is how a dead secondary is replaced during a
//! write, how a snapshot's chunk is copied on write, and, with an empty write, how chunks are repaired and
//! balanced. A copy is given up only by a commit, when its successors are synced.
//!
//! A commit without writes keeps the chunk's stamp, and keeps the holders that are down. A server that
//! returns therefore still holds every chunk that was not written meanwhile. This rule, draining and
//! adoption start with the first [`Duty::Drain`], which the leader proposes once all nodes are upgraded.
//!
//! [`inode`] and [`disks`] have the requests of mounts and of storage nodes. They start with
//! [`Duty::Extend`], at feature level 3.
//!
//! [`objects`], [`packs`], [`quotas`] and the records of `removals` start with
//! [`Op::EnableObjects`](inode::Op::EnableObjects), at feature level 5. `arrivals`, and the rules of
//! folders and inheritance in [`objects`], start with [`Op::EnableLevel6`](inode::Op::EnableLevel6).
//!
//! From feature level 7 on, `handles` keeps the proof that a chunk was deleted, and `staging` stores a
//! new file with one command. From level 8 on, `delegations` lets a mount decide on the locks of a file.
//! From level 9 on, a mount's commands [name its session](Command::InSession), and end with it.
//!
//! A server raises all these flags before it serves. The rules without them only replay old logs.
//!
//! Read `command` and `query` first, then `state`, which dispatches to `tree`, `trash`, `leases` and
//! `ops`.

#![no_std]

extern crate alloc;

mod admission;
mod arrivals;
mod checkpoint;
pub mod chunks;
mod command;
mod composites;
mod delegations;
pub mod disks;
mod error;
mod handles;
mod held;
pub mod inode;
mod leases;
mod locks;
mod logged;
mod maintenance;
mod membership;
mod memory;
mod monitor;
mod mounts;
mod names;
pub mod objects;
mod ops;
pub mod packs;
mod path;
mod placement;
mod planner;
mod query;
pub mod quotas;
mod reads;
mod removals;
mod repairs;
mod reports;
mod sessions;
pub mod staging;
mod state;
mod survey;
mod trash;
mod tree;
mod undelete;
mod update;
pub mod working;

pub use command::{
    Access, Attribute, Change, Command, Done, Duty, Entry, InodeId, Layout, LeaseRequest,
    MAX_COPIES, Response, Server, Target,
};
pub use error::Error;
pub use handles::UNACCOUNTED;
pub use held::Load;
pub use maintenance::Maintenance;
pub use membership::Roster;
pub use path::{Path, SNAPSHOTS};
pub use query::{
    Answer, Deleted, Health, Heartbeat, Holdings, PAGE, Query, ServerHealth, Status, Usage,
};
pub use reports::Reports;
pub use sessions::SESSION_GENERATION;
pub use state::{Namespace, Policy};
pub use survey::{Affected, Drain, Survey};
