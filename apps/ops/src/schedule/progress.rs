//! The state of a node's scheduled backups, for `/metrics`, `status` and `doctor`.

use std::time::Duration;

use synod_io::duration;
use synod_lifecycle::{Health, Problem};

use crate::folder::Contents;

pub(super) struct Progress {
    node: u64,
    every: Duration,
    started_ms: u64,
    /// This founding's backups, when the folder was last read.
    contents: Contents,
    /// The reason why the last attempt has failed.
    pub(super) failure: Option<String>,
}

impl Progress {
    pub(super) fn new(node: u64, every: Duration, now_ms: u64) -> Self {
        Self { node, every, started_ms: now_ms, contents: Contents::default(), failure: None }
    }

    /// Records the folder's contents, and returns whether a backup is due.
    pub(super) fn update(&mut self, contents: Contents, now_ms: u64) -> bool {
        let every_ms = self.every.as_millis() as u64;
        self.contents = contents;

        // A backup from a clock that was far ahead must not stop the schedule.
        let backups = &mut self.contents.backups;
        backups.retain(|backup| backup.summary.taken_ms <= now_ms + every_ms);
        backups.first().is_none_or(|newest| newest.summary.taken_ms + every_ms <= now_ms)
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
