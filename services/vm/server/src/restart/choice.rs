//! Chooses the stored log from which a guest starts again.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;
use synod_vm_core::{Entry, Inbound};

use super::ANY_RESTART;
use crate::Result;
use crate::log::{Reader, Role};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) path: PathBuf,
    /// `None` for a backup that never caught up.
    role: Option<Role>,
    /// The number after the last usable entry.
    pub(crate) end: u64,
    /// The reason why the log ends before its guest did.
    flaw: Option<String>,
    /// Set by the relay that chooses this log, if the guest continues from before its failure.
    pub(crate) must_rewind: bool,
}

impl Summary {
    /// Reads a whole log. `None` if it belongs to another machine.
    pub(crate) fn read(path: &Path, machine: u64) -> Result<Option<Self>> {
        let (mut reader, header) = Reader::open(path)?;
        if header.machine != machine {
            return Ok(None);
        }
        let mut end = header.first;
        let flaw = loop {
            let entries = match reader.batch() {
                Ok(Some(entries)) => entries,
                Ok(None) => {
                    break reader.stop.map(|why| format!("{} stops early: {why}", path.display()));
                }
                Err(error) => break Some(error.to_string()),
            };
            // A guest makes no call after it was switched off, so it can continue from just before.
            let stop =
                entries.iter().position(|entry: &Entry| entry.inputs.contains(&Inbound::Stop));
            end += stop.unwrap_or(entries.len()) as u64;
            if stop.is_some() {
                break None;
            }
        };
        Ok(Some(Self { path: path.to_owned(), role: reader.role, end, flaw, must_rewind: false }))
    }

    pub(crate) fn epoch(&self) -> Option<u64> {
        self.role.map(|role| role.epoch)
    }

    /// Orders logs by how advanced they are. The epoch comes first, because a deposed primary may
    /// have logged entries that never took effect.
    pub(crate) fn rank(&self) -> (Option<u64>, u64) {
        (self.epoch(), self.end)
    }
}

/// The record of a guest's progress outside its logs.
pub(crate) struct Evidence {
    /// The winners of the arbiter's epochs, from epoch 1 on.
    pub(crate) winners: Vec<NodeId>,
    /// The number of log entries on which the files in the host's folders depend.
    pub(crate) written_entries: u64,
}

impl Evidence {
    /// The arbiter's last epoch.
    pub(crate) fn epoch(&self) -> u64 {
        self.winners.len() as u64
    }

    fn winner(&self, epoch: u64) -> Option<NodeId> {
        self.winners.get(epoch.checked_sub(1)? as usize).copied()
    }

    /// Whether the log is of a restart that has lost its epoch to another replica. A restart stores
    /// its role before it claims, so such a log looks like the winner's, but never took effect.
    pub(crate) fn is_void(&self, log: &Summary) -> bool {
        let Some(role) = log.role.filter(|role| role.is_primary) else { return false };
        self.winner(role.epoch)
            .is_some_and(|winner| winner != ANY_RESTART && winner.0 != role.replica)
    }

    /// The reason why these logs may lack something that clients have seen, if there is one.
    pub(crate) fn objection(&self, logs: &[&Summary]) -> Option<String> {
        let last = self.epoch();
        let is_winner_before_claim =
            |role: Role| role.epoch + 1 == last && self.winner(last) == Some(NodeId(role.replica));
        // A winner that has not stored its new role has released no output of its own.
        let has_gone_live = !logs.iter().any(|log| log.role.is_some_and(is_winner_before_claim));
        let epoch = if has_gone_live { last } else { last - 1 };
        let is_last_primary = |role: Role| role.is_primary && role.epoch >= epoch;
        let primary = logs.iter().filter(|log| log.role.is_some_and(is_last_primary));
        let Some(primary) = primary.max_by_key(|log| log.rank()) else {
            return Some("the log of its last primary is missing".into());
        };
        let best = logs.iter().max_by_key(|log| log.rank())?;
        // The last of these entries only begins the transfer, and may not be synced.
        let is_behind = best.end + 1 < self.written_entries;
        let behind =
            || format!("its folders have files from after the end of {}", best.path.display());
        primary.flaw.clone().or_else(|| is_behind.then(behind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(replica: u64, epoch: u64, is_primary: bool, end: u64) -> Summary {
        Summary {
            path: "log".into(),
            role: Some(Role { replica, epoch, is_primary }),
            end,
            flaw: None,
            must_rewind: false,
        }
    }

    #[test]
    fn the_log_of_a_restart_that_lost_its_epoch_is_void() {
        let evidence = Evidence { winners: vec![ANY_RESTART, NodeId(7)], written_entries: 0 };
        assert!(evidence.is_void(&log(8, 2, true, 900)));
        // The winner, its backup, a restart of an earlier release, and one that has not claimed yet.
        for valid in
            [log(7, 2, true, 9), log(8, 2, false, 9), log(1, 1, true, 9), log(8, 3, true, 9)]
        {
            assert!(!evidence.is_void(&valid), "{valid:?}");
        }
    }

    #[test]
    fn only_the_complete_log_of_the_last_primary_proves_that_nothing_is_lost() {
        let evidence = Evidence { winners: vec![NodeId(2)], written_entries: 50 };
        let objection = |logs: &[&Summary]| evidence.objection(logs).unwrap_or_default();
        let (deposed, primary) = (log(1, 0, true, 900), log(2, 1, true, 70));
        assert!(primary.rank() > deposed.rank());
        assert_eq!(objection(&[&deposed, &primary]), "");
        assert!(objection(&[&deposed, &log(3, 1, false, 70)]).contains("is missing"));
        assert!(objection(&[&log(2, 1, true, 40)]).contains("folders have files from after"));
        let damaged = Summary { flaw: Some("damaged".into()), ..primary };
        assert_eq!(objection(&[&damaged, &log(3, 1, false, 80)]), "damaged");

        let winner_before_going_live = log(2, 0, false, 60);
        assert_eq!(objection(&[&deposed, &winner_before_going_live]), "");
        assert!(objection(&[&winner_before_going_live]).contains("is missing"));
    }
}
