//! A store without a leader: each key has N copies, and each request says how many of them it waits for.
//!
//! Any node *coordinates* any request. A write is given its version by one *owner* of its key, and is acknowledged once
//! W owners have it on disk. A read merges what R owners have. Writes that did not know of each other stay side by side,
//! as *siblings*.
//!
//! | part | what it is |
//! |---|---|
//! | [`Row`] | the versions of a key, and how two copies merge |
//! | [`Ring`] | the nodes and keyspaces; the only thing that is agreed on, in a replicated log |
//! | [`Layout`] | who owns which key, by consistent hashing |
//! | [`Replica`] | what a node does to its [`Disk`]: [jobs](Job), in batches, on a thread of the driver |
//! | [`Store`] | the engine: coordinates [calls](Call), hands off hints, repairs, and proposes the next ring |
//!
//! # Messages
//!
//! | message | from | to | meaning |
//! |---|---|---|---|
//! | `Hello` | every node | every other | this is my ring, my clock, and how far I have come |
//! | `Ask` | any node | a replica | do this job, if your ring is the one of this epoch |
//! | `Reply` | the replica | who asked | this came of it, and is on disk |
//!
//! # Rounds
//!
//! Repair goes in *rounds*. One ends when every node has handed off its hints and has pulled what it lacks from every
//! other. Both things that need a proof of repair rest on that. Nodes join and leave within a round: until it ends, a
//! request needs its quorum among the old owners and among the new. And a deletion is forgotten [`GRACE_ROUNDS`] later,
//! however long these take.
//!
//! # Invariants
//!
//! They are about what clients see, and are judged on histories (`synod_check::regular`).
//!
//! 1. **Regular**: with W + R > N, a read shows every write that was acknowledged before it began, or one that replaced it.
//! 2. **Durable**: an acknowledged write is not lost while fewer than W of its copies are destroyed.
//! 3. **Deleted stays deleted**, and replaced stays replaced. A deletion with weak quorums also removes, in the end, every
//!    value that was acknowledged before it began; for values on owners that it cannot reach, clocks decide.
//! 4. **Convergent**: once nothing goes wrong, the owners of a key hold the same row, and no hint is left.
//!
//! # What is left out
//!
//! Compare-and-swap, keys that expire, racks, scans in the order of keys.
//!
//! # Papers
//!
//! DeCandia et al., "Dynamo" (2007); Preguiça et al., "Dotted Version Vectors" (2010); Kulkarni et al., "Logical Physical
//! Clocks" (2014).

#![no_std]

extern crate alloc;

mod address;
mod call;
mod config;
mod error;
mod job;
mod layout;
mod message;
mod node;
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
pub use job::{Batch, Done, Holdings, Job, Outcome};
pub use layout::Layout;
pub use message::{Hello, Message};
pub use node::Store;
pub use replica::{Backlog, Disk, Fault, Replica, Space, Visitor};
pub use ring::{Command, Conflicts, DEFAULT_KEYSPACE, Keyspace, Life, Members, Ring, RingChange};
pub use row::{Clock, GRACE_ROUNDS, Row, Write};
pub use rules::{MEANINGS, RULES, Rules};
pub use user::{Event, Request};
pub use view::{NodeView, View};
