//! A replicated key-value store as a pure state machine.
//!
//! [`Store`] is a [`StateMachine`](synod_consensus::StateMachine): it applies committed commands
//! and returns responses. Nodes that apply the same commands in the same order reach the same
//! state. The store has no clock and does not depend on a particular log.
//!
//! | module | contents |
//! |---|---|
//! | [`message`] | commands, queries and responses, shared with clients |
//! | [`mvcc`] | requests with leases, old revisions and nested transactions, as in etcd |
//! | [`limits`] | the limits, which are part of the commands' semantics |
//! | `keys`, `txn` | the effect of operations on keys; revisions |
//! | `writes`, `reads`, `nested`, `import` | the effect of the requests in [`mvcc`] |
//! | `leases`, `lease_timers` | the state of leases; the leader's timers, which renew and expire them |
//! | `clock` | the leader duties: ticks, and the timers of leases |
//! | `compare` | comparisons of transactions, and their cost |
//! | `demand` | estimates of the memory and time that a command takes |
//! | `tree` | the map of keys, with constant-time clones |
//! | `history`, `past` | recent events and their indexes; the keys at an old revision |
//! | `sessions` | exactly-once semantics: sessions, cached responses, expiry by replicated time |
//! | `store` | the state machine that combines keys and sessions |
//! | [`rules`] | the named rules behind exactly-once semantics and leases |
//! | [`snapshot`] | serialization of the state |
//! | [`wire`] | the protocol between clients and servers |
//!
//! [`message`], [`mvcc`] and [`wire`] are defined in `core/api`, because the platform uses them too.
//!
//! Invariants, each with the module that enforces it:
//!
//! 1. A command takes effect at most once, however often and in whatever order its copies commit
//!    (`sessions`: a command is a duplicate only by its own number).
//! 2. A command of a session that is unknown, closed or expired changes nothing (`store`).
//! 3. Sessions expire at the same log index on all nodes (`sessions`: time advances by ticks).
//! 4. A write gets its own revision if and only if it changed something (`keys`).
//! 5. A restored store answers every later command as the original would (`snapshot`).
//! 6. A transaction applies one whole branch at one revision, or nothing (`txn`).
//! 7. All nodes retain the same events, restored or not. A client that has seen everything up to a
//!    revision receives every later event once and in order, or learns that they are compacted
//!    (`history`).
//! 8. A lease lasts at least its time to live after its last renewal was sent (`lease_timers`).
//! 9. A write of [`mvcc`] changes nothing below its feature level, so old logs replay alike (`store`).
//!
//! `no_std` keeps I/O and clocks out of this crate, though its persistent map
//! ([imbl](https://docs.rs/imbl)) links the standard library. That map is a B-tree, so no result
//! depends on hash seeds or addresses.

#![no_std]

extern crate alloc;

mod attachments;
mod clock;
mod compare;
mod demand;
mod history;
mod import;
mod key;
mod keys;
mod lease_timers;
mod leases;
pub mod limits;
mod nested;
mod past;
mod reads;
pub mod rules;
mod sessions;
pub mod snapshot;
mod store;
mod tree;
mod txn;
mod writes;

pub use clock::{Clock, ClockTimer, encode_command};
pub use demand::Demand;
pub use lease_timers::{LeaseRequest, LeaseTimers};
pub use store::Store;
pub use synod_api::{message, mvcc, wire};
