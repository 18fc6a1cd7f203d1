//! Deprecated: this package is now a part of `synod-lab-protocols`.

#![no_std]

use synod_lab::Spec;

/// The three replicated logs.
pub const SYSTEMS: &[Spec] = &[RAFT, PAXOS, ZAB];
/// Raft.
pub const RAFT: Spec = synod_lab_protocols::SYSTEMS[0];
/// Multi-Paxos.
pub const PAXOS: Spec = synod_lab_protocols::SYSTEMS[1];
/// ZAB.
pub const ZAB: Spec = synod_lab_protocols::SYSTEMS[2];
