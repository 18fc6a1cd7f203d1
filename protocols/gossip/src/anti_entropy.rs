//! A small table that every node holds and any node may write: direct mail, anti-entropy and death certificates.
//!
//! A write is *mailed* to all peers at once, which is fast and may fail. In each round every node also compares its
//! table with one partner's, which is slower and misses nothing. Of two entries for a key, the higher [`Stamp`] wins.
//!
//! | [`Message`] | meaning |
//! |---|---|
//! | `Mail`, `Receipt` | a new entry, sent again a bounded number of times until it is acknowledged |
//! | `Checksums` | sums from the [tree](crate::tree); they go back and forth until it is clear where the tables differ |
//! | `Digest` | my stamps in those places |
//! | `Difference` | the entries that are newer here (pull), and the keys that are newer there (push) |
//! | `Update` | the entries that you asked for |
//!
//! All are datagrams, and no state is kept between the messages of an exchange: the next round makes up for a loss.
//! Nothing is durable. A node that restarts gets the table back from its peers.
//!
//! # Deletion
//!
//! An entry that was merely removed would come back from the next partner. So a deletion is an entry too, a *death
//! certificate*. Most nodes drop it after [`Config::active_rounds`]. A few *retention sites* keep it *dormant* for much
//! longer and activate it again if the deleted value turns up. It keeps its stamp then, so it cancels no later write.
//!
//! # Invariants
//!
//! 1. **Nothing is made up**: every entry was written by some node, with this stamp and value.
//! 2. **No way back**: a key's stamp only rises at a node, until its death certificate expires there.
//! 3. **Bounded**: the table and the mail queue keep their bounds, and every message fits a packet.
//!
//! Once faults and writes end, all tables become equal, provided that all entries fit into each.
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//! use synod_engine::{NodeId, Token};
//! use synod_gossip::anti_entropy::{Config, Replica, Request, Sanity};
//! use synod_sim::{Mix, Plan, Sim, Transport};
//!
//! let nodes = || (1..=20).map(NodeId);
//! let engines = nodes().map(|node| (node, Config::new(node, nodes())));
//! let plan = Plan { mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
//! let mut sim = Sim::<Replica, (), _, ()>::new(plan, engines, (), Sanity::default(), ());
//! sim.run_for(Duration::from_secs(1));
//! let write = Request::Write { key: "zone".into(), value: Some("west".into()), time: 1 };
//! sim.request(NodeId(1), Token(1), write);
//! sim.run_for(Duration::from_secs(1));
//! assert!(sim.engines().all(|(_, node)| node.get(b"zone").is_some_and(|zone| zone == "west")));
//! ```
//!
//! Read on: [`Config`], [`Message`], `table.rs`, `node.rs` and its parts, [`Rules`], [`Sanity`].

mod config;
mod invariants;
mod message;
mod narrate;
mod node;
mod rules;
mod table;
mod user;

pub use config::{Compare, Config, Partner};
pub use invariants::Sanity;
pub use message::{Message, Section};
pub use node::Replica;
pub use rules::{MEANINGS, RULES, Rules};
pub use table::{Content, Entry, Stamp};
pub use user::{Event, Refusal, Request, View};
