//! The machine's part in the change to a later `state_version`. [`upgrade`](super::upgrade) has the leader's.
//!
//! A program has no `apply` for a state of an earlier version, so its node is on standby: it stores the
//! log and votes, but skips the commands. A node whose snapshot has all of them migrates that state,
//! and writes the result into the log. Every replica takes that state at the same entry.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::{Index, StateMachine};

use super::encoding::Mismatch;
use super::machine::{Machine, Program};
use super::messages::{Encoded, newer};
use super::sessions::Applied;
use super::snapshot;

/// The group's state has an earlier version than the program.
#[derive(Clone)]
pub(super) struct Standby {
    /// The earlier state, until a command is skipped.
    pub(super) saved: Option<Encoded>,
}

/// A node's ability to apply commands, as other nodes see it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Stage {
    Serving,
    /// On standby, with a state that has all commands so far.
    Complete,
    /// On standby after a skipped command, or without any of the group's data.
    Incomplete,
}

/// An entry of an upgrade. `begin` is the index of its first one.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Step {
    /// Marks the state that is migrated. Any later entry of a client cancels the upgrade.
    Begin,
    /// The next bytes of the migrated snapshot.
    Part { begin: Index, bytes: Bytes },
    /// Replaces the state with that snapshot.
    End { begin: Index },
}

/// An upgrade that has begun.
#[derive(Clone)]
pub(super) struct Incoming {
    pub(super) begin: Index,
    parts: Vec<Bytes>,
}

impl Program {
    /// Whether a state of this version puts the node on standby.
    pub(super) fn stands_by_for(&self, version: u32) -> Result<bool, Mismatch> {
        let own = self.own.state_version();
        if version > own {
            return Err(newer(version, own));
        }

        // Release 0.1.5 marked no upgrade in the log, so its commands of both versions cannot be distinguished.
        Ok(version < own && own != self.unmarked_version)
    }
}

impl Machine {
    pub(super) fn stage(&self) -> Stage {
        match &self.standby {
            None => Stage::Serving,
            Some(Standby { saved: Some(_) }) => Stage::Complete,
            Some(Standby { saved: None }) => Stage::Incomplete,
        }
    }

    /// Notes that the log starts from the `Default` of this version, which only that program knows.
    pub(super) fn start_from(&mut self, version: u32) -> Result<(), Mismatch> {
        if self.standby.is_none() && self.program.stands_by_for(version)? {
            self.standby = Some(Standby { saved: None });
        }
        Ok(())
    }

    /// Notes a command in the log. Returns whether this program must skip it.
    pub(super) fn skips_command(&mut self) -> Result<bool, Mismatch> {
        // Only releases that had no versions wrote commands before the first table.
        if self.programs.is_none() {
            self.start_from(0)?;
        }
        self.incoming = None;

        let Some(standby) = &mut self.standby else { return Ok(false) };
        standby.saved = None;
        self.installed();
        Ok(true)
    }

    /// Answers with the index of the upgrade, unless that was cancelled.
    pub(super) fn upgrade(&mut self, index: Index, step: Step) -> Result<Applied, Mismatch> {
        match step {
            // An earlier program collects the parts too. It can go on serving if the upgrade is cancelled.
            Step::Begin => {
                self.incoming = Some(Incoming { begin: index, parts: Vec::new() });
                return Ok(Applied::Opened(index));
            }
            Step::Part { begin, bytes } => {
                if let Some(incoming) = self.incoming.as_mut().filter(|own| own.begin == begin) {
                    incoming.parts.push(bytes);
                    return Ok(Applied::Opened(begin));
                }
            }
            Step::End { begin } => {
                if let Some(incoming) = self.incoming.take_if(|own| own.begin == begin) {
                    let mut parts = incoming.parts.into_iter();
                    *self = snapshot::restore(self, &mut parts).map_err(Mismatch::new)?;
                    self.installed();

                    // The log has grown during the standby, and now holds a copy of the state.
                    self.program.needs_snapshot.store(true, Relaxed);
                    return Ok(Applied::Opened(begin));
                }
            }
        }
        Ok(Applied::Forgotten)
    }
}
