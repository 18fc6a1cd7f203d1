//! Protocol-independent building blocks of replicated logs.
//!
//! Raft, Multi-Paxos and ZAB differ in which node may lead, what a new leader must learn first, and
//! when an entry counts as committed. Much of the rest is shared: entries are stored in batches, a
//! checkpoint keeps the records that are still needed, each user request ends once, one
//! confirmation round answers many reads, and a lease avoids that round. This crate provides those
//! parts as small types. They send nothing, persist nothing and set no timer: they return results,
//! and the engine that owns them acts.
//!
//! | type | contents | owner |
//! |---|---|---|
//! | [`Part`], [`Bounds`], [`Timing`] | settings shared by all protocols | every node's configuration |
//! | [`Runs`] | batches in memory, by index | every node |
//! | [`Log`], [`EntryId`] | the entries in memory, and the epoch of each in the log | every node |
//! | [`Written`] | which records hold which entries, for checkpoints and for reading back | every node |
//! | [`Members`] | the memberships in the log, and the index at which each takes effect | every node |
//! | [`Snapshotting`] | when a snapshot is due | every node |
//! | [`Unapplied`] | what is committed and not taken in by the state machine: the bound between them | every node |
//! | [`Backoff`] | how much longer than configured an election may take | every node |
//! | [`Proposals`] | what the own user, and followers, asked to append | a leader |
//! | [`Window`] | what is under way to one follower | a leader, for each follower |
//! | [`Presence`] | whether a follower answers, and is still a member | a leader, for each follower |
//! | [`Pursuit`] | whether a follower keeps up with what is written | a leader, for each follower |
//! | [`Reads`] | reads that wait for a round of confirmations | a leader |
//! | [`Promises`], [`Lease`] | until when nobody else can be elected | a leader |
//! | [`Lanes`] | what followers forwarded, so that nothing is taken twice | a leader |
//! | [`Transfer`], [`Takeover`] | who leads in its place, asked for or by priority | a leader |
//! | [`Forwards`] | what the own user proposed here, for the leader | a follower |
//! | [`Questions`], [`ReadId`] | reads of the own user, for the leader | a follower |
//! | [`tell()`], [`entry()`], [`Words`] | how steps that are alike in all of them are told in sentences | stories |
//! | [`Histories`], [`Places`] | what all logs held and what was committed; where forwarded proposals went | invariants |
//!
//! An epoch is a period with at most one leader: Raft's term, Multi-Paxos's ballot, ZAB's epoch. A
//! safety rule (see `rules!` in the engine contract) is an argument here and a named rule in each
//! protocol.

#![no_std]

extern crate alloc;

mod backoff;
mod bounds;
mod forwards;
mod histories;
mod lease;
mod log;
mod members;
mod part;
mod presence;
mod proposals;
mod pursuit;
mod questions;
mod reads;
mod runs;
mod snapshotting;
mod succession;
mod tell;
mod timing;
mod unapplied;
mod window;
mod written;

pub use backoff::Backoff;
pub use bounds::Bounds;
pub use forwards::{Answer, Forwards, Lanes, Parcel, Receipt};
pub use histories::{Histories, Places};
pub use lease::{Lease, LeaseRules, Promise, Promises};
pub use log::{EntryId, Log};
pub use members::Members;
pub use part::Part;
pub use presence::Presence;
pub use proposals::{Forwarded, Owner, Proposals};
pub use pursuit::Pursuit;
pub use questions::{Questions, ReadId, ReadIds, ReadResult};
pub use reads::{ReadAnswer, Reads};
pub use runs::Runs;
pub use snapshotting::{Behind, Built, Cause, SnapshotBounds, Snapshotting, Wanted};
pub use succession::{Heir, Standing, Successor, Takeover, Transfer};
pub use tell::{Words, cut, entry, holders, tell};
pub use timing::{MAX_TIMEOUT_MS, Timing};
pub use unapplied::Unapplied;
pub use window::Window;
pub use written::Written;
