//! Multi-Paxos: a replicated log, each entry of which is an instance of Paxos.
//!
//! **The problem.** A cluster agrees on one growing log, although nodes crash and messages are
//! lost, delayed, duplicated and reordered. It makes progress as long as a majority is up and
//! connected. Basic Paxos chooses one value in two phases. Here a leader runs phase 1 once for all
//! instances, and then needs only phase 2, for many instances at a time (*Paxos Made Simple* §3).
//!
//! **The roles.** Every node is an *acceptor*: it promises ballots and accepts values, per instance
//! and in any order. It also has one of three other roles. A *follower* learns from its leader what
//! is chosen. A *candidate* runs phase 1 with its own ballot. A *leader* proposes in a ballot that
//! a majority has promised.
//!
//! | message | from, to | meaning | paper |
//! |---|---|---|---|
//! | `Prepare` | candidate, acceptor | requests a promise for a ballot, for all instances from one on | §2.2 phase 1a, §3 |
//! | `Promise` | acceptor, candidate | the promise, with the accepted values and the chosen index | §2.2 phase 1b |
//! | `Refused` | acceptor, proposer | a higher ballot is promised, or the acceptor has a live leader | §2.5 |
//! | `Accept` | leader, follower | accept these values | §2.2 phase 2a |
//! | `Accepted` | follower, leader | accepted | §2.2 phase 2b |
//! | `Heartbeat`, `HeartbeatReply` | leader, follower | liveness and the chosen index; confirms reads, and grants leases | §2.3 |
//! | `Learn`, `Learned` | lagging node, informed node | fetches missed chosen values | §2.3 |
//! | `Install` | informed node, lagging node | the snapshot in place of compacted values | |
//! | `TakeOver` | leader, successor | asks the successor to prepare a ballot at once | |
//! | `ReadIndex`, `ReadIndexReply` | follower, leader | requests the index that reads must wait for | |
//! | `Forward`, `Forwarded` | follower, leader | forwarded proposals; their log indices | |
//!
//! # Invariants
//!
//! 1. **Agreement**: no two nodes report different values for an instance, and none reports one
//!    twice.
//! 2. **One value per ballot**: all acceptances for an instance in one ballot have the same value
//!    (§2.2).
//! 3. **Chosen once**: when a majority has accepted a value in a ballot, all acceptances for that
//!    instance in higher ballots have that value (P2b, §2.2).
//! 4. **Promises are kept**: an acceptor that sent a promise accepts nothing below it, and still
//!    knows it after a crash (P1a, §2.2).
//! 5. **Acceptance stays**: after a crash, an acceptor still has each value that it acknowledged,
//!    or a value of a higher ballot, or knows the chosen value.
//! 6. **Only what is chosen is told**: when a value is first reported to a user, a majority has
//!    accepted it in one ballot.
//! 7. **Ballots are unique**: a node never leads the same ballot in two runs (§2.5).
//! 8. **Forwarded Once**: a forwarded proposal has at most one index in its leader's log.
//! 9. **Lease Safety**: while a leader holds a lease, no node that may propose leads a higher
//!    ballot.
//!
//! # Where it goes beyond the papers
//!
//! * Each acceptance records the chosen index, so a restart does not propose the whole log again.
//! * A leader writes to its disk while its values are in flight. It counts itself when its own disk
//!   acknowledges, like any follower.
//! * A candidate promises its own ballot last, and acceptors with a live leader refuse it, so a
//!   node that lost its link does not disrupt the others. Any node that a majority can reach may
//!   lead, regardless of its log.
//! * A leader steps down if no majority responds for an election timeout. If a member refuses it
//!   because of a promise to a failed candidate, it takes a higher ballot at once.
//! * Proposals pause after a membership change: see the private `role::leader::membership`.
//! * A node that has no leader and may not lead asks a peer for missed values. They may include a
//!   membership change that allows it to lead.
//! * Learned values are accepted in the ballot that the learner has promised, so there is one kind
//!   of value on disk.
//! * Acknowledgements, commits and read rounds are collected until the flush that ends a batch of
//!   inputs: one message per peer and batch.
//!
//! # What is left out
//!
//! Hibernation of idle groups. Forwarding of membership changes and transfers: their refusal names
//! the leader.
//!
//! # Reading order
//!
//! [`Message`], [`Record`], [`Slots`], the private `state` and `acceptor`, then [`MultiPaxos`] with
//! its dispatch table, `ballots` and the roles. [`Rules`] and [`Invariants`] state the safety
//! requirements.
//!
//! Papers: L. Lamport, *Paxos Made Simple*, 2001 ("§"); *The Part-Time Parliament*, 1998; H. Ng, S.
//! Haridi, P. Carbone, *Omni-Paxos: Breaking the Barriers of Partial Connectivity*, 2023 (the
//! partitions that must not stop progress).

mod acceptor;
mod ballots;
mod compaction;
mod config;
mod invariants;
mod learning;
mod local;
mod message;
mod narrate;
mod node;
mod progress;
mod record;
mod role;
mod rules;
mod scripted;
mod serving;
mod shared;
mod slots;
mod state;
mod view;
mod written;

pub use config::Config;
pub use invariants::Invariants;
pub use message::Message;
pub use node::{MultiPaxos, Timer};
pub use record::{Checkpoint, Record};
pub use rules::{MEANINGS, RULES, Rules};
pub use slots::Slots;
pub use synod_log::ReadResult;
pub use view::View;
