//! A leaderless key-value store. Each key has N copies, and each request chooses how many it waits
//! for.
//!
//! Any node can *coordinate* any request. One *owner* of the key assigns a write its version, and
//! the write is acknowledged once W owners have it on disk. A read merges the rows of R owners.
//! Concurrent writes are all kept, as *siblings*.
//!
//! | part | role |
//! |---|---|
//! | [`Row`] | the versions of a key, and how two copies merge |
//! | [`Ring`] | the nodes and keyspaces; the only state under consensus, in a replicated log |
//! | [`Layout`] | the owners of each key, by consistent hashing |
//! | [`Replica`] | runs [jobs](Job) on a node's [`Disk`], in batches, on a thread of the driver |
//! | [`Store`] | the engine: coordinates [calls](Call), hands off hints, repairs, and chooses the next ring |
//! | [`RingProposer`] | the leader duties of the log of rings: they propose that ring |
//!
//! # Messages
//!
//! | message | from | to | meaning |
//! |---|---|---|---|
//! | `Hello` | every node | every other | the sender's ring, clock and repair progress |
//! | `Ask` | any node | a replica | run this job, if the replica's ring has this epoch |
//! | `Reply` | the replica | the requester | the job's outcome, which is durable; a clock or a new version may come before the sync |
//!
//! # Rounds
//!
//! Repair proceeds in *rounds*. A round ends when every node has handed off its hints and pulled
//! its missing rows from every other node. Two mechanisms rely on this proof of repair. Nodes join
//! and leave within a round: until it ends, a request needs a quorum among both the old and the new
//! owners. Tombstones are dropped after [`GRACE_ROUNDS`], however long those take.
//!
//! # Invariants
//!
//! The invariants describe what clients see, and are checked on histories (`synod_check::regular`).
//!
//! 1. **Regular**: with W + R > N, a read shows every write that was acknowledged before it began,
//!    or one that replaced it.
//! 2. **Durable**: an acknowledged write is not lost while fewer than W of its copies are
//!    destroyed.
//! 3. **Deleted stays deleted**, and replaced stays replaced. A deletion with weak quorums also
//!    eventually removes every value that was acknowledged before it began; for values on owners
//!    that it cannot reach, clocks decide.
//! 4. **Convergent**: once faults stop, the owners of a key hold the same row, and no hint is left.
//! 5. **Expired stays expired**: no read shows a value after its deadline, or a value that it
//!    replaced.
//!
//! # What is left out
//!
//! Compare-and-swap, racks, scans in key order.
//!
//! # Papers
//!
//! DeCandia et al., "Dynamo" (2007); Preguiça et al., "Dotted Version Vectors" (2010); Kulkarni et
//! al., "Logical Physical Clocks" (2014).

#![no_std]

extern crate alloc;

mod address;
mod call;
mod config;
mod default_ttl;
pub mod documents;
mod error;
mod expiry;
mod gaps;
mod job;
mod layout;
mod lost_disks;
mod message;
mod node;
mod proposer;
mod recovery;
mod replica;
mod ring;
mod row;
mod rules;
mod user;
mod view;

pub use address::{Address, Range};
pub use call::{Answer, Call, Entry, Guarantee, Level, Operation, Tuning};
pub use config::{Config, MAX_KEY_BYTES, MAX_N, MAX_SIBLINGS, MAX_VALUE_BYTES};
pub use error::{Error, Refusal};
pub use expiry::{Deadline, Expiry, TimedAnswer, TimedCall};
pub use job::{Batch, Done, Holdings, Job, Outcome};
pub use layout::Layout;
pub use message::{Hello, Message};
pub use node::Store;
pub use proposer::RingProposer;
pub use replica::export;
pub use replica::{Backlog, Disk, Fault, Replica, Space, Visitor};
pub use ring::{
    Command, Conflicts, DEFAULT_KEYSPACE, DiskIncarnation, Keyspace, Members, Ring, RingChange,
};
pub use row::{Clock, GRACE_ROUNDS, Row, Write};
pub use rules::{MEANINGS, RULES, Rules};
pub use user::{Event, Request};
pub use view::{NodeView, View};
