//! Address takeover: TCP connections that outlive the primary's machine.
//!
//! The guest has an IP address and a MAC address of its own. On the primary, an [`Endpoint`] stands
//! between the network and a kernel that has one socket per connection. The kernel reassembles,
//! retransmits and controls congestion. The endpoint answers handshakes, and limits
//! acknowledgements and windows.
//!
//! ```text
//!   network ◀─frames─▶ Endpoint ◀─frames, socket calls─▶ kernel
//!                       │    ▲
//!                 Input ▼    │ outputs and inputs, once the backup has their log entries
//!                     guest's World, with the Journal ──log──▶ backup
//! ```
//!
//! Each handshake, byte and FIN of a client is an [`Input`] in the guest's log. The [`Journal`]
//! follows these inputs and the guest's outputs. It is part of the [`World`](crate::World), so every
//! replay and every snapshot has it. A backup that goes live starts an endpoint from its journal.
//!
//! # Invariants
//!
//! 1. **No early acknowledgement.** A handshake, byte or FIN is acknowledged only after the backup
//!    has it. The endpoint lowers the acknowledgement in each segment of the kernel, and sends the
//!    rest later. It therefore holds no data segments.
//! 2. **No early reset.** A reset waits until the backup has a later log entry. A primary that was
//!    replaced without knowing thus cannot reset a connection of its successor.
//! 3. **Bounded input.** The advertised window ends where the guest's credit ends, so every byte that
//!    the kernel accepts can be logged at once.
//!
//! A *position* is a sequence number that counts from the SYN and does not wrap: the first byte has
//! position 1, and a FIN takes one position.
//!
//! # Not implemented
//!
//! IPv6, IP fragments and TCP timestamps. Selective acknowledgements would break invariant 1.

mod connection;
mod endpoint;
mod frame;
mod host;
mod journal;

pub use endpoint::{Config, Endpoint, MAX_CONNECTIONS, TICK};
pub use frame::{Frame, Header, MAX_FRAME_BYTES, Segment, Station, flags};
pub use host::{Broken, Host, KERNEL_SCALE, Socket};
pub use journal::{Handshake, Input, Journal};
