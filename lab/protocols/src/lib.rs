//! The protocols as systems of the lab: the replicated logs, Basic Paxos, elections, gossip and
//! multicast.
//!
//! Each system runs the engine from `protocols/`, and adds what its picture needs: a view of each
//! node, totals over all nodes, and the user's actions. The guided scenarios are in `scenarios/`,
//! and the pictures in `lab/server/web/pictures`. The exception is `gfs`, a model of its paper.

mod basic_paxos;
mod elections;
mod epidemics;
mod gfs;
mod logs;
mod multicast;
mod papers;
mod traffic;
mod words;

use synod_lab::Spec;

pub use logs::raft_text;
pub use papers::{RAFT_FIELDS, RAFT_MESSAGES};

/// The systems, in the order of the menu. As a constant, the table would compile them again in
/// every crate that names it.
pub static SYSTEMS: &[Spec] = &[
    logs::RAFT,
    logs::PAXOS,
    logs::ZAB,
    basic_paxos::SPEC,
    elections::bully::SPEC,
    elections::ring::SPEC,
    elections::maximum::SPEC,
    elections::zookeeper::SPEC,
    elections::redis::SPEC,
    elections::mongodb::SPEC,
    epidemics::anti_entropy::SPEC,
    epidemics::rumors::SPEC,
    epidemics::swim::SPEC,
    multicast::SPEC,
    gfs::SPEC,
];
