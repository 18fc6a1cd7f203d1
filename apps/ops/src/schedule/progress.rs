//! The state of a node's scheduled backups, for `/metrics`, `status` and `doctor`.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_io::duration;
use synod_lifecycle::{Health, Problem};

use crate::folder::{Backup, Contents};

/// Time after a node's start in which NTP may not have set its clock yet.
const CLOCK_DOUBT: Duration = Duration::from_hours(1);

/// All times here are [steady](synod_io::clock::steady_ms), so that a step of the wall clock neither
/// delays a backup nor causes one, which would displace the oldest. Only the backups from before the
/// node's start follow the wall clock, until NTP has had time to set it.
pub(crate) struct Progress {
    node: u64,
    every: Duration,
    started_ms: u64,
    /// The time at which the folder was last read.
    read_ms: u64,
    /// This founding's backups at that time, each with its date converted to the steady clock.
    contents: Contents,
    /// The newest pack in the first reading that had a backup.
    first_seen_pack: Option<u64>,
    pub(super) failure: Option<String>,
}

impl Progress {
    pub(crate) fn new(node: u64, every: Duration, now_ms: u64) -> Self {
        Self {
            node,
            every,
            started_ms: now_ms,
            read_ms: now_ms,
            contents: Contents::default(),
            first_seen_pack: None,
            failure: None,
        }
    }

    /// Records the folder's contents, and returns whether a backup is due.
    pub(crate) fn update(&mut self, mut contents: Contents, now_ms: u64, wall_ms: u64) -> bool {
        let every_ms = self.every.as_millis() as u64;
        let known = &self.contents.backups;
        // A clock that was behind at the start has made the backups of that time seem younger.
        let is_settled =
            |old: &&Backup| old.rank().0 > self.first_seen_pack || !self.may_be_early(now_ms);
        let dates: BTreeMap<_, _> =
            known.iter().filter(is_settled).map(|old| (&old.path, old.summary.taken_ms)).collect();
        let newest_pack = known.first().map(|newest| newest.rank().0);
        for backup in &mut contents.backups {
            let age_ms = wall_ms.checked_sub(backup.summary.taken_ms);
            let is_added = newest_pack.is_some_and(|newest| backup.rank().0 > newest);
            let age_ms = match age_ms {
                // This backup has appeared since the last reading, even if its date is older.
                _ if is_added => age_ms.unwrap_or(0).min(now_ms - self.read_ms),
                Some(age_ms) => age_ms,
                // A date far in the future must not postpone the next backup at every start.
                None if backup.summary.taken_ms > wall_ms + every_ms => every_ms,
                None => 0,
            };
            let date_ms = dates.get(&backup.path).copied();
            backup.summary.taken_ms = date_ms.unwrap_or(now_ms.saturating_sub(age_ms));
        }
        (self.contents, self.read_ms) = (contents, now_ms);

        let newest = self.contents.backups.first();
        self.first_seen_pack = self.first_seen_pack.or(newest.and_then(|newest| newest.rank().0));
        newest.is_none_or(|newest| newest.summary.taken_ms + every_ms <= now_ms)
    }

    /// Whether a backup may be due only because the node has started with a wrong clock.
    pub(super) fn may_be_early(&self, now_ms: u64) -> bool {
        Duration::from_millis(now_ms - self.started_ms) < self.every.min(CLOCK_DOUBT)
    }

    pub(super) fn health(&self, now_ms: u64) -> Health {
        let Self { node, every, contents: Contents { backups, damage }, .. } = self;
        let complete = backups.iter().find(|backup| backup.summary.is_complete());
        let since_ms = match complete {
            Some(backup) => backup.summary.taken_ms,
            None => {
                backups.iter().map(|backup| backup.summary.taken_ms).fold(self.started_ms, u64::min)
            }
        };
        let age = Duration::from_millis(now_ms.saturating_sub(since_ms));

        let mut health = Health::default();
        let help =
            "Age of the newest complete backup; without one, the time since the schedule began.";
        health.gauge("age_seconds", help, age.as_secs());
        health.gauge("interval_seconds", "Interval between scheduled backups.", every.as_secs());

        // A backup is dated by its start, so the age exceeds one interval while the next one runs.
        if age > 2 * *every {
            let age = duration::format_approximate(age);
            health.problems.push(Problem::error(
                "backup_overdue",
                format!("the folder of node {node} has had no complete backup for {age}"),
                "see the node's log; if a backup takes longer than `every` in [backup], raise that",
            ));
        } else if complete.is_none() {
            health.problems.push(Problem::warning(
                "backup_none",
                format!("the folder of node {node} has no complete backup of this cluster yet"),
                "check again in a minute, or when the first backup has had time to end",
            ));
        }
        if let Some(why) = &self.failure {
            let what = format!("node {node}: {why}");
            health.problems.push(Problem::warning(
                "backup_failed",
                what,
                "remove the cause; the node tries again",
            ));
        }
        if let Some(newest) = backups.first().filter(|newest| !newest.summary.is_complete()) {
            health.problems.push(Problem::warning(
                "backup_incomplete",
                format!(
                    "the newest backup is incomplete; missing items: {}",
                    newest.summary.missing
                ),
                format!("`synod backup {} --verify` names them", newest.path.display()),
            ));
        }
        let advice = "move that file out of the folder";
        health
            .problems
            .extend(damage.iter().map(|what| Problem::warning("backup_damaged", what, advice)));
        health
    }
}
