//! Runs engines in virtual time, under every fault they claim to survive.
//!
//! A [`Sim`] is a cluster of nodes. Each node has an engine, rebuilt from its disk at every start,
//! and a local user above it, its [`App`]. The clients form one [`Workload`] outside the cluster. A
//! [`Plan`] determines the run: a seed, a [`Mix`] from which the run draws its faults, and a
//! transport. The protocol's invariants are checked after every step. Equal seeds give equal runs,
//! to the byte.
//!
//! ```text
//!   Workload ── call ──▶ App ── request, applied, task done ──▶ ┐
//!   (clients) ◀─ answer ─ (local user) ◀── event, task ──────── ┤ Engine ◀─▶ links to other nodes
//!                          │                                    ├─▶ timers, by the node's clock
//!                          └─▶ blobs                            └─▶ disk: records, synced in batches
//! ```
//!
//! # A run
//!
//! The engine in this example broadcasts an increasing number and keeps the highest one it
//! receives.
//!
//! ```
//! # use std::{fmt, hash::Hasher, time::Duration};
//! # use synod_engine::{Class, Context, Corrupt, Engine, Input, Instant, Message, NodeId, Record, Sound, Unchecked};
//! use synod_sim::{Mix, Plan, Sim, Transport};
//! # #[derive(Clone, Debug)]
//! # struct Word(u64);
//! # impl fmt::Display for Word {
//! #     fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { write!(f, "{}", self.0) }
//! # }
//! # impl Record for Word {}
//! # impl Message for Word { fn class(&self) -> Class { Class::Datagram } }
//! #[derive(Clone)]
//! struct Beacon { shone: u64, seen: u64 }
//!
//! impl Engine for Beacon {
//! #   type Config = ();
//! #   type Message = Word;
//! #   type Record = Word;
//! #   type Timer = ();
//! #   type Request = ();
//! #   type Event = Word;
//! #   type Task = ();
//! #   type Output = ();
//! #   type Rules = Sound;
//! #   type View = u64;
//! #   fn new(_: ()) -> Self { Self { shone: 0, seen: 0 } }
//! #   fn fingerprint<H: Hasher>(&self, _: Instant, _: &mut H) {}
//! #   fn view(&self) -> u64 { self.seen }
//!     fn replay(&mut self, Word(shone): Word) -> Result<(), Corrupt> {
//!         self.shone = shone;
//!         Ok(())
//!     }
//!
//!     fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
//!         match input {
//!             Input::Start | Input::Timer(()) => {
//!                 self.shone += 1;
//!                 context.persist(Word(self.shone));
//!                 context.send_others(Word(self.shone));
//!                 context.set_timer((), Duration::from_millis(100));
//!             }
//!             Input::Message { message: Word(shone), .. } => self.seen = self.seen.max(shone),
//!             _ => {}
//!         }
//!     }
//!     // …
//! }
//!
//! let plan = Plan { seed: 7, mix: Mix::LOSSY, max_events: 5_000, ..Plan::default() };
//! let nodes = (1..=5).map(|id| (NodeId(id), ()));
//! let mut sim: Sim<Beacon, (), _, _> = Sim::new(plan, nodes, (), Unchecked, ());
//! let report = sim.run();
//! assert!(report.verdict.is_sound(), "{report}");
//! assert!(sim.engines().any(|(_, beacon)| beacon.seen > 10));
//! ```
//!
//! [`Swarm`] runs many seeds. [`replicated`] adds a state machine and clients to a replicated log.
//! Scripted tests use [`Mix::CALM`] with [`Sim::run_for`], [`Sim::crash`], [`Sim::isolate`],
//! [`Sim::stall_disk`] and similar methods. [`Sim::calm`] stops all faults, after which the cluster
//! must recover.
//!
//! After [`Sim::control_manually`], the caller chooses every delivery, timeout and fault. Scripts
//! and the lab use this mode. [`narrated`] and [`recorded`] observe a seeded run.
//!
//! # The model
//!
//! - **Time** is virtual, in nanoseconds. Each node has its own clock, which begins at a random
//!   value at each start and drifts within [a bound](Mix::drift_ppm). A batch of inputs may keep a
//!   node busy; inputs that arrive meanwhile wait for the next batch. A pause is a long busy
//!   period. When it ends, the clock has advanced, timers are late, and all inputs arrive at once.
//! - **Disk**: records written in a batch are synced together, with a latency that differs between
//!   nodes. Held effects wait in a [`HeldQueue`](synod_engine::HeldQueue). A crash loses the
//!   unsynced records, except for a random prefix. A torn record is lost, since a checksum would
//!   detect it. A starting node has all records from its newest durable checkpoint on. A full disk
//!   accepts nothing that [may be refused](synod_engine::Message::fills_disk); the remaining space
//!   is reserved for votes.
//! - **A wiped node** restarts as a new incarnation without any data. Peers receive its messages,
//!   but accept no [promise](synod_engine::Message::counts) from it until they are
//!   [notified](AppContext::contacts) of the incarnation. Messages sent to the previous incarnation are
//!   dropped.
//! - **Links**: ordered messages travel in sessions, first in, first out in each lane. A loss ends
//!   the session, and later messages are lost too. Each end notices after its own delay, and only
//!   then does a new session begin. Datagrams may be lost, duplicated or reordered. With
//!   [`Transport::Datagrams`] every message is a datagram.
//! - **Slow links** have a [rate, a queue and a limit on datagrams](LinkLimits), in each direction
//!   of a node's link. Datagrams that do not fit are dropped. Ordered messages wait, until a full
//!   send buffer ends their session. Slow links need [`Sim::with_message_sizes`].
//! - **Randomness** comes in independent streams ([`Rng`]) that can be recorded and replayed:
//!   [`Decisions`].
//! - **Blobs** are durable once [`App::written`] is called. An attachment is read from the sender's
//!   disk when its message is sent; if the blob is gone, the message is lost. The blob is on the
//!   receiver's disk before the message is delivered. A blob is deleted once a durable checkpoint
//!   drops the last record that refers to it. A blob that no record refers to is deleted when its
//!   node restarts.
//!
//! The simulator does not corrupt synced records, exhaust the space reserved for votes, or set
//! clocks back (engines see only monotonic time).

