//! The bully algorithm: the live node with the highest id leads.
//!
//! A node whose leader times out asks all nodes with higher ids whether they are alive. If one
//! answers, that node takes over the election. If none does, the asking node leads and announces
//! it. A higher node that restarts takes over from the current leader.
//!
//! # Roles
//!
//! | role | what it does |
//! |---|---|
//! | asking | has asked the higher nodes, and waits for an answer |
//! | yielding | waits for a live higher node to announce itself |
//! | following | receives its leader's heartbeats |
//! | leading | sends heartbeats |
//!
//! # Messages
//!
//! | message | from | to | meaning |
//! |---|---|---|---|
//! | [`Message::Election`] | a node without a leader | all higher nodes | asks whether any is alive |
//! | [`Message::Ok`] | a higher node | the asking node | the sender takes over the election |
//! | [`Message::Coordinator`] | the new leader | all lower nodes | announces the leader and its epoch |
//! | [`Message::Heartbeat`] | the leader | all others | the leader is alive |
//!
//! When the leader of n nodes has died, an election takes n-1 messages at best, if the next highest
//! node notices. It takes n²-n-1 at worst, if the lowest does. Heartbeats are not counted.
//!
//! # Guarantees
//!
//! 1. **One leader per epoch**: no two nodes ever lead in the same one.
//! 2. **Epochs rise**: a node that leads or follows in an epoch never returns to a lower one, even
//!    after a restart.
//! 3. **Nobody is led by a lower id** than its own.
//!
//! Liveness: once messages arrive within [`Config::delay_ms`] and nodes stay up or down, all nodes
//! follow the highest live node.
//!
//! **There can be several leaders at a time.** The algorithm treats a timeout as a failure. A late
//! answer from a higher node, or a partition, produces two leaders in different epochs until they
//! reach each other. Work that only one node may do must be fenced by the epoch, or confirmed by a
//! quorum.
//!
//! # Durable state
//!
//! The highest epoch in which a node led or followed, persisted before it is announced. Otherwise a
//! restarted leader could lead again in an old epoch, and a late announcement could win over a
//! newer one.
//!
//! # Omissions
//!
//! Garcia-Molina's algorithm also has a reorganisation phase, in which the new leader assigns a
//! task to each node and counts the acceptances. That is left to the user.
//!
//! # Papers
//!
//! Garcia-Molina, "Elections in a distributed computing system" (1982), section III. The messages
//! have the names that later textbooks use.
//!
//! Read on: [`Config`], [`Message`], `node.rs`, [`Rules`], [`Safety`], [`View`].

mod config;
mod invariants;
mod message;
mod narrate;
mod node;
mod rules;
mod view;

pub use config::Config;
pub use invariants::Safety;
pub use message::Message;
pub use node::{Bully, Timer};
pub use rules::{MEANINGS, RULES, Rules};
pub use view::{Role, View};
