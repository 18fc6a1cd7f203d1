//! Basic Paxos: nodes agree on a single value, permanently.
//!
//! Many nodes may propose values, and one value is *chosen*. All nodes that learn the outcome learn
//! the same value, despite lost messages and crashes. Some node does learn it as long as a majority
//! of the acceptors can communicate. Replicated logs are built from this protocol, with one
//! instance per entry.
//!
//! # Roles
//!
//! | role | job | where |
//! |---|---|---|
//! | client | sends its value to a proposer and waits for the outcome, whichever value that is | every node |
//! | proposer | gets a ballot promised, then asks for a value to be accepted in it | [`Config::proposers`] |
//! | acceptor | holds the group's durable state: promises and accepts | [`Config::acceptors`] |
//! | learner | finds out what a majority of the acceptors has accepted | [`Config::learners`], [`Learning`] |
//!
//! A node may have any of these roles, and each role owns its data. The roles of one node
//! communicate by messages to that node, which arrive once its earlier records are durable.
//!
//! # Messages
//!
//! | message | from | to | meaning |
//! |---|---|---|---|
//! | `Request` | client, learner | proposer | get this value, or another, chosen |
//! | `Prepare` | proposer | acceptors | phase 1a: requests a promise for a ballot |
//! | `Promise` | acceptor | proposer | phase 1b: the promise, with the highest accepted proposal |
//! | `Accept` | proposer | acceptors | phase 2a: accept this value in this ballot |
//! | `Accepted` | acceptor | learners | phase 2b: accepted |
//! | `Refused` | acceptor | proposer | a higher ballot is promised |
//! | `Ask` | learner | acceptors, learners | requests missed acceptances or the outcome |
//! | `Chosen` | a node that knows the outcome | a node that asks; learners that acceptors do not notify | this is the chosen value |
//!
//! A node that knows the chosen value answers `Request`, `Prepare`, `Accept` and `Ask` with that
//! value.
//!
//! # Records
//!
//! Five facts survive a crash, and each is durable before it takes effect: a ballot is used
//! (`Propose`), a ballot is promised (`Promise`), a proposal is accepted (`Accept`), a majority has
//! acknowledged it (`Acknowledge`), another node reported the outcome (`Commit`). See [`Record`].
//!
//! # Invariants
//!
//! The first three are the paper's safety requirements (§2).
//!
//! 1. **Agreement**: no two nodes learn different values.
//! 2. **Validity**: a learned value was requested by a client.
//! 3. **Only what is chosen is learned**: when a node learns a value, a majority of the acceptors
//!    has accepted it in one ballot.
//! 4. **One value per ballot**: all `Accept`s of a ballot carry the same value.
//! 5. **Chosen once**: when a majority of the acceptors has accepted a value in a ballot, every
//!    `Accept` of a higher ballot carries that value (P2b, §2.2).
//! 6. **Promises are kept**: an acceptor that has sent a promise for a ballot accepts nothing below
//!    it, and still knows the promise after a crash.
//! 7. **Acceptance does not fall**: the ballot of the last acceptance that an acceptor reported
//!    never decreases, even across crashes.
//! 8. **The outcome is stable**: a node that reported the chosen value, to its user or to another
//!    node, still knows it after every restart.
//!
//! # Example
//!
//! Three nodes run in the simulator. Two of them propose different values while messages are lost
//! and nodes crash.
//!
//! ```
//! use std::time::Duration;
//! use synod_engine::{Engine, NodeId, Token};
//! use synod_paxos::basic::{Config, Paxos, Request, Safety};
//! use synod_sim::{Plan, Sim, Transport};
//!
//! let nodes = [1, 2, 3].map(NodeId);
//! let engines = nodes.map(|node| (node, Config::new(node, nodes)));
//! let safety = Safety::new(nodes.into_iter().collect());
//! let plan = Plan { seed: 7, transport: Transport::Datagrams, ..Plan::default() };
//! let mut sim = Sim::<Paxos, (), _, ()>::new(plan, engines, (), safety, ());
//! sim.run_for(Duration::from_millis(20));
//! sim.request(NodeId(1), Token(1), Request::Propose("red".into()));
//! sim.request(NodeId(2), Token(1), Request::Propose("blue".into()));
//! sim.run_for(Duration::from_secs(5));
//! sim.calm();
//! sim.run_for(Duration::from_secs(10));
//! let outcomes: Vec<_> = sim.engines().map(|(_, node)| node.view().chosen).collect();
//! assert!(outcomes[0].is_some());
//! assert!(outcomes.iter().all(|outcome| *outcome == outcomes[0]));
//! ```
//!
//! # What is left out
//!
//! A distinguished proposer (§2.4): any proposer that receives a request proposes. Progress
//! requires that one proposer runs undisturbed for a few round trips. The randomised backoff makes
//! that likely but not certain (no deterministic protocol can). The roles are fixed by the
//! configuration.
//!
//! # Papers
//!
//! Leslie Lamport, *The Part-Time Parliament* (1998) and *Paxos Made Simple* (2001). Section
//! numbers refer to the latter.
//!
//! Read on: [`Config`], [`Message`], [`Ballot`], `state.rs`, `node.rs`, `role/proposer.rs`,
//! `role/acceptor.rs`, `role/learner.rs`, `role/client.rs`, [`Rules`], [`Safety`], [`View`].

use crate::Ballot;

mod config;
mod invariants;
mod message;
mod narrate;
mod node;
mod proposal;
mod role;
mod rules;
mod state;
mod user;
mod view;

pub use config::{Config, Learning};
pub use invariants::Safety;
pub use message::Message;
pub use node::Paxos;
pub use proposal::{Proposal, Value};
pub use rules::{MEANINGS, RULES, Rules};
pub use state::Record;
pub use user::{Event, Refusal, Request, Timer};
pub use view::{Attempt, View};
