//! Seeded simulations of each protocol alone, without a service on top.
//!
//! A [`Trial`] derives a cluster's size, variant and settings from a seed, and uses the cluster
//! under faults. After the faults end, it checks the protocol's guarantees. The protocols' tests
//! and the example `trial` make the same runs. The replicated logs are tested with a store on top,
//! in `apps/synod`.
//!
//! Each protocol is a module with its fault mixes and a generic `run`. To add one, write such a
//! module and list it in [`Trial::all`].

pub mod anti_entropy;
pub mod basic_paxos;
pub mod bully;
mod elections;
pub mod failover;
pub mod fle;
pub mod gossip;
pub mod maximum;
pub mod multicast;
pub mod ring;
pub mod swim;
mod trial;

pub use trial::{TRIALS, Trial};
