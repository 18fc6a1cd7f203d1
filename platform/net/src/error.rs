//! The error of a request to a server.

use std::{fmt, io};

/// The effect of a failed request. Only [`Unknown`](Self::Unknown) may have changed state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The request was not sent, for example because the connection failed.
    NotSent,
    /// The server cannot serve the request now. Another server or a later attempt may.
    Unavailable,
    /// Client or server did not accept the other's certificate or TLS mode. A retry will not help.
    Denied,
    /// The request is invalid or not permitted. A retry will not help.
    Refused,
    /// The request may have been received, and may still take effect.
    Unknown,
}

/// A failed request. Displays as `ADDRESS: REASON`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Error {
    /// Whether the request may have taken effect, and whether a retry can help.
    pub outcome: Outcome,
    /// The server, as `host:port`. Empty if there was no server to try.
    pub address: String,
    /// The human-readable cause. The caller adds what the outcome means for its user.
    pub reason: String,
    /// The address that the server recommends instead. [`Failover`](crate::Failover) tries it next.
    pub redirect: Option<String>,
    /// The server that may have crashed on the request.
    pub(crate) lost_server: Option<Box<str>>,
}

impl Error {
    /// Creates an error without a redirect.
    pub fn new(outcome: Outcome, address: &str, reason: impl fmt::Display) -> Self {
        Self {
            outcome,
            address: address.into(),
            reason: reason.to_string(),
            redirect: None,
            lost_server: (outcome == Outcome::Unknown).then(|| address.into()),
        }
    }

    /// Marks an unknown outcome, such as a timeout, as no sign of a crashed server.
    pub fn without_crash(self) -> Self {
        Self { lost_server: None, ..self }
    }

    /// Creates the error of a server that passes the request on to `target`, if it knows one.
    pub fn not_leader(address: &str, target: Option<String>) -> Self {
        let error = Self::new(Outcome::Unavailable, address, "the node is not the leader");
        Self { redirect: target, ..error }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address.as_str() {
            "" => f.write_str(&self.reason),
            address => write!(f, "{address}: {}", self.reason),
        }
    }
}

impl std::error::Error for Error {}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error.outcome {
            Outcome::Denied => Self::new(io::ErrorKind::PermissionDenied, error),
            Outcome::NotSent | Outcome::Unavailable | Outcome::Refused | Outcome::Unknown => {
                Self::other(error)
            }
        }
    }
}
