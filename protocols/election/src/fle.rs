//! ZooKeeper's Fast Leader Election: in a connected quorum, the voter with the most recent history
//! leads.
//!
//! A node without a leader is *looking*. It votes for itself, sends the vote to all voters, and
//! adopts every better vote that it receives. When a quorum agrees and no better vote arrives for a
//! while, that candidate leads. A node that starts late learns the leader from the others.
//!
//! The engine is designed for ZAB, which embeds it ([`Embeds`](synod_engine::Embeds)), supplies the
//! node's *standing* (epoch and last zxid), and acts on the result. It can also run alone.
//!
//! # Roles
//!
//! | role | what it does | file |
//! |---|---|---|
//! | looking | casts and receives votes; an observer has no vote and only asks | `role/looking.rs` |
//! | following, leading, observing | reports its leader to looking nodes | `role/settled.rs` |
//!
//! # Messages
//!
//! | message | from | to | meaning |
//! |---|---|---|---|
//! | [`Notification`], looking | a looking voter | all voters | its vote in this round |
//! | [`Notification`], looking, no vote | a looking observer | all voters | asks for the leader |
//! | [`Notification`], looking | a looking voter | a node that asks, or votes in an older round | its vote |
//! | [`Notification`], following or leading | a settled node | a looking node | its leader and round |
//!
//! When n nodes with equal histories begin together on lossless links, they elect the highest id
//! with (n-1)(2n-1) to (n-1)n(n+1)/2 messages. Each node sends its vote to n-1 others at first, and
//! again whenever it improves. The node with the i-th highest id improves its vote at least once
//! and at most i-1 times.
//!
//! # Guarantees
//!
//! Two nodes may lead in the same round, even without failures. A voter may switch to a better vote
//! just after another node has counted it, and a restarted node votes again in the same round. The
//! guarantees are:
//!
//! 1. **A quorum elects**: a node elects a leader only with the same vote in the same round from a
//!    quorum, or joins a leader on which a quorum had settled in the same epoch.
//! 2. **Nobody votes below himself**: a voter's vote is for a standing (epoch, then zxid) at least
//!    as high as its own. With 1, no voter of the electing quorum outranks the elected node.
//! 3. **Votes rise**: while a voter looks, its round never falls, and within a round its vote never
//!    does.
//! 4. **Voters lead, voters follow**: the elected node is a voter, or outranks the electing node
//!    and may have become a voter. Observers never lead and are never counted.
//!
//! Liveness: all nodes settle on one leader if messages eventually arrive, timers fire in time, and
//! every node without a working leader looks again.
//!
//! # Durable state
//!
//! None. A restarted engine begins in round 1 without a vote, so it may vote twice in a round. This
//! is safe because a wrong result costs only time. Before it proposes anything, the elected node
//! needs a durable promise of an epoch from a quorum (ZAB's discovery), and each node promises an
//! epoch only once. The elected node must also verify that no node of that quorum has a more recent
//! history. Of two nodes elected in one round, at most one succeeds. The outer engine persists the
//! standing. A vote is a held send, so it leaves only after the history that it describes is on
//! disk.
//!
//! # Differences from ZooKeeper
//!
//! - ZooKeeper's notifications carry the configuration, so a looking node learns a newer one. Here
//!   the membership comes with the log. Until then, a node considers any candidate that outranks
//!   it, adopts the rounds of known voters, and counts only known voters.
//! - ZooKeeper's finalize wait restarts with every message and ignores higher rounds. Here it has a
//!   fixed end and handles all messages.
//! - ZooKeeper's observers follow the node that a quorum of voters names, even while those voters
//!   still look. Here they wait until a leader confirms that it leads.
//! - Weights and groups of voters are left to [`Quorum`](synod_engine::quorum::Quorum).
//!
//! # Papers
//!
//! Junqueira, Reed, Serafini, "Zab: High-performance broadcast for primary-backup systems"
//! (DSN 2011) leaves the election open. Medeiros, "ZooKeeper's atomic broadcast protocol: theory and
//! practice" (2012), section 3.2, and ZooKeeper's TLA+ specification describe ZooKeeper's election.
//!
//! Read on: [`Config`], `vote.rs`, [`Notification`], `node.rs`, `role/looking.rs`,
//! `role/settled.rs`, [`Rules`], [`Safety`], [`View`].

mod config;
mod invariants;
mod message;
mod narrate;
mod node;
mod role;
mod rules;
mod user;
mod view;
mod vote;
mod zxid;

pub use config::Config;
pub use invariants::Safety;
pub use message::Notification;
pub use node::Fle;
pub use rules::{MEANINGS, RULES, Rules};
pub use user::{Event, Request, Timer};
pub use view::View;
pub use vote::{Round, State, Vote};
pub use zxid::Zxid;
