//! Judges updates and rollbacks: whether they are complete, have failed or are stalled.
//!
//! # Invariants
//!
//! 1. An update is stalled only a full deadline after its last progress, its start, and the start
//!    of this master.
//! 2. Only apps in the registry have a time of progress.

use alloc::format;
use alloc::string::String;

use synod_engine::SmallMap;

use crate::app::{OVERDUE, Phase};
use crate::deployment::Deployment;
use crate::{App, AppName, Cluster, Registry, RolloutState, State, TaskId};

/// Number of consecutive early failures of one instance that fail an update.
const MAX_FAILURES: u32 = 3;
/// Number of consecutive failures that fail an update if the last one is a missed deadline.
const MAX_OVERDUE: u32 = 2;

/// The reason for giving up an update, and the task that shows it.
pub(super) struct Failure {
    pub(super) reason: String,
    pub(super) task: Option<TaskId>,
}

pub(super) enum Outcome {
    /// The deployment to record.
    Complete(Deployment),
    Failed(Failure),
}

#[derive(Default)]
pub(super) struct Rollouts {
    /// The time of the last progress of each app's update.
    progress_ms: SmallMap<AppName, u64>,
}

impl Rollouts {
    /// Restarts the time within which an update must make progress.
    pub(super) fn note_progress(&mut self, name: &AppName, now_ms: u64) {
        self.progress_ms.insert(name.clone(), now_ms);
    }

    pub(super) fn forget(&mut self, name: &AppName) {
        self.progress_ms.remove(name);
    }

    /// Penalizes the machine and ports of an instance's last task, if that task failed early.
    /// Returns whether it did.
    pub(super) fn penalize(
        &mut self,
        cluster: &mut Cluster,
        name: &AppName,
        instance: u32,
    ) -> bool {
        let app = &cluster.registry.apps[name];
        let slot = &app.slots[&instance];
        let Some(end) = &slot.end else { return false };
        let is_failure =
            end.is_crash() || end.state == State::Finished && app.due_ms(instance).is_some();
        let is_early = app.failures_after(slot, end) > 0;
        let Some(admission) = cluster.registry.agents.get(&slot.agent) else { return false };
        if !(is_failure && is_early && slot.version == app.version()) {
            return false;
        }
        if cluster.penalties.add(app, &admission.info.hostname, slot, end.at_ms) {
            // The next attempt goes to another machine, and gets the full deadline there.
            self.note_progress(name, cluster.now_ms);
        }
        true
    }

    /// Finds an update or rollback that is complete, an update that is stalled, and a job that has
    /// failed.
    pub(super) fn review(&self, cluster: &Cluster, app: &App) -> Option<Outcome> {
        let deployment = app.deployment.as_deref()?;
        let is_judged = app.runs_once() && deployment.state != RolloutState::Failed;
        if is_judged && let Some(slot) = app.final_failure() {
            let why = slot.end.as_ref().and_then(|end| end.message.as_deref());
            let task = slot.task.key.1.clone();
            let reason = format!("{task} failed: {}", why.unwrap_or("no reason was given"));
            return Some(Outcome::Failed(Failure { reason, task: Some(task) }));
        }

        let (state, since_ms, setback) = match deployment.state {
            RolloutState::RollingBack => {
                (RolloutState::RolledBack, deployment.since_ms, deployment.setback.clone())
            }
            // Without instances, nothing shows that the version works.
            RolloutState::Updating | RolloutState::Failed if app.instances > 0 => {
                (RolloutState::Done, cluster.now_ms, None)
            }
            _ => return None,
        };
        if (0..app.instances).all(|instance| app.is_updated(instance)) {
            Some(Outcome::Complete(Deployment { state, since_ms, setback, ..deployment.clone() }))
        } else if self.is_stalled(cluster, app, deployment) {
            Some(Outcome::Failed(describe_stall(cluster, app)))
        } else {
            None
        }
    }

