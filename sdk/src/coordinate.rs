//! Coordination among the processes of your own program. None of it needs a cluster of synod.
//!
//! Without a `KeyFile`, these protocols have no authentication or encryption, and need a trusted network.

#[cfg(feature = "elect")]
pub mod elect;
#[cfg(feature = "gossip")]
pub mod gossip;
#[cfg(feature = "multicast")]
pub mod multicast;
