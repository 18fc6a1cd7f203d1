//! Rumor mongering: updates that spread like an epidemic.
//!
//! A node that receives a rumor sends it to one random node per round, and stops when that has been
//! useless too often. Nearly all nodes receive nearly every rumor within about log n rounds, at a
//! few messages per node and with even load. A share of the nodes, the *residue*, may never receive
//! it, so rumors suit updates that are repaired by other means when missed. This crate has those
//! too: [`anti_entropy`] keeps a small table equal on all nodes, and [`tree`] finds the differences
//! between two large ones.
//!
//! # Roles
//!
//! All nodes are equal. In each round a node *calls* one other, chosen uniformly at random. For
//! each rumor, a node is *susceptible* (has not received it), *infective* (spreads it: the rumor is
//! *hot*) or *removed* (has stopped spreading it: the rumor is *cold*).
//!
//! | choice | variants |
//! |---|---|
//! | [`Direction`] | push: the caller sends; pull: the callee sends; push-pull: both |
//! | [`Judgement`] | blind: every send counts as useless; feedback: the receiver reports whether it was |
//! | [`Stop`] | coin: after a useless round, stop with probability 1/k; counter: after k in a row |
//!
//! # Messages
//!
//! | message | from | to | meaning |
//! |---|---|---|---|
//! | `Call` | a node | one other, at random | the caller's hot rumors (push); a request for the callee's (pull) |
//! | `Answer` | callee | caller | the callee's hot rumors |
//! | `Feedback` | receiver | sender | which rumors were new |
//!
//! All messages are datagrams, and a lost one is not retransmitted. No state is durable: a
//! restarted node knows no rumors, and may receive old ones as new.
//!
//! # Rounds
//!
//! A received rumor counts as new for the rest of the round, and is spread from the next round on.
//! With all rounds aligned, this is exactly the paper's synchronous model: a call's usefulness
//! depends on what the callee knew when the cycle began.
//!
//! # Invariants
//!
//! 1. **Nothing is made up**: every received rumor was started by its origin, with the same bytes.
//! 2. **Heard once**: a node reports a rumor as new once per incarnation, unless it evicted it.
//! 3. **Bounded**: a node stores no more rumors than its limit, and every message fits a packet.
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//! use bytes::Bytes;
//! use synod_engine::{Engine, NodeId, Token};
//! use synod_gossip::{Config, Gossip, Request, Sanity};
//! use synod_sim::{Mix, Plan, Sim, Transport};
//!
//! let config = Config::new(NodeId(1), (1..=100).map(NodeId));
//! let sanity = Sanity::new(config.max_rumors, config.max_packet_bytes);
//! let engines = (1..=100).map(|id| (NodeId(id), Config { node: NodeId(id), ..config.clone() }));
//! let plan = Plan { mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
//! let mut sim = Sim::<Gossip, (), _, ()>::new(plan, engines, (), sanity, ());
//! sim.run_for(Duration::from_secs(1));
//! sim.request(NodeId(1), Token(1), Request::Start(Bytes::from_static(b"news")));
//! sim.run_for(Duration::from_secs(30));
//! let views = sim.engines().map(|(_, node)| node.view());
//! let heard = views.filter(|view| view.hot + view.cold > 0).count();
//! assert!(heard >= 99, "{heard} of 100 have heard it");
//! ```
//!
//! # Not implemented
//!
//! Connection limits and hunting, spatial distributions, counters kept low by minimization.
//!
//! # Paper
//!
//! Alan Demers et al., "Epidemic Algorithms for Replicated Database Maintenance" (1987); rumor
//! mongering ("complex epidemics") is section 1.4 there, tables 1 to 3.
//!
//! Read on: [`Config`], [`Message`], `rumors.rs`, `node.rs`, [`Rules`], [`Sanity`], [`View`].

#![no_std]

extern crate alloc;

pub mod anti_entropy;
mod config;
mod invariants;
mod message;
mod narrate;
mod node;
mod rules;
mod rumors;
pub mod tree;
mod user;
mod view;

pub use config::{Config, Direction, Judgement, Stop};
pub use invariants::Sanity;
pub use message::{Message, RumorFeedback};
pub use node::Gossip;
pub use rules::{MEANINGS, RULES, Rules};
pub use rumors::{Rumor, RumorId};
pub use user::{Event, Refusal, Request, Timer};
pub use view::View;