    /// Whether an update has made no progress within its deadline. It is not stalled while a task
    /// starts, which has its own deadline, or stops, which has its grace period, or while a job runs.
    fn is_stalled(&self, cluster: &Cluster, app: &App, deployment: &Deployment) -> bool {
        let progress_ms = self.progress_ms.get(&app.spec.name).copied().unwrap_or(0);
        let since_ms = progress_ms.max(deployment.since_ms).max(cluster.since_ms);
        let mut live = app.slots.range(..app.instances).filter(|(_, slot)| slot.end.is_none());
        deployment.state == RolloutState::Updating
            && cluster.now_ms >= since_ms + deployment.settings.deadline_ms
            && cluster.awaited == 0
            && !live.any(|(_, slot)| match slot.phase {
                Phase::Starting => slot.version == app.version(),
                Phase::Stopping => true,
                Phase::Ready | Phase::Unhealthy => app.is_job(),
            })
    }

    pub(super) fn assert_invariants(&self, registry: &Registry) {
        let is_known = self.progress_ms.keys().all(|name| registry.apps.contains_key(name));
        assert!(is_known, "a deleted app has no time of progress");
    }
}

/// Fails the update if an instance keeps failing, and one broken machine cannot be the cause.
pub(super) fn judge_failure(cluster: &Cluster, app: &App, instance: u32) -> Option<Failure> {
    let slot = &app.slots[&instance];
    // A finished update stays finished: a good version also crashes while its database is away.
    if !app.is_in(RolloutState::Updating) {
        return None;
    }
    let end = slot.end.as_ref()?;

    let (task, failures) = (slot.task.key.1.clone(), app.failures_after(slot, end));
    let why = end.message.as_deref().unwrap_or("no reason was given");
    let is_overdue = end.reason.as_deref() == Some(OVERDUE);
    let limit = if is_overdue { MAX_OVERDUE } else { MAX_FAILURES };
    if failures < limit || !cluster.fails_everywhere(app) {
        return None;
    }
    let reason = if is_overdue {
        format!("{task} missed its deadline: {why}")
    } else {
        format!("instance {instance} failed {failures} times in a row, last as {task}: {why}")
    };
    Some(Failure { reason, task: Some(task) })
}

fn describe_stall(cluster: &Cluster, app: &App) -> Failure {
    let start = format!("it made no progress for {}", duration(app.settings().deadline_ms));
    let slots = app.slots.range(..app.instances).map(|(_, slot)| slot);
    let failure = slots.filter(|slot| slot.version == app.version()).find_map(|slot| {
        let why = match &slot.end {
            Some(end) => end.message.as_deref().unwrap_or("it has ended"),
            None if slot.phase == Phase::Unhealthy => "its health check fails",
            None => return None,
        };
        Some((slot.task.key.1.clone(), why))
    });
    match failure {
        Some((task, why)) => {
            Failure { reason: format!("{start}; {task}: {why}"), task: Some(task) }
        }
        None => {
            let reason = format!("{start}: {}", cluster.describe_lack_of_room(app));
            Failure { reason, task: None }
        }
    }
}

pub(super) fn duration(ms: u64) -> String {
    if ms.is_multiple_of(1_000) { format!("{} s", ms / 1_000) } else { format!("{ms} ms") }
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;

    use super::*;
    use crate::samples::{app, slot};
    use crate::{Policy, Slot, UpdateSettings};

    #[test]
    fn progress_postpones_the_deadline_and_ready_instances_complete_the_update() {
        let settings = UpdateSettings::default();
        let mut app = App::new(app(1), 1);
        app.deployment = Some(Arc::new(Deployment {
            version: 1,
            applied: 1,
            highest: 1,
            settings,
            fallback: None,
            state: RolloutState::Updating,
            since_ms: 0,
            setback: None,
        }));
        let mut cluster = Cluster::new(Arc::default(), Policy::default(), 0);
        let mut rollouts = Rollouts::default();
        cluster.now_ms = settings.deadline_ms;
        assert!(matches!(rollouts.review(&cluster, &app), Some(Outcome::Failed(_))));

        rollouts.note_progress(&app.spec.name, 1);
        assert!(rollouts.review(&cluster, &app).is_none());
        app.slots.insert(0, Slot { phase: Phase::Ready, ..slot("a") });
        assert!(matches!(rollouts.review(&cluster, &app), Some(Outcome::Complete(_))));
    }
}
