//! Commands and queries of the store, and their responses.
//!
//! This file defines the commands in the log and their responses. See also [`Op`] (a write),
//! [`Txn`], [`Query`] and [`Event`] (a change reported to watches).
//!
//! The revision is a store-wide counter that rises by one with each write that changed something.
//! The store has no clock: time advances through commands ([`Command::Tick`]) that the leader's
//! host proposes.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_consensus::{Epoch, Index};

use crate::mvcc;

mod event;
mod op;
mod query;
mod txn;

pub use event::{Event, Record};
pub use op::{Expect, Op};
pub use query::{Answer, Entry, Query, Span};
pub use txn::{Action, Compare, Done, Relation, Target, Txn, TxnDone};

/// Identifies a client session. This is the log index of the command that opened it, so it is never
/// reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionId(pub u64);

/// A counter of the whole store: the number of writes that changed something.
pub type Revision = u64;

/// A command in the replicated log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Open a session that expires when replicated time has passed `lease_ms` beyond its last
    /// command. Retrying is harmless: an unused session expires.
    Open {
        /// In milliseconds of replicated time; clamped to the store's bounds.
        lease_ms: u64,
    },
    KeepAlive {
        session: SessionId,
        /// All answers to commands below this number have arrived; the store may forget them.
        answered_below: u64,
    },
    /// End the session; its commands are refused from now on.
    Close { session: SessionId },
    /// Do `op` exactly once, however often this command is sent.
    Write {
        session: SessionId,
        /// The client's number for this command, from 1 on, the same in every retry.
        number: u64,
        /// The lowest number whose answer the client still waits for.
        answered_below: u64,
        op: Op,
    },
    /// Advance replicated time. The leader's host proposes this about once a second, with the
    /// monotonic time since its last tick.
    Tick {
        /// In milliseconds; clamped to the store's bound.
        elapsed_ms: u64,
    },
    /// Apply a write without a session. Each copy that commits takes effect.
    Apply(mvcc::Write),
    /// Like [`Write`](Self::Write), with the same numbers, for a write of [`mvcc`].
    Once {
        session: SessionId,
        /// The client's number for this command, from 1 on, the same in every retry.
        number: u64,
        /// The lowest number whose answer the client still waits for.
        answered_below: u64,
        write: mvcc::Write,
    },
    /// A command of the leader's `LeaseTimers`.
    Expiry(Expiry),
}

