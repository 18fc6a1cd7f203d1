//! The replica's side: which primary it accepts, and how far its data reaches.

use synod_engine::Without;

use super::backlog::Backlog;
use super::{Ack, Batch, History, Position, Primary, Rules, Settings, Start};

/// The replication state of a copy that is not the primary.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Replica {
    rules: Without,
    /// The end of the last batch, also during a full copy.
    applied: Option<Position>,
    /// The position that is reported to the election.
    reported: Option<Position>,
    is_complete: bool,
    map_version: u64,
    /// The backlog of a demoted primary, which its replicas need if it is elected again.
    backlog: Option<Backlog>,
}

/// The reason why a replica rejects a message. Its state has not changed; close the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Refused {
    /// The sender's epoch is not the current one.
    #[error("the primary's epoch is not the current one")]
    OtherEpoch,
    /// The sender has the current epoch, but has restarted and lost that epoch's data.
    #[error("the primary has restarted without its data")]
    Restarted,
    /// The message does not continue at the replica's position.
    #[error("the stream does not continue at the replica's offset")]
    Gap,
}

impl Replica {
    /// A copy without data, with rules disabled, for simulations and tests.
    pub fn with_rules(rules: Without) -> Self {
        Self { rules, ..Self::default() }
    }

    /// A complete copy that was kept over a restart.
    pub fn restored(position: Position, map_version: u64) -> Self {
        let position = Some(position);
        Self {
            applied: position,
            reported: position,
            is_complete: true,
            map_version,
            ..Self::default()
        }
    }

    pub(super) fn demoted(
        rules: Without,
        end: Position,
        backlog: Backlog,
        map_version: u64,
    ) -> Self {
        let (end, backlog) = (Some(end), Some(backlog));
        Self { rules, applied: end, reported: end, is_complete: true, map_version, backlog }
    }

    /// The position of the data. `None` before the first full copy has ended, and during any other.
    pub fn position(&self) -> Option<Position> {
        self.reported
    }

    /// Accepts a link from the host that is primary in `known_epoch`. If `start.is_full`, the caller
    /// must then drop all data.
    /// Fails with [`Refused`]; the caller keeps its data.
    pub fn start(&mut self, known_epoch: u64, start: &Start) -> Result<(), Refused> {
        let offered = start.position.history;
        if self.rules.replica_checks_its_primary() {
            let own = self.applied.map_or(offered, |position| position.history);
            if offered.epoch != known_epoch || offered.epoch < own.epoch {
                return Err(Refused::OtherEpoch);
            } else if offered.epoch == own.epoch && offered != own {
                return Err(Refused::Restarted);
            }
        }
        let continues = self.applied.is_some_and(|own| own.offset == start.position.offset);
        if start.is_full {
            self.is_complete = false;
            if self.rules.progress_falls_when_emptied() {
                self.reported = None;
            }
        } else if !(continues && self.is_complete) {
            return Err(Refused::Gap);
        }
        self.advance(start.position);
        Ok(())
    }

    /// Accepts a batch. The caller must then apply its effects, before it does anything else.
    /// Fails with [`Refused::Gap`]; the caller applies nothing.
    pub fn batch(&mut self, batch: &Batch) -> Result<(), Refused> {
        let end = Position { history: batch.history, offset: batch.offset };
        let length = batch.effects.len() as u64;
        if self.applied.map(|own| Position { offset: own.offset + length, ..own }) != Some(end) {
            return Err(Refused::Gap);
        }
        self.map_version = self.map_version.max(batch.map_version);
        self.advance(end);
        Ok(())
    }

    /// Notes that the last chunk of a full copy has been loaded.
    pub fn finish_copy(&mut self) {
        self.is_complete = self.applied.is_some();
        self.reported = self.applied;
    }

    /// Notes that the data no longer matches any position, because effects could not be applied.
    pub fn invalidate(&mut self) {
        (self.is_complete, self.reported, self.backlog) = (false, None, None);
    }

    /// The report for the primary.
    pub fn ack(&self) -> Ack {
        Ack { applied: self.applied, is_complete: self.is_complete, map_version: self.map_version }
    }

    /// Makes this copy the primary. If it has no [position](Self::position), the caller must drop
    /// all data: an unfinished copy may hold values that never existed.
    pub fn promote(self, history: History, settings: Settings, now_ms: u64) -> Primary {
        let mut primary =
            Primary::new(self.rules, history, self.reported, self.backlog, settings, now_ms);
        primary.observe_map(self.map_version);
        primary
    }

    fn advance(&mut self, position: Position) {
        (self.applied, self.backlog) = (Some(position), None);
        if self.is_complete {
            self.reported = self.applied;
        }
    }
}
