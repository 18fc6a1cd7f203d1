//! Errors of calls. Each error states whether anything changed.

use std::fmt;

use synod_api::message::Rejected;
use synod_api::mvcc;
use synod_consensus::Refusal;

use crate::connection::OpenError;

/// A write that was not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The write did not take effect and never will.
    #[error("not done: {0}; nothing was changed")]
    NotDone(Reason),
    /// The write may have taken effect, or still may, at most once. Read before writing again.
    #[error("unknown: {0}; the write may or may not have taken effect, read to find out")]
    Unknown(Reason),
}

/// A read that was not answered. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not read: {0}")]
pub struct ReadError(pub Reason);

/// A request of the [`mvcc`] model that failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The store refused the request. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Store(mvcc::Error),
    /// The server runs a release that does not know the request. Nothing was changed. All supported
    /// releases know every current request.
    #[error("the server is too old for this request; nothing was changed")]
    OldServer,
    /// The request did not take effect and never will.
    #[error("not done: {0}; nothing was changed")]
    NotDone(Reason),
    /// The write may have taken effect, or still may, at most once. Read before writing again.
    #[error("unknown: {0}; the write may or may not have taken effect, read to find out")]
    Unknown(Reason),
}

/// The reason why a call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The call timed out.
    Deadline(Trouble),
    /// The cluster refused the call and would refuse it again. A disk-full refusal lasts until
    /// space is freed.
    Refused(Refusal),
    /// The store rejected the command and would reject a retry.
    Rejected(Rejected),
    /// The store had ended the session before a copy of the command was answered.
    SessionLost,
    /// The server found the request malformed: client and server do not fit.
    BadRequest(String),
    /// The client was closed.
    Closed,
    /// Two servers closed the connection while they had the request. The request may have crashed
    /// them, so the client does not send it to a third.
    NotRepeated,
    /// The server denied the request, and would deny a retry. The text names the missing permission.
    Denied(String),
}

/// The cause of a timeout, as far as the client knows.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum Trouble {
    /// The cluster did not answer in time.
    #[default]
    Silence,
    /// No server was reachable, or the leader was not. Contains the error of the last server tried.
    Unreachable(String),
    /// Servers were reached, and none knew a leader: most likely no majority is up.
    NoLeader,
    /// Too many requests were in flight.
    Busy,
    /// As many sessions are open as the store allows.
    TooManySessions {
        /// The limit on open sessions.
        max_sessions: u64,
    },
}

/// No server could be reached. Nothing was changed.
#[derive(Debug)]
pub struct ConnectError {
    /// The address and error of each server.
    pub attempts: Vec<(String, OpenError)>,
}

impl WriteError {
    /// The reason for the failure.
    #[must_use]
    pub fn reason(&self) -> &Reason {
        match self {
            Self::NotDone(reason) | Self::Unknown(reason) => reason,
        }
    }
}

impl RequestError {
    /// Whether the user lacks a permission, was removed, or has a credential that is no longer valid.
    #[must_use]
    pub fn is_denial(&self) -> bool {
        matches!(self, Self::NotDone(Reason::Denied(_)))
    }
}

impl Reason {
    /// Whether the server denied the request.
    #[must_use]
    pub fn is_denial(&self) -> bool {
        matches!(self, Self::Denied(_))
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deadline(trouble) => write!(f, "the deadline passed: {trouble}"),
            Self::Refused(refusal) => write!(f, "the cluster refused: {refusal}"),
            Self::Rejected(rejected) => rejected.fmt(f),
            Self::SessionLost => write!(f, "the session ended before an answer came"),
            Self::BadRequest(what) | Self::Denied(what) => {
                write!(f, "the server refuses this: {what}")
            }
            Self::Closed => write!(f, "the client was closed"),
            Self::NotRepeated => write!(
                f,
                "two servers closed the connection while they had this request, so it is not \
                 repeated"
            ),
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silence => write!(f, "the cluster did not answer in time"),
            Self::Unreachable(last) => {
                write!(f, "no server that serves this could be reached ({last})")
            }
            Self::NoLeader => write!(f, "no server knows a leader; is a majority up?"),
            Self::Busy => write!(f, "too many requests are in flight"),
            Self::TooManySessions { max_sessions } => {
                write!(f, "{max_sessions} sessions are open, which is the limit")
            }
        }
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no server could be reached")?;
        let mut separator = ": ";
        for (address, error) in &self.attempts {
            write!(f, "{separator}{address}: {error}")?;
            separator = "; ";
        }
        Ok(())
    }
}

impl std::error::Error for ConnectError {}

/// Whether the cluster would refuse the same request again, wherever it is sent.
pub(crate) fn is_final(refusal: Refusal) -> bool {
    match refusal {
        Refusal::TooLarge { .. } | Refusal::BadChange(_) | Refusal::NoSuccessor => true,
        Refusal::NotLeader { .. }
        | Refusal::DiskFull { .. }
        | Refusal::Busy
        | Refusal::Cancelled
        | Refusal::ChangePending
        | Refusal::TooFewVoters
        | Refusal::NotCaughtUp { .. } => false,
    }
}
