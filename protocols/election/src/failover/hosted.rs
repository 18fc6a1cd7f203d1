//! Redis Cluster's election among hosts that keep shards in memory.
//!
//! One engine, [`Host`], runs on each host and serves all shards. A host may hold copies of any
//! number of shards, and votes for every shard. The local user supplies the [`Layout`] and reports
//! the state of its copies. The engine answers with [`Assignments`].
//!
//! # Terms
//!
//! Each shard has a durable [`Term`]: its epoch, primary, in-sync replicas and voters. Only the
//! primary changes the term. Heartbeats spread it, and each host keeps the latest. A term is
//! *committed* once a majority of its voters has acknowledged it. A host that has voted in a later
//! epoch acknowledges nothing, and a voter refuses a candidate with an older term. A candidate
//! therefore knows every committed term. Voters are added and removed one at a time, so the
//! majorities of successive terms overlap.
//!
//! # Failover
//!
//! 1. The primary asks for a lease in each heartbeat. A host that grants it does not vote for
//!    [`Config::timeout_ms`]. After that time without a request, the host suspects the primary.
//! 2. When a majority suspects the primary, or the primary has ended its term, the shard is
//!    *vacant*. Each copy stops replicating and reports its final position.
//! 3. The eligible copies stand, the most up-to-date one first. The vote rules are those of
//!    [`Failover`](super::Failover), in `ballot.rs`.
//!
//! A primary ends its term when it restarts, when it hands over, and when it gets no lease. In the
//! last two cases it keeps its data, and may be elected again.
//!
//! # Guarantees
//!
//! 1. **One primary per epoch** of a shard, and **one vote per epoch**.
//! 2. **Leases do not overlap**, if no clock runs faster than another by more than the ratio of
//!    `timeout_ms` to `lease_ms`.
//! 3. **An empty copy replaces no data**: it is elected only after every host of the shard has
//!    reported that it is empty.
//! 4. **The elected copy is in sync**, unless all such copies are lost. The assignment
//!    then names the [`Loss`].
//! 5. **A handover loses nothing.**
//!
//! If so many voters have left the cluster that the rest is no majority, the rest decides alone.
//! The guarantees then assume that the hosts that left have stopped.
//!
//! Read on: `user.rs`, `term.rs`, `message.rs`, `node.rs`, `shard.rs`, `primary.rs`,
//! `candidate.rs`.

mod candidate;
mod config;
mod message;
mod node;
mod primary;
mod rules;
mod shard;
mod term;
mod user;

pub use config::Config;
pub use message::{Grant, Message, Status};
pub use node::{Heartbeat, Host};
pub use rules::{MEANINGS, RULES, Rules};
pub use term::{Memory, Stamp, Term};
pub use user::{
    Assignment, Assignments, CopyReport, InSync, Layout, Loss, Placement, Report, Request, Role,
};
