//! ZooKeeper's data model and protocol, on any replicated log.
//!
//! ```text
//!   client ── frames ──▶ Server ── proposals ──▶ replicated log ◀── Expiry, on the leader
//!          ◀── answers ──  │  ◀──── commands ─────────┘
//!              events      └─ State: the Tree and the sessions, equal on all nodes
//! ```
//!
//! A [`Server`] is one node's copy of the [`State`], with that node's connections and watches. It
//! answers reads itself, and proposes writes. Its guarantees rest on six rules:
//!
//! 1. A handshake is a command in the log. Once it is applied, the node has every write that the
//!    client has seen elsewhere, and the session belongs to the new connection alone.
//! 2. A connection has one batch of writes in flight. Batches are numbered, so one whose outcome is
//!    unknown is proposed again, and still takes effect once.
//! 3. A read is answered right after the write that precedes it on its connection.
//! 4. Watches fire while their write is applied, into the same stream as the answers.
//! 5. A session ends only by a command in the log. Nodes renew the sessions whose clients they
//!    receive from, and the leader's [`Expiry`] ends the others.
//! 6. A node serves a session only while no other node can end it. Linearizable reads
//!    [confirm](Server::confirm) that while the disks delay its renewals.
//!
//! A request enters at `server/queue.rs`. A read runs in `reads.rs`, on this node's copy. A write goes
//! through the log, returns at `server/apply.rs`, and runs in `writes.rs`, on every node.
//!
//! The formats and the order of all checks follow ZooKeeper 3.8. The paper is Hunt and others,
//! *ZooKeeper: wait-free coordination for Internet-scale systems* (2010).

#![no_std]

extern crate alloc;

mod acl;
pub mod client;
mod command;
pub mod ensemble;
mod error;
mod expiry;
mod handshake;
mod import;
pub mod jute;
pub mod membership;
mod path;
mod quota;
mod reads;
mod request;
mod response;
mod server;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod tree;
mod watches;
mod writes;

pub use acl::{Acl, Identity};
pub use command::Command;
pub use error::Error;
pub use expiry::{Expiry, Replicated, Timer};
pub use handshake::{Handshake, Password, Welcome};
pub use import::{Import, Origin};
pub use path::{CONFIG, parent};
pub use request::{Create, Op, Request, WatchLists};
pub use response::{Event, EventKind, Response, Stat};
pub use server::{
    Applied, Config, ConnectionId, ConnectionInfo, Counters, Effects, Failure, Mode, Progress,
    Proposal, Server, Ticket, Time,
};
pub use state::{Session, State};
pub use tree::{Node, Owner, Tree};

synod_engine::rules! {
    /// The rules that the guarantees depend on. Simulations disable one to show that they notice.
    pub trait Rules {
        /// A new leader starts the timeouts of all sessions, also of those that are never renewed.
        fn new_leader_times_sessions;
        /// A restored watch fires at once if its node has changed since the client's last answer.
        fn restored_watches_catch_up;
        /// A node serves a session only after it has applied the session's handshake.
        fn handshake_waits_for_log;
        /// A node that is cut off closes its connections before their sessions can expire.
        fn connections_end_before_sessions;
        /// A linearizable read keeps the connections open while their renewals wait for a disk.
        fn reads_keep_connections;
    }
}
