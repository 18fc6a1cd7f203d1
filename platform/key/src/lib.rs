//! A shared key closes a group: its datagrams are encrypted and authenticated, and a recording
//! cannot be replayed.
//!
//! A [`KeyFile`] holds the key, and follows changes of its file. A [`Guard`] sits between a protocol
//! and its sockets, and does no network I/O:
//!
//! ```text
//!   protocol ──▶ Guard::seal ──▶ socket ═══▶ socket ──▶ Guard::open ──▶ protocol
//!                                   ▲                        │
//!                                   └── Guard::take_reply ◀──┘
//! ```
//!
//! # Construction
//!
//! A sender has one *session* for each destination, with a random id and a counter.
//!
//! 1. **Encryption** follows SFrame (RFC 9605). HKDF-SHA-256 derives an AES-256-GCM key
//!    from the group key and the session's id. The counter is the nonce, and the header is
//!    authenticated.
//! 2. **Duplicates** within a session are dropped by a sliding window, as in IPsec.
//! 3. **An unknown session** is challenged with a random number, as in Babel (RFC 8967). Only a live
//!    sender can answer. Recordings are therefore useless after a restart too, without synchronised
//!    clocks and without state on disk.
//! 4. Babel drops the datagram that caused the challenge. Here it waits, and the answer names the
//!    first counter that was used after the receiver started.
//!
//! A receiver that cannot send accepts a session by a [beacon](Guard::beacon), which needs clocks.
//!
//! Everybody who has the key is trusted, and can read recordings that were made with it.
//!
//! # Without a key
//!
//! A key counts as TLS in [the rule for unidentified callers](synod_tls::PlainAccess). A process
//! without one calls [`check_listen`] before it binds, and [`Guard::admits`] for what it receives.

mod file;
mod guard;
mod keys;
mod mismatch;
mod senders;
mod session;
#[cfg(test)]
mod tests;
mod window;
mod wire;

pub use file::{Error, KeyFile};
pub use guard::{Guard, check_listen};
pub use keys::Role;
pub use mismatch::Mismatch;
pub use wire::OVERHEAD_BYTES;
