//! The things outside a replica that a takeover needs. The driver checks them, and every status
//! carries the result.

use core::fmt;

use serde::{Deserialize, Serialize};

/// The faults that would keep a replica from taking over.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Health {
    /// The reason why the replica cannot serve the guest's own address.
    pub interface: Option<InterfaceFault>,
    /// The reason why the replica cannot claim an epoch.
    pub arbiter: Option<ArbiterFault>,
    /// Whether the arbiter would lose its majority with this replica's host. The replica itself can
    /// take over, but its peer could not.
    pub hosts_arbiter: bool,
}

impl Health {
    /// Whether the replica has no fault.
    pub fn is_good(self) -> bool {
        self.interface.is_none() && self.arbiter.is_none()
    }
}

/// A fault of the interface for the guest's own address. It displays as the predicate of a sentence
/// about a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum InterfaceFault {
    /// No Ethernet interface has the name.
    Missing,
    /// The interface is switched off, or has no carrier.
    Down,
    /// The MTU has shrunk since the replica started, so full segments would be dropped.
    SmallerMtu,
    /// The replica's socket cannot be bound to the interface.
    Unusable,
}

impl fmt::Display for InterfaceFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "has no interface for the address",
            Self::Down => "has no link on its interface",
            Self::SmallerMtu => "has an interface whose MTU has shrunk",
            Self::Unusable => "cannot listen on its interface",
        })
    }
}

/// A fault of the arbiter. It displays as the predicate of a sentence about a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ArbiterFault {
    /// The arbiter does not answer.
    Unreachable,
    /// The arbiter lacks the guest's marker: it was emptied, or is not the one that the others use.
    Unmarked,
    /// The arbiter rejects the replica's credentials, or a write.
    Refused,
    /// The arbiter has returned to an earlier state, so it may have forgotten a winner.
    Restored,
    /// The replica has not finished its first rehearsal of a claim.
    Untried,
}

impl fmt::Display for ArbiterFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unreachable => "cannot reach the arbiter",
            Self::Unmarked => "finds no marker in the arbiter",
            Self::Refused => "is refused by the arbiter",
            Self::Restored => "finds an older copy of the arbiter",
            Self::Untried => "has not tried the arbiter yet",
        })
    }
}
