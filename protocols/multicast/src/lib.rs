//! Reliable, ordered multicast: a message from one member of a group reaches all members, in the
//! requested order.
//!
//! The network may lose, duplicate and reorder datagrams. Each message requests an [`Order`]: none,
//! its sender's (FIFO), causal, or one order for all members (total). A message may also be
//! *uniform*: no member delivers it before all have it, so a delivered message survives the crash
//! of the member that delivered it.
//!
//! # Roles
//!
//! All members are equal except the *sequencer*, the member with the lowest id. It announces the
//! total order of the other members' messages, a range at a time. The messages themselves are sent
//! only once.
//!
//! # Messages
//!
//! | message | from | to | meaning |
//! |---|---|---|---|
//! | `Data` | a member | all | a packet: messages and, from the sequencer, ranges of the total order |
//! | `Status` | a member | all, or one that awaits it | the number of packets sent, and received from each member |
//! | `Nack` | a member that lacks packets | their sender, or another holder | a request to retransmit them |
//! | `Parity` | a member | all, while loss is high | rebuilds any one of the sender's last packets from the others |
//! | `Hello` | a group's first member | a node outside the group | the member list, and an offer to merge |
//! | `Flush` | the members of the next view | each other | the packets that the sender has from its old view |
//!
//! All messages are datagrams, and no state is durable: a node that restarts is a new member.
//!
//! # Packets
//!
//! A member's packets are numbered within each view. A receiver that sees a gap requests the
//! packet, and any member that has it can reply. Each member acknowledges the packets of every
//! other. A packet that all members have is *stable* and is discarded, and a member sends at most
//! one window beyond its stable packets. Memory is therefore bounded, and a member that holds up
//! the others is reported ([`Event::Slow`]). A member whose requests mostly go unanswered, as behind
//! a slow link, requests fewer packets at a time.
//!
//! # Views
//!
//! A *view* is the membership between two changes. Silent members are removed, and new or returning
//! nodes are added. In both cases, the members that continue together first exchange all packets
//! that any of them has from the old view and deliver them. Only then does the next view begin. The
//! ranges of a crashed sequencer are therefore lost only if no remaining member used them, and its
//! successor starts from an agreed state.
//!
//! In a network partition, each side continues as its own view, and the views merge when contact
//! returns. If [`Config::min_members`] is a majority, only one side continues. A late joiner
//! receives the messages sent after it joined, and recent ones too if [`Config::past_messages`] is
//! set.
//!
//! A member can be in two consecutive views of another member and still have been elsewhere in
//! between. The user then gets a *transitional* view first, which lists only the members that made
//! the same step ([`Event::View`]).
//!
//! # Invariants
//!
//! 1. **Integrity**: a message is delivered once to each member, and only if it was sent.
//! 2. **Agreement**: members that move from one view to the next together have delivered the same
//!    messages in it.
//! 3. **Order**: each order holds among the messages that request it: FIFO and causal order at
//!    every member, total order among members that continue together. Total order is also causal.
//! 4. **Uniform**: if any member delivers a uniform message before its view ends, all members of
//!    that view deliver it, unless they crash.
//! 5. **Continuity**: a member that is listed in two consecutive views, and reaches the second,
//!    came from the first.
//! 6. **Catch-up**: with [`Config::past_messages`], a message that a member lacks after a split is
//!    delivered as [`Event::Earlier`] or counted in [`Multicast::missed`].
//! 7. **Bounded**: a member stores at most three windows of packets per member, and no message
//!    exceeds the size limit.
//!
//! `testkit/trials` checks the first six at the end of a simulated run, on the events of all
//! members. [`Bounded`] checks the last.
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//! use bytes::Bytes;
//! use synod_engine::{Engine, NodeId, Token};
//! use synod_multicast::{Bounded, Config, Multicast, Order, Request};
//! use synod_sim::{Mix, Plan, Sim, Transport};
//!
//! let config = Config::new(NodeId(1), (1..=4).map(NodeId));
//! let engines = (1..=4).map(|id| (NodeId(id), Config { node: NodeId(id), ..config.clone() }));
//! let plan = Plan { mix: Mix::LOSSY, transport: Transport::Datagrams, ..Plan::default() };
//! let mut sim = Sim::<Multicast, (), _, ()>::new(plan, engines, (), Bounded::of(&config), ());
//! sim.calm();
//! sim.run_for(Duration::from_secs(5));
//! let payload = Bytes::from_static(b"hello");
//! sim.request(NodeId(3), Token(1), Request::Cast { order: Order::Total, uniform: true, payload });
//! sim.run_for(Duration::from_secs(1));
//! assert!(sim.engines().all(|(_, member)| member.counts().delivered == 1));
//! ```
//!
//! # Not implemented
//!
//! Codes that rebuild several packets of a block, such as Reed-Solomon. Consensus on views: without
//! [`Config::min_members`], both sides of a partition continue. Encryption, and tolerance of
//! Byzantine members.
//!
//! # Papers
//!
//! Vassos Hadzilacos and Sam Toueg, "A Modular Approach to Fault-Tolerant Broadcasts and Related
//! Problems" (1994): the definitions of the orders. Kenneth Birman, André Schiper and Pat
//! Stephenson, "Lightweight Causal and Atomic Group Multicast" (1991): causal order by counting,
//! views with a flush. RFC 5401 (NORM's building blocks): repair by negative acknowledgement.
//!
//! Read on: [`Config`], [`Request`], [`Event`], [`Message`], `node.rs`; then `stream.rs` and
//! `group.rs` for delivery, `membership.rs` for views, `repair.rs` and `parity.rs` for lost
//! packets.

#![no_std]

extern crate alloc;

mod absent;
mod backlog;
mod change;
mod config;
mod detector;
mod group;
mod hold_back;
mod invariants;
mod membership;
mod message;
mod narrate;
mod node;
mod packet;
mod parity;
mod past;
mod received;
mod repair;
mod rules;
mod runs;
mod sending;
mod stream;
mod user;
mod view;

pub use config::{Config, Slow};
pub use hold_back::{HeldBack, Wait};
pub use invariants::Bounded;
pub use message::{Flush, Hello, Member, Message, ViewId};
pub use node::Multicast;
pub use packet::{Framing, Packet};
pub use rules::{MEANINGS, RULES, Rules};
pub use runs::Runs;
pub use user::{Event, Order, Refusal, Request, Timer};
pub use view::{Counts, View};
