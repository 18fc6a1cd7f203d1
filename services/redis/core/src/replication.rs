//! Replication of one shard from its primary to its replicas.
//!
//! The primary appends the effects of each command, transaction or script to a stream of bytes. A
//! [`History`] names the stream of one primary in one epoch, and a [`Position`] is an offset in it.
//! A replica connects and sends its position. If the primary's data went through that position and
//! its backlog reaches back to it, the stream continues there. Otherwise the replica empties itself
//! and receives a full copy, interleaved with the stream.
//!
//! This module treats effects as opaque bytes, and leaves the choice of the primary to the election.
//!
//! # Invariants
//!
//! 1. A [`Batch`] ends between two commits, so a replica never holds half of a transaction.
//! 2. A replica that reports a position has exactly the data that its primary had there.
//! 3. Each replica that the election may consider [in sync](InSync) has confirmed the stream up to
//!    [`Primary::released`]. Conditional writes wait for that, and in safe mode all replies do.
//! 4. The backlog exceeds [`Settings::backlog_bytes`] by at most one commit and one segment.

mod backlog;
mod message;
mod primary;
mod replica;
mod rules;
#[cfg(test)]
mod tests;

pub use message::{Ack, Batch, History, InSync, Position, Start};
pub use primary::{Primary, Settings};
pub use replica::{Refused, Replica};
pub use rules::{MEANINGS, RULES, Rules};