/// A command of the leader's `LeaseTimers`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Expiry {
    /// Take over the timing of all leases, and ignore the expiries of earlier epochs from now on.
    Begin { epoch: Epoch },
    /// Revoke leases whose time to live has passed.
    Expire {
        epoch: Epoch,
        /// Each lease with the log index of its last renewal. One that was renewed since stays.
        leases: Vec<(mvcc::LeaseId, Index)>,
    },
    /// Record the renewals that the leader has made in its memory. From feature level 8 on.
    Renewed {
        epoch: Epoch,
        /// The leases that were renewed since the last such command.
        leases: Vec<mvcc::LeaseId>,
    },
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Response {
    Opened {
        session: SessionId,
        /// Idle time after which the session expires, in milliseconds of replicated time.
        lease_ms: u64,
    },
    Kept,
    Closed,
    /// Replicated time advanced.
    Ticked,
    /// The write took effect: now, or when it was first sent.
    Written(Written),
    /// This copy of the command changed nothing.
    Rejected(Rejected),
    /// The result of [`Command::Apply`] or [`Command::Once`].
    Mvcc(mvcc::Reply),
    /// [`Command::Expiry`] was applied or ignored.
    Expiry,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Written {
    /// The key has a new value, as of this revision.
    Stored { revision: Revision },
    /// The key is gone, as of this revision.
    Deleted { revision: Revision },
    /// There was no such key to delete; nothing changed.
    Absent,
    /// The compare-and-swap found something else; nothing changed.
    Differs {
        /// The key's modification revision; `None` if there is no such key.
        revision: Option<Revision>,
    },
    /// The transaction applied one of its branches.
    Txn(Arc<TxnDone>),
}

/// The reason why a command was not applied.
///
/// A rejection concerns only the copy that it answers. An earlier or later copy may have been
/// applied, or may still be, unless the variant states otherwise.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Rejected {
    /// The session is unknown, closed or expired, and stays so: no copy will be applied from now on.
    NoSession,
    /// The client has acknowledged the response to this number. No further copy will be applied.
    AlreadyAnswered,
    /// The number is too far above the lowest that is unanswered. The same command may be sent again
    /// once lower ones are answered.
    WindowFull {
        /// Size of the window of accepted numbers, from the lowest unanswered one.
        max_unanswered: u64,
    },
    /// Too many sessions are open.
    TooManySessions {
        /// The limit on open sessions.
        max_sessions: u64,
    },
    /// The key exceeds this many bytes, or is empty. Every copy is answered so.
    KeySize {
        /// The limit on key length.
        max_bytes: u64,
    },
    /// The value, or what it would become, exceeds this many bytes. Every copy is answered so.
    ValueSize {
        /// The limit on value length.
        max_bytes: u64,
    },
    /// The transaction has more than this many comparisons, or actions in a branch. Every copy is
    /// answered so.
    TxnSize {
        /// The limit on comparisons, and on actions per branch.
        max_actions: u64,
    },
    /// The transaction sets a key twice, or sets and deletes it, in one branch. Every copy is answered
    /// so.
    SetTwice,
    /// The write would change too many bytes of keys, new values and old values. Every copy gets
    /// this response.
    ChangeSize {
        /// The limit on changed bytes.
        max_bytes: u64,
    },
    /// The answer would exceed this many bytes. Every copy is answered so.
    AnswerSize {
        /// The limit on the response size.
        max_bytes: u64,
    },
    /// Not a command that this version knows.
    Malformed,
}

impl Written {
    /// A revision that the store has reached: that of the write, if it changed something.
    pub fn revision(&self) -> Option<Revision> {
        match self {
            Self::Stored { revision } | Self::Deleted { revision } => Some(*revision),
            Self::Txn(done) => Some(done.revision),
            Self::Differs { revision } => *revision,
            Self::Absent => None,
        }
    }
}

impl Rejected {
    /// Whether the rejection is cached: every copy of the command gets it while the session is
    /// open.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        match self {
            Self::KeySize { .. }
            | Self::ValueSize { .. }
            | Self::TxnSize { .. }
            | Self::SetTwice
            | Self::ChangeSize { .. }
            | Self::AnswerSize { .. } => true,
            Self::NoSession
            | Self::AlreadyAnswered
            | Self::WindowFull { .. }
            | Self::TooManySessions { .. }
            | Self::Malformed => false,
        }
    }
}

impl fmt::Display for Rejected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSession => write!(f, "the session is unknown, closed or expired"),
            Self::AlreadyAnswered => write!(f, "this command was answered before"),
            Self::WindowFull { max_unanswered } => {
                write!(f, "{max_unanswered} commands or more of the session are in flight")
            }
            Self::TooManySessions { max_sessions } => {
                write!(f, "{max_sessions} sessions are open, which is the limit")
            }
            Self::KeySize { max_bytes } => write!(f, "a key has 1 to {max_bytes} bytes"),
            Self::ValueSize { max_bytes } => write!(f, "a value has at most {max_bytes} bytes"),
            Self::TxnSize { max_actions } => write!(
                f,
                "a transaction has at most {max_actions} comparisons, and actions in a branch"
            ),
            Self::SetTwice => {
                write!(f, "a transaction sets each key at most once, and deletes none that it sets")
            }
            Self::ChangeSize { max_bytes } => write!(
                f,
                "one write changes at most {max_bytes} bytes of keys and values, new and old; \
                 do it in pieces"
            ),
            Self::AnswerSize { max_bytes } => write!(
                f,
                "one write answers at most {max_bytes} bytes; request fewer previous values"
            ),
            Self::Malformed => write!(f, "not a command that this version knows"),
        }
    }
}
