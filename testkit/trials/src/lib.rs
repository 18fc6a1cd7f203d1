//! Seeded simulations of each protocol alone, without a service on top.
//!
//! A [`Trial`] derives a cluster's size, variant and settings from a seed, and uses the cluster
//! under faults. After the faults end, it checks the protocol's guarantees. The protocols' tests
//! and the example `trial` make the same runs. The replicated logs are tested with a store on top,
//! in `apps/synod`.
//!
//! Each protocol is a module with its fault mixes and a generic `run`. To add one, write such a
//! module and list it in [`Trial::all`].
//!
//! [`models`] has small clusters for the explorer. [`elections`] and [`epidemics`] measure the
//! figures of the papers. All use the rule type `Without`, so that each engine is compiled once.

// The lab has compiled the same engines. Below opt-level 2, the compiler reuses the generic code of
// a dependency instead of compiling it again.
use synod_lab_protocols as _;

pub mod anti_entropy;
pub mod basic_paxos;
pub mod bully;
pub mod elections;
pub mod epidemics;
pub mod failover;
pub mod fle;
pub mod gossip;
pub mod maximum;
pub mod models;
pub mod multicast;
mod one_leader;
pub mod ring;
mod slow_link;
pub mod swim;
mod trial;

pub use trial::Trial;
