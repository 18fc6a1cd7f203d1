//! Group membership and failure detection: SWIM with Lifeguard, at a constant load per node.
//!
//! In each period a node *probes* one member. If no answer comes, it asks a few others to try. If
//! they fail too, the member is *suspected*, and the suspicion is piggybacked on all messages. A
//! member that learns of it *refutes* it by raising its *incarnation*; one that does not in time is
//! declared dead. That verdict does not fence the member: one that was only cut off or restarted
//! refutes it as well.
//!
//! Lifeguard keeps a slow node from accusing healthy ones. A node that misses answers probes less
//! often and waits longer (*local health*). A suspicion lasts longer until others confirm it. Every
//! message to a suspect includes the suspicion.
//!
//! # Messages
//!
//! All nodes are equal, all messages are datagrams, and no state is durable.
//!
//! | [`Kind`] | from | to | meaning |
//! |---|---|---|---|
//! | `Ping` | prober or relay | target | a probe |
//! | `Ack` | target or relay | requester | the target is alive |
//! | `PingRequest` | prober | a few relays | a request to probe the target |
//! | `Nack` | relay | prober | the relay is reachable, but the target did not answer |
//! | `Gossip` | a node with updates | a few members | only piggybacked updates |
//! | `Sync` | a node | a member, a seed, or a dead member | checksums of the sender's member list |
//! | `SyncReply` | that node | requester | the members for which the checksums differ |
//!
//! # Invariants
//!
//! 1. **Only a member speaks for itself**: no node knows a member in an incarnation that the member
//!    has not reached.
//! 2. **No way back**: a node's record of a member only advances, by incarnation and then by
//!    [`Health`].
//! 3. **Suspicion precedes death**: a node declares dead only a member that it suspected.
//! 4. **Bounded**: every message fits a packet.
//!
//! Once faults end, all running nodes that are connected through seeds see exactly each other as
//! alive.
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//! use synod_detector::{Config, Health, Sanity, Swim};
//! use synod_engine::NodeId;
//! use synod_sim::{Mix, Plan, Sim, Transport};
//!
//! let engines = (1..=5).map(NodeId).map(|node| (node, Config::new(node, [NodeId(1)])));
//! let plan = Plan { mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
//! let mut sim = Sim::<Swim, (), _, ()>::new(plan, engines, (), Sanity::default(), ());
//! sim.run_for(Duration::from_secs(2));
//! sim.crash(NodeId(3));
//! sim.run_for(Duration::from_secs(2));
//! assert!(sim.engines().all(|(_, node)| node.health(NodeId(3)) == Some(Health::Dead)));
//! ```
//!
//! # Differences from SWIM
//!
//! A report of a death counts as a fully confirmed suspicion, not as a death. Otherwise, after a
//! partition heals, each side would make the other declare its own healthy members dead. Dead
//! members are evicted by count, not by age, and are contacted until then, so that a partition of
//! any length heals. Messages are not authenticated.
//!
//! # Papers
//!
//! Das, Gupta and Motivala, "SWIM" (2002); Dadgar, Phillips and Currey, "Lifeguard" (2017).
//!
//! Read on: [`Config`], [`Message`], `members.rs`, `node.rs` and its parts, `suspicion.rs`,
//! [`Rules`], [`Sanity`].

#![no_std]

extern crate alloc;

mod config;
mod invariants;
mod members;
mod message;
mod node;
mod rules;
mod suspicion;
mod user;
mod view;

pub use config::Config;
pub use invariants::Sanity;
pub use members::{Health, Member};
pub use message::{Kind, Message, Update};
pub use node::Swim;
pub use rules::{MEANINGS, RULES, Rules};
pub use user::{Event, Request, Timer};
pub use view::View;
