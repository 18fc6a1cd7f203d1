//! Election by gossip: each node spreads the highest id that it knows, until all agree.
//!
//! No node counts votes or waits for answers. In each round, every node calls one random peer. The
//! algorithm therefore works among thousands of nodes, and over links that lose most messages. In
//! exchange, no node is ever certain of the result.
//!
//! A node's *claim* states that it is alive. Every node keeps the claim of the highest node that it
//! knows, and passes it on. The owner increments the *beat* of its claim each round. A claim that
//! is not refreshed expires, on all nodes at about the same time. A node that learns of no higher
//! node for long enough becomes the leader.
//!
//! # Messages
//!
//! | message | from | to | meaning |
//! |---|---|---|---|
//! | [`Message`] with a claim | any node | any other | the highest known claim, and its age |
//! | [`Message`] that asks | any node | any other | requests the receiver's highest claim |
//!
//! With push alone, the highest claim reaches all n nodes after about log2 n + ln n rounds.
//!
//! # Guarantees
//!
//! 1. **One leader per epoch**: no two nodes ever lead in the same one.
//! 2. **Epochs rise**: a node that leads or follows in an epoch never returns to a lower one, even
//!    after a restart.
//! 3. **Nobody is led by a lower id** than its own.
//!
//! Liveness: once messages arrive and nodes stay up or down, all nodes eventually follow the
//! highest live node.
//!
//! **There can be several leaders at a time.** No node knows whether a claim has reached all
//! others, so none can know that it is the highest. It only waits for the usual propagation time.
//! When a higher node starts, it and the old leader both lead until the claim has spread, even
//! without any failure. In a partition, two leaders can last as long as the partition. Work that
//! only one node may do must be fenced by the epoch, or confirmed by a quorum.
//!
//! # Durable state
//!
//! The highest epoch in which a node led or followed.
//!
//! # Papers
//!
//! Demers et al., "Epidemic algorithms for replicated database maintenance" (1987), describes the
//! spreading. Cassandra and similar systems keep such a beat for every node, and so know all live
//! nodes, not only the highest.
//!
//! Read on: [`Config`], [`Message`], `node.rs`, [`Rules`], [`Safety`], [`View`].

mod config;
mod invariants;
mod message;
mod narrate;
mod node;
mod rules;
mod view;

pub use config::{Config, Direction};
pub use invariants::Safety;
pub use message::{Claim, Message};
pub use node::{Maximum, Timer};
pub use rules::{MEANINGS, RULES, Rules};
pub use view::View;