mod app;
mod blobs;
mod bottleneck;
mod clock;
mod decisions;
mod disk;
mod driver;
mod due;
mod endpoint;
mod event_loop;
mod faults;
mod incarnations;
mod injection;
mod journal;
mod links;
mod manual;
mod mixes;
mod network;
mod node;
mod payloads;
mod plan;
mod queue;
mod recording;
pub mod replicated;
mod report;
mod restart;
mod rng;
mod run;
mod sending;
mod shapes;
mod shrink;
mod sim;
mod slab;
mod slow_links;
mod step;
mod swarm;
mod tally;
mod timers;
mod trace;
mod typed;
mod workload;
mod world;

pub use app::{App, AppContext, Caller};
pub use blobs::Pieces;
pub use decisions::{Decisions, DecisionsError};
pub use endpoint::Endpoint;
pub use faults::{Mix, Odds, Often, Recurring, Span};
pub use journal::{Entry, EntryKind, TextEntry, timer_name};
pub use manual::{InFlight, PendingTask, PendingTimer};
pub use plan::{Chance, Plan, Transport};
pub use recording::{Frame, NodeFrame, Observer, Recording, narrated, recorded};
pub use report::{Counts, Kind, Report, Verdict};
pub use restart::Wipe;
pub use rng::Rng;
pub use run::Run;
pub use shrink::{Attempt, shrink};
pub use sim::{Marks, Narrator, Newborn, Sim};
pub use slow_links::{LinkDirection, LinkLimits, encoded_bytes};
pub use swarm::{Summary, Swarm};
pub use tally::{Spread, Tally};
pub use trace::{Step, parting};
pub use workload::{ClientId, Outside, Workload};
