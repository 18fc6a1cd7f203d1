//! The control plane of the cache: which host has which keys, and which copy takes writes.
//!
//! A key belongs to one of [`SLOTS`] slots, and a slot to one shard. A shard has a copy on two
//! hosts: its primary and its replica.
//!
//! | part | decides | runs |
//! |---|---|---|
//! | [`Map`] | the slots and hosts of each shard, and the moves of slots | in the replicated log |
//! | [`Planner`] | the next map | on the log's leader |
//! | election | the primary of each shard | on every host, in its [`Messenger`] |
//!
//! The data threads of a host follow a [`Picture`] of all this, and answer with a [`Report`].
//!
//! # Moving slots
//!
//! 1. A [`Move`] begins in [`Phase::Copying`]. The source's primary serves the slots, and sends
//!    their keys and later writes to the target's primary, which replicates them.
//! 2. Once the target has caught up, the move is [`Phase::Sealed`], and no host serves the slots.
//! 3. The slots change their shard when the target and its replica have the last write, and every
//!    copy of both shards has seen the seal. A copy that is promoted later therefore neither serves
//!    slots that have left, nor drops slots that have arrived.
//!
//! A move belongs to the two primaries that began it. If either is replaced, the move is cancelled,
//! and the source still has every key.

#![no_std]

extern crate alloc;

mod duties;
mod host_status;
mod map;
mod messenger;
mod picture;
mod planner;
mod status;

pub use duties::{DutyInput, MapDuties};
pub use host_status::{CopyStatus, HostStatus, Survey};
pub use map::{Addresses, Map, Move, MoveId, Phase, SLOTS, Shard, ShardId, SlotRange};
pub use messenger::{Delta, Messenger, MessengerEvent, MessengerRequest, Received, Signal, Topic};
pub use picture::{CopyReport, Import, Picture, Report};
pub use planner::{Members, Planner, PlannerConfig};
pub use status::{CopyView, HostView, MoveView, ShardView, Status};
pub mod replication;

/// The first bytes of a replication link, which arrives at a node's peer port. The caller's node id
/// follows, as a little-endian `u64`.
pub const LINK_MARK: &str = "SYNCACHE";
