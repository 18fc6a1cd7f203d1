//! The requirements of the Raft paper, and of the contract between an engine and its driver. Each
//! test is named after its requirement.
//!
//! [`driver`](crate::driver) runs one node by hand and [`cluster`](crate::cluster) several. The
//! other modules are organised by concept and name their sections. "§" and "figure" refer to the
//! paper's extended version, "thesis" to Ongaro's.

mod arbiters;
mod catch_up;
mod chaos;
mod commitment;
mod contract;
mod downtime;
mod elections;
mod follower_reads;
mod forwarding;
mod hibernation;
mod hostile;
mod invariants;
mod leases;
mod loss;
mod membership;
mod old_log;
mod properties;
mod proposals;
mod reads;
mod recovery;
mod replication;
mod rules;
mod snapshots;
mod transfer;
