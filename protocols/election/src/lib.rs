//! Leader election algorithms.
//!
//! Each algorithm is a module with its own engine, and with the file layout of a protocol crate.
//!
//! | module | algorithm | what it elects |
//! |---|---|---|
//! | [`bully`] | Garcia-Molina's bully algorithm | the live node with the highest id |
//! | [`maximum`] | the highest id, spread by gossip | eventually, the live node with the highest id |
//! | [`ring`] | Chang-Roberts' and LeLann's ring elections | the participant with the highest id |
//! | [`failover`] | Redis Cluster's election of replicas | for each shard, a node that keeps its data |
//! | [`failover::hosted`] | the same election among hosts, with leases | for each shard of the cache, its primary |
//! | [`fle`] | ZooKeeper's Fast Leader Election | the voter with the most recent history in a quorum |
//!
//! The results of these elections are suggestions. A leader may decide alone only if a quorum has
//! durably promised to follow no other. Raft's election makes such promises and is part of its log
//! (`protocols/raft`). ZAB embeds [`fle`] and collects the promises in its discovery phase.
//!
//! The standalone elections share the trait [`Elects`]. Each [`Leadership`] (period of leadership) has
//! an epoch that is higher than earlier ones and unique to its leader, so it can fence the leader's
//! actions.
//!
//! Read on: `leadership.rs`, `candidates.rs`, `past.rs`, then an algorithm.

#![no_std]

extern crate alloc;

pub mod bully;
mod candidates;
pub mod failover;
pub mod fle;
mod leadership;
pub mod maximum;
mod past;
mod promises;
pub mod ring;

pub use candidates::Candidates;
pub use leadership::{Elects, Event, Leadership, Request};
pub use past::Begun;
