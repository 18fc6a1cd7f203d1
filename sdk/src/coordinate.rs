//! Coordination among the processes of your own program. None of it needs a cluster of synod.
//!
//! A `KeyFile` authenticates and encrypts the traffic. Without one, a process serves only its own user, root and
//! the users in `SYNOD_LOCAL_USERS`, and an address beyond loopback needs `SYNOD_INSECURE=true`.

#[cfg(feature = "elect")]
pub mod elect;
#[cfg(feature = "gossip")]
pub mod gossip;
#[cfg(feature = "multicast")]
pub mod multicast;
