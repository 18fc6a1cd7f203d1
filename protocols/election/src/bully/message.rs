//! The messages between nodes.
//!
//! All are datagrams: a heartbeat or another election makes up for a lost one. Each carries an
//! epoch, which the receiver's next epoch must exceed. No message is sent *now*, because an epoch
//! is a promise.

use core::fmt;

use serde::{Deserialize, Serialize};
use synod_consensus::Epoch;
use synod_engine::Class;

/// The messages of the algorithm, and the leader's heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Asks whether a higher node is alive. A node without a leader sends it to all higher nodes.
    /// It is also the answer to an announcement with an outdated epoch, so that the leader picks a
    /// new one.
    Election {
        /// The highest epoch that the sender knows of.
        known: Epoch,
    },
    /// A higher node's answer to `Election`: it is alive and takes over the election.
    Ok {
        /// The highest epoch that the sender knows of.
        known: Epoch,
    },
    /// Announces a leader. A new leader sends it to all lower nodes, and a sitting leader to any
    /// node that has missed it.
    Coordinator { epoch: Epoch },
    /// Sent periodically by the leader to all others. Also informs nodes that missed the
    /// announcement.
    Heartbeat { epoch: Epoch },
}

impl Message {
    pub const fn epoch(self) -> Epoch {
        match self {
            Self::Election { known } | Self::Ok { known } => known,
            Self::Coordinator { epoch } | Self::Heartbeat { epoch } => epoch,
        }
    }
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        Class::Datagram
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Election { known } => write!(f, "ELECTION (after epoch {known})"),
            Self::Ok { known } => write!(f, "OK (after epoch {known})"),
            Self::Coordinator { epoch } => write!(f, "COORDINATOR in epoch {epoch}"),
            Self::Heartbeat { epoch } => write!(f, "heartbeat of epoch {epoch}"),
        }
    }
}
