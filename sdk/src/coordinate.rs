//! Coordination among the processes of your own program. None of it needs a cluster of synod.
//!
//! These protocols have no authentication or encryption. Use them on a trusted network.

#[cfg(feature = "elect")]
pub mod elect;
#[cfg(feature = "gossip")]
pub mod gossip;
#[cfg(feature = "multicast")]
pub mod multicast;
