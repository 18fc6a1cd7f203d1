//! The durable mode of the cache: one Redis server on a replicated log.
//!
//! ```text
//!   client ─▶ gateway ── request ──▶ leader ── batch of effects ──▶ replicated log
//!                ▲ ◀─── response ──────┘                                 │
//!                └──────── responses of writes, published messages ◀── state, on every node
//! ```
//!
//! A [`Server`] is one node. It has no threads, sockets or clock. Its *gateway* passes the requests
//! of its clients to the *leader*, which runs them on its own copy at once. The log stores their
//! effects, never the commands, so scripts and random commands need not be deterministic.
//!
//! # The way of a command
//!
//! 1. `gateway.rs` numbers the request, sends it to the leader, and keeps it until its answer.
//! 2. `leader/requests.rs` and `leader/run.rs` run it. Its effects and response join the open batch.
//! 3. `leader.rs` seals the batch, and proposes it to the log. A batch of reads alone has nothing to
//!    store, and only asks a majority to confirm that the leader is current.
//! 4. `server/log.rs` takes the committed batch, or the confirmation, and releases the responses.
//!
//! A pipeline of plain reads takes a shorter way, in `server/reads.rs`. Its node asks the log for the
//! read index, applies the entries up to it, and answers from its own keys.
//!
//! # Invariants
//!
//! 1. **Batches form a chain.** Each names its parent, and takes effect only directly after it. A
//!    batch of a deposed leader therefore comes before all of its successor's, or has no effect.
//! 2. **A leader undoes what the log has not taken**, before it applies a batch of another leader.
//! 3. **A response waits** until the effects that it has seen are committed, and a majority has
//!    confirmed since its commands have arrived that no other batch is.
//! 4. **A write runs once.** Its response is in the batch with its effects. After a link has broken,
//!    the gateway has a *fence* put into the log. A write whose response has not come before the
//!    fence has not run and never will, and is sent again.
//! 5. **A failover keeps the clock of the keys.** Deadlines are times of a clock that each leader
//!    continues from its predecessor. A wall clock counts only if no running node knows that time.
//! 6. **A reply is sent only if its gateway has room for it.** The gateway sends the command again
//!    once it has the room. The leader keeps the reply of a read until then, if it has the memory.
//!    Any other reply is only measured, and its command is undone.
//! 7. **An item is popped only for a gateway that has answered since its push.** The clients of a
//!    dead node therefore take nothing that is pushed later.
//! 8. **A gateway that was cut off ends its pops** before it answers again. Their clients may have
//!    left, which a partition hides for some time after it has healed. A gateway that may have been
//!    cut off holds its pops back for that time.
//! 9. **A node's own answer shows only committed state.** The leader runs each read of a key that has
//!    an uncommitted change or is about to expire, and logs the removal of a key that it finds expired.
//! 10. **A message is dropped only if every member has reported that it has no subscriber**, and
//!     expects none.
//!
//! | file | contents |
//! |---|---|
//! | `server.rs`, `server/`, `driver.rs`, `config.rs` | the inputs, outputs and settings of a node |
//! | `gateway.rs`, `message.rs` | the requests of this node's clients, and the messages on a link |
//! | `leader.rs`, `leader/` | batches, pipelines, commands, transactions and blocked clients |
//! | `state.rs`, `record.rs`, `snapshot.rs` | the replicated state, and its formats |
//! | `silence.rs`, `gateway/gaps.rs` | how a gateway notices that it was cut off, and what happens to its pops |
//! | `clock.rs` | the clock by which keys expire |
//! | `crossing.rs` | `MOVE` and `SWAPDB` in constant time, and the undo of all databases |
//! | `digest.rs` | the digest by which replicas are compared |

mod clock;
mod coding;
mod config;
mod crossing;
mod digest;
mod driver;
mod gateway;
mod leader;
mod listeners;
mod message;
mod previous;
mod record;
mod server;
mod silence;
mod snapshot;
mod state;

pub use coding::Malformed;
pub use config::{Check, Config, Pressure};
pub use digest::{DigestId, DigestStep};
pub use driver::{Answer, Fate, LinkId, Output, Ticket, Time};
pub use leader::parse_database;
pub use listeners::Listeners;
pub use message::{Channel, ClockReading, Commands, Down, ReplyRoom, Request, Response, Up, Work};
pub use server::Server;
pub use snapshot::SnapshotId;
pub use state::{DATABASES, State};

synod_engine::rules! {
    /// The rules that the guarantees depend on. Simulations disable one to show that they notice.
    pub trait Rules {
        /// A response waits until its effects are committed.
        fn response_waits_for_commit;
        /// The response to a read waits until a majority has confirmed the leader's state.
        fn read_waits_for_majority;
        /// A deposed leader undoes the effects that the log has not committed.
        fn deposed_leader_undoes;
        /// A write whose link has broken is sent again only after the fence.
        fn retry_waits_for_fence;
        /// An item is popped only for a gateway that has answered since its push.
        fn pop_waits_for_gateway;
        /// A gateway that was cut off ends or holds the pops that it has begun before.
        fn cut_off_gateway_ends_pops;
        /// A node that gets the leader's time late does not set its clock back.
        fn delayed_time_is_ignored;
        /// A node answers from its own keys only after it has applied the read index.
        fn read_waits_for_index;
        /// The leader's node does not answer early from keys with uncommitted changes.
        fn read_avoids_uncommitted_keys;
        /// No follower lets a key expire by its own clock.
        fn only_leader_expires;
        /// A message goes into the log unless every node has reported its subscribers.
        fn unlisted_node_gets_messages;
    }
}

#[cfg(test)]
mod tests;
