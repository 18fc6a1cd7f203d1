//! The findings of `synod doctor` about updates that did not succeed.

use alloc::format;
use alloc::vec::Vec;

use synod_lifecycle::Problem;

use crate::{App, Cluster, Rollout, RolloutState};

/// Time for which a rollback is reported, from its start.
const ROLLBACK_REPORTED_MS: u64 = 3_600_000;

impl Cluster {
    pub(crate) fn update_problems(&self) -> [Problem; 2] {
        let (mut stuck, mut rolled_back) = (Vec::new(), Vec::new());
        for app in self.registry.apps.values().filter(|app| !app.is_over()) {
            let Some(rollout) = self.rollout(app) else { continue };
            let Some(reason) = &rollout.reason else { continue };
            let name = format!("{} (version {}: {reason})", app.spec.name, rollout.version);
            if self.is_stuck(app, &rollout) {
                stuck.push(name);
            } else if self.now_ms < rollout.since_ms + ROLLBACK_REPORTED_MS {
                rolled_back.push(name);
            }
        }
        [
            (
                "updates_stuck",
                "updates have failed, and their apps have not returned to a good version",
                "`synod tasks explain APP` says why; correct the definition and apply it, or add agents. \
                 `synod tasks rollback APP` starts the old version, on its volume as that is now",
                stuck,
            ),
            (
                "updates_rolled_back",
                "updates were rolled back within the last hour",
                "see `synod tasks ps APP --all` and `synod tasks logs TASK`, then apply a corrected definition",
                rolled_back,
            ),
        ]
        .map(|(kind, what, advice, names)| {
            Problem::warning(kind, what, advice).affecting(names.len() as u64, names)
        })
    }

    /// Whether a failed update was not rolled back, or its rollback is overdue. A large
    /// rollback gets the deadline once more for each instance that has returned.
    fn is_stuck(&self, app: &App, rollout: &Rollout) -> bool {
        let rounds = u64::from(rollout.updated / app.settings().parallel) + 1;
        let due_ms = rollout.since_ms + rounds * app.settings().deadline_ms;
        rollout.state == RolloutState::Failed
            || rollout.state == RolloutState::RollingBack && self.now_ms > due_ms
    }
}
