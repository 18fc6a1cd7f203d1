//! Redis Cluster's election of replicas: when a primary fails, the other primaries choose the
//! replica that replaces it.
//!
//! Keys are split into shards, and the nodes of a shard hold the same keys. The shard's *primary*
//! leads it and takes writes, and its *replicas* copy them. All primaries monitor each other. When
//! a majority suspects a primary, its replicas stand for election, the most up-to-date one first,
//! and the primaries vote. An operator can also move a shard to a replica without losing a write.
//!
//! # Roles
//!
//! | role | what it does |
//! |---|---|
//! | leading | takes writes |
//! | returning | a primary that restarted or lost its majority: checks whether it still leads |
//! | stopping | a primary that hands over: waits for its user to finish writing |
//! | following | copies its primary's writes |
//! | orphaned | its primary has failed: waits for its turn |
//! | standing | asks for votes |
//!
//! # Messages
//!
//! | message | from | to | meaning |
//! |---|---|---|---|
//! | [`Message::Heartbeat`] | every node | all, except between replicas of different shards | liveness, data position, suspected primaries |
//! | [`Message::AuthRequest`] | a replica that stands | all primaries with slots | requests a vote |
//! | [`Message::AuthAck`] | a primary | that replica | grants a vote |
//! | [`Message::Update`] | any node | a node that names a replaced primary | names the current primary |
//! | [`Message::HandOver`] | a replica | its primary | requests a handover |
//! | [`Message::Stopped`] | that primary | the replica | writes have stopped at this position |
//!
//! With m shards and one failed primary, an election takes m requests and m-1 votes. The new
//! primary's first heartbeat informs all nodes.
//!
//! # Guarantees
//!
//! 1. **One leader per epoch**: no two nodes ever lead in the same one, even in different shards.
//! 2. **Epochs rise**: a node that leads or follows in an epoch never returns to a lower one, even
//!    after a restart.
//! 3. **One vote per epoch**: no node votes for two candidates in the same block of epochs.
//! 4. **A majority elects**: a node that replaces a primary has votes from a majority of the shards
//!    with slots.
//! 5. **A majority misses**: except at an operator's request, no replica stands before a majority
//!    of the shards has reported its primary as suspected.
//! 6. **A handover loses nothing**: a replica that takes over has all that its primary ever wrote.
//!
//! Liveness: if a majority of the primaries is alive and connected, each shard with slots and a
//! live replica eventually has a primary. With [`Config::data_age_ms`], that replica's data must
//! not be too old.
//!
//! **A shard can have two primaries at a time, and writes can be lost.** An isolated primary leads
//! until it notices that it has lost the majority. The writes that it takes meanwhile are lost when
//! it is replaced. So are the writes that no replica had copied when a primary died.
//!
//! # Epochs
//!
//! In Redis Cluster, all replicas that stand at once request the same epoch, and one vote per epoch
//! is meant to prevent two winners. But the voters change with the primaries, so two replicas can
//! win the same epoch from majorities with no common voter. Redis detects such collisions later and
//! resolves them by node id. Here epochs come in blocks. A primary has one vote per block, and each
//! node has its own epoch within a block. Two replicas may still win, but all nodes agree on which
//! is later.
//!
//! # Other differences from Redis
//!
//! * No message announces that a primary has failed (`FAIL`). Redis's nodes gossip about a few
//!   others at a time. Here each heartbeat lists all primaries that its sender suspects, so every
//!   node counts for itself.
//! * A primary that hands over does not pause, but durably ends its leadership. If the target
//!   replica dies, another node is elected. No timer decides when writes resume.
//! * Dead replicas delay no election, because only live ones have a rank.
//! * A replica waits for votes for one timeout, and then for its turn again. In Redis it waits for
//!   two timeouts and stands again after four (at least 2 and 4 seconds).
//! * A primary that has voted for a replica may vote for it again in a later epoch, and for any
//!   replica at an operator's request. In Redis it votes for no replica of that shard for two
//!   timeouts, without exception.
//! * A vote names the epoch that it is for. In Redis it names the voter's current epoch, so a
//!   primary refuses requests below the highest epoch it knows. Here it refuses only epochs in
//!   which it has already voted.
//!
//! # Omissions
//!
//! Slots do not move between shards, and nodes do not join: the layout is configured. Replicas do
//! not move to a shard that has none. There is no `CLUSTER FAILOVER TAKEOVER` (a failover without
//! votes).
//!
//! [`hosted`] runs the same vote rules for synod's cache. There, hosts vote, shards and hosts come
//! and go, and a primary holds a lease.
//!
//! # Sources
//!
//! The Redis Cluster specification, and `cluster_legacy.c` (`clusterSendFailoverAuthIfNeeded`,
//! `clusterHandleSlaveFailover`).
//!
//! Read on: [`Config`], [`Message`], `memory.rs`, `peers.rs`, `node.rs`, `election.rs`,
//! `ballot.rs`, `operator.rs`, [`Rules`], [`Safety`], [`View`].

mod ballot;
mod config;
mod data;
mod election;
pub mod hosted;
mod invariants;
mod memory;
mod message;
mod narrate;
mod node;
mod operator;
mod peers;
mod rules;
mod user;
mod view;

pub use config::{Config, Shard};
pub use invariants::Safety;
pub use memory::Memory;
pub use message::{Cause, Message, Progress};
pub use node::Failover;
pub use rules::{MEANINGS, RULES, Rules};
pub use user::{Event, Request, Timer};
pub use view::{Role, View};
