//! Reliable, ordered multicast: what one member of a group says reaches all, in the order that it asks for.
//!
//! Members say things to each other over a network that loses, repeats and reorders. Each message asks for an [`Order`]:
//! none, that of its sender (FIFO), that of causes, or one order for all (total). It may also be *uniform*: then nobody
//! delivers it before everybody has it, and what a member has delivered is not lost with it.
//!
//! # Roles
//!
//! All members are alike but for the *sequencer*, the one with the lowest id: it says in which order the messages of
//! others come, a range at a time. The messages themselves travel once.
//!
//! # Messages
//!
//! | message | from | to | meaning |
//! |---|---|---|---|
//! | `Data` | a member | all | a packet: some messages, and ranges of the total order if it is the sequencer's |
//! | `Status` | a member | all, or who waits for it | how many packets I sent, and have of each member |
//! | `Nack` | who misses packets | who sent them, or has them | send these again |
//! | `Parity` | a member | all, while somebody loses much | rebuild any one of my last packets from the others |
//! | `Hello` | the first of a group | somebody outside | these are my members; let us be one group |
//! | `Flush` | all who are to be in a view | each other | this is what I have of the last one |
//!
//! All are datagrams, and nothing is durable: who starts again is a new member.
//!
//! # Packets
//!
//! The packets of a member are numbered in each view. Who sees a gap asks for it, and whoever has the packet can answer.
//! Each member tells how far it has those of each other; what everybody has is forgotten, and a member sends no more than a
//! window beyond that. So memory is bounded, and who keeps the others waiting has a name ([`Event::Slow`]).
//!
//! # Views
//!
//! A *view* is the group between two changes. Who is silent is left behind; who comes, or comes back, is taken in; either
//! way all who go on together first give each other what any of them has of the view that ends, deliver it, and only
//! then begin the next. So the ranges of a sequencer that died are lost only if nobody delivered by them, and its
//! successor begins where all agree.
//!
//! When the network parts, each side goes on as a view of its own, and they become one again when they hear each other;
//! or, with [`Config::min_members`] of a majority, only one side goes on. Who comes late hears what is said from then on,
//! and the recent past if [`Config::past_messages`] says so.
//!
//! A member can be in two consecutive views of another member and still have been elsewhere in between. The user then
//! gets a *transitional* view first, which lists only the members that made the same step ([`Event::View`]).
//!
//! # Invariants
//!
//! 1. **Integrity**: a message is delivered once to each, and only if it was sent.
//! 2. **Agreement**: those who go from one view to the next together have delivered the same messages in it.
//! 3. **Order**: among messages that ask for the same order, it is kept: FIFO and causal by each member, total by those
//!    who go on together; and total order is causal.
//! 4. **Uniform**: what anybody delivers of uniform messages before its view ends, all deliver who were in that view and do
//!    not crash.
//! 5. **Continuity**: a member that is listed in two consecutive views, and reaches the second, came from the first.
//! 6. **Catch-up**: with [`Config::past_messages`], a message that a member lacks after a split is delivered as
//!    [`Event::Earlier`] or counted in [`Multicast::missed`].
//! 7. **Bounded**: a member remembers no more than three windows of each, and no message is longer than its bound.
//!
//! The first six are checked at the end of a simulated run, on the events of all members, in
//! `testkit/trials`; the last is [`Bounded`].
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
//! # What is left out
//!
//! Codes that rebuild several packets of a block, such as Reed-Solomon. A consensus on views:
//! without [`Config::min_members`] two sides of a partition both go on. Secrets, and members who lie.
//!
//! # Papers
//!
//! Vassos Hadzilacos and Sam Toueg, "A Modular Approach to Fault-Tolerant Broadcasts and Related Problems" (1994): what the
//! orders mean. Kenneth Birman, André Schiper and Pat Stephenson, "Lightweight Causal and Atomic Group Multicast" (1991):
//! causal order by counting, views with a flush. RFC 5401 (NORM's building blocks): repair by negative acknowledgement.
//!
//! Read on: [`Config`], [`Request`], [`Event`], [`Message`], `node.rs`; then `stream.rs` and `group.rs` for what is
//! delivered when, `membership.rs` for views, `repair.rs` and `parity.rs` for what is missing.

#![no_std]

extern crate alloc;

mod absent;
mod backlog;
mod change;
mod config;
mod detector;
mod group;
mod invariants;
mod membership;
mod message;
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
pub use invariants::Bounded;
pub use message::{Flush, Hello, Member, Message, ViewId};
pub use node::Multicast;
pub use packet::{Packet, Part};
pub use rules::{MEANINGS, RULES, Rules};
pub use runs::Runs;
pub use user::{Event, Order, Refusal, Request, Timer};
pub use view::{Counts, View};
