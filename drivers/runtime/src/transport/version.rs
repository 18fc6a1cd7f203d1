//! The supported versions of the peer protocol.
//!
//! The dialler offers its newest version. The listener accepts it, or refuses and names its own
//! newest, which the dialler then offers if it can. Two nodes thus use their newest common version.
//! Adjacent releases can form one cluster, and an upgraded node uses the new version as soon as it
//! reconnects.
//!
//! A version's format is frozen once released (`tests/versions.rs`):
//!
//! | version | releases | feature level |
//! |---|---|---|
//! | 2 to 13 | up to 0.1.5; refused | 0 to 7 |
//! | 14 | 0.1.6 | 8 |
//! | 15 | after 0.1.6 | 9 |

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// A version of the protocol between nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PeerVersion(pub u16);

impl PeerVersion {
    pub const OLDEST: Self = Self(14);
    pub const NEWEST: Self = Self(15);

    pub(crate) const SPOKEN: RangeInclusive<Self> = Self::OLDEST..=Self::NEWEST;

    /// The number in the handshake of a blob transfer, whose format has never changed.
    pub(crate) const TRANSFER: Self = Self(2);
}

impl fmt::Display for PeerVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}
