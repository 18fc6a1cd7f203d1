//! Runs a single engine over UDP, without a replicated log or a state machine. To run one beside
//! logs in the same node, see [`AnySeed::engine`](crate::AnySeed::engine).
//!
//! [`start_at`] creates a [`Node`] from a directory, an engine and a [`User`], which receives events.
//! [`Node::request`] sends requests. [`Peers`] resolves the other nodes, whose names the node follows.
//!
//! ```text
//!   requests ─▶ queue ─┐                ┌──▶ journal ──▶ sync thread ──▶ the log
//!   disk     ──▶ mail ─┼─▶ core: engine ┼──▶ UDP ──▶ peers
//!   UDP ───────────────┘   (one task)   └──▶ the user: events, and what is seen on the way
//! ```
//!
//! * The **core** (`core`) takes pending input, steps the engine and performs its effects.
//!   Held effects wait until earlier records are durable. The core never blocks, and uses
//!   the same [`Host`](crate::host::Host) as replicated logs. Its loop is that of [`crate::udp`].
//! * The **sync thread** (shared code with the runtime) makes records durable in batches.
//! * A **datagram** (`datagram`) is one frame with a checksum. Anything else, and datagrams
//!   for another node or cluster, are dropped and counted ([`Counts`]).
//! * **Identity.** Every datagram names the sender's incarnation, and the receiver's if known.
//!   A peer's incarnation is made durable before its first message is delivered. A node whose
//!   directory was emptied can no longer exchange messages with nodes that knew it. It has
//!   lost its promises, so it must not be counted, not even by itself.
//!
//! # Overload
//!
//! The socket drops datagrams when its buffers are full, in either direction. While more waits for
//! the disk than [`Limits`] allow, all datagrams are dropped and requests wait. When too many
//! requests wait, further ones are refused ([`Busy`]). A datagram engine must tolerate all of this.
//!
//! # What is left out
//!
//! Tasks and blobs; ordered messages and links; more than one engine; readmitting an emptied node.

mod config;
mod core;
mod counts;
mod datagram;
mod lookups;
pub(crate) mod mail;
mod node;
mod peers;
mod user;

pub use config::{Config, Limits};
pub use counts::Counts;
pub use mail::Busy;
pub use node::{Node, start_at};
pub use peers::{BadPeers, Peers};
pub use user::{Sight, User};
