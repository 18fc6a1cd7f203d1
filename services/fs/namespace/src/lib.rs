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
//! returns therefore still holds every chunk that was not written meanwhile.
//!
//! Each change of the rules begins with an entry in the log: `features` lists them. From feature
//! level 9 on, a mount's commands [name its session](Command::InSession), and end with it.
//!
//! Read `command` and `query` first. `tables` has the state, in types that can be read one by one.
//! `state` composes them, and dispatches to `paths`, `ops` and `writes`.

#![no_std]

extern crate alloc;

mod admission;
mod checkpoint;
pub mod chunks;
mod command;
mod deletion;
pub mod disks;
mod error;
mod features;
pub mod inode;
mod maintenance;
mod membership;
mod memory;
mod monitor;
mod names;
pub mod objects;
mod ops;
pub mod packs;
mod path;
mod paths;
mod placement;
mod planner;
mod query;
pub mod quotas;
mod reads;
mod repairs;
mod reports;
pub mod staging;
mod state;
mod survey;
mod tables;
mod undelete;
pub mod working;
mod writes;

pub use command::{
    Access, Attribute, Change, Command, Done, Duty, Entry, InodeId, Layout, LeaseRequest,
    MAX_COPIES, Response, Server, Target,
};
pub use error::Error;
pub use maintenance::Maintenance;
pub use membership::Roster;
pub use path::{Path, SNAPSHOTS};
pub use query::{
    Answer, Deleted, Health, Heartbeat, Holdings, PAGE, Query, ServerHealth, Status, Usage,
};
pub use reports::Reports;
pub use state::{Namespace, Policy};
pub use survey::{Affected, Drain, Survey};
pub use tables::{Load, SESSION_GENERATION, UNACCOUNTED};
