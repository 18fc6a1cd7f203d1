//! Decides the next step of one instance, and changes nothing. An instance has its latest task, and
//! possibly a previous one that the latest replaces. Updates, rollbacks and drains all use these steps.

use alloc::collections::VecDeque;

use synod_engine::Without;

use crate::app::Phase;
use crate::master::liveness::Liveness;
use crate::{App, Cluster, Obstacle, Restart, Rules, Slot, State};

pub(super) enum Step {
    /// The latest task has been healthy for long enough. The previous one stops.
    Promote,
    /// The replacement is abandoned, and the previous task becomes the latest again.
    Restore,
    /// The previous task stops.
    Retire,
    /// Both tasks stop.
    Stop,
    /// The latest task has missed its deadline.
    TimeOut,
    /// The latest task must stop, but its agent is unreachable. The update goes on without it.
    Abandon,
    /// The latest task has been unreachable for as long as the app allows.
    GiveUp,
}

pub(super) struct Planner<'a> {
    cluster: &'a Cluster,
    liveness: &'a Liveness,
    rules: Without,
}

impl<'a> Planner<'a> {
    pub(super) fn new(cluster: &'a Cluster, liveness: &'a Liveness, rules: Without) -> Self {
        Self { cluster, liveness, rules }
    }

    pub(super) fn next_step(&self, app: &App, instance: u32, slot: &Slot) -> Option<Step> {
        let previous = app.previous.get(&instance);
        if instance >= app.instances {
            return (slot.is_wanted() || previous.is_some()).then_some(Step::Stop);
        }
        if let Some(previous) = previous {
            if self.should_restore(app, slot, previous) {
                return Some(Step::Restore);
            }
            if slot.end.is_some() && app.due_ms(instance).is_none() {
                return Some(Step::Retire);
            }
        }
        match slot.phase {
            _ if slot.end.is_some() => None,
            _ if self
                .cluster
                .replacement_ms(app, slot)
                .is_some_and(|at| at <= self.cluster.now_ms) =>
            {
                Some(Step::GiveUp)
            }
            Phase::Ready => None,
            Phase::Starting | Phase::Unhealthy if self.has_proved_healthy(app, slot) => {
                Some(Step::Promote)
            }
            Phase::Starting => self.is_overdue(app, slot).then_some(Step::TimeOut),
            Phase::Unhealthy => None,
            Phase::Stopping => {
                let state = self.cluster.report_of(slot)?.status.state;
                (slot.version != app.version() && state == State::Unreachable)
                    .then_some(Step::Abandon)
            }
        }
    }

    /// Whether a replacement has become pointless: the update or the drain was cancelled, or the
    /// new task would itself have to be replaced.
    fn should_restore(&self, app: &App, latest: &Slot, previous: &Slot) -> bool {
        let is_outdated = |slot: &Slot| slot.version != app.version();
        let may_stay = |slot: &Slot| !is_outdated(slot) && !self.cluster.must_move(app, slot);
        match latest.end {
            Some(_) => may_stay(previous) || is_outdated(latest),
            None => {
                // A healthy task is not given up for one that is not.
                let may_serve =
                    self.cluster.is_serving(latest) || self.cluster.awaits(&latest.agent);
                (may_stay(previous) || !may_stay(latest))
                    && (self.cluster.is_serving(previous) || !may_serve)
            }
        }
    }

    /// Whether the task's agent has confirmed that it was healthy for the minimum time. Silence
    /// proves nothing, since the machine may have died.
    fn has_proved_healthy(&self, app: &App, slot: &Slot) -> bool {
        let confirmed_ms = || {
            let agent = self.cluster.agents.get(&slot.agent).filter(|view| view.link.is_some())?;
            let since_ms = agent.tasks.healthy_since_ms(&slot.task.key)?;
            self.liveness.last_received_ms().get(&slot.agent)?.checked_sub(since_ms)
        };
        !self.rules.replacements_are_awaited()
            || confirmed_ms().is_some_and(|ms| ms >= app.settings().min_healthy_ms)
    }

    /// Whether a starting task has missed its deadline. Apps of `run` have none.
    fn is_overdue(&self, app: &App, slot: &Slot) -> bool {
        let cluster = self.cluster;
        app.deployment.is_some()
            && cluster.now_ms >= slot.since_ms.max(cluster.since_ms) + app.settings().deadline_ms
            && app.spec.restart != Restart::Never
            && !app.is_periodic()
            && slot.version == app.version()
            && !cluster.is_serving(slot)
            && !cluster.awaits(&slot.agent)
            && !cluster.is_restarting(&slot.agent)
    }

    /// The instance whose old task should stop to make room for one of the `waiting`.
    pub(super) fn instance_to_vacate(&self, app: &App, waiting: &VecDeque<u32>) -> Option<u32> {
        let (cluster, spec) = (self.cluster, &app.spec);
        let old_task = |instance: u32| app.tasks_of(instance).next();
        if cluster.awaited > 0 || !waiting.iter().any(|instance| old_task(*instance).is_some()) {
            return None;
        }
        let (mut fewest_failures, mut is_at_quota) = (None, false);
        for agent in cluster.agents.keys() {
            match cluster.placeable(spec, agent) {
                Ok(_) | Err(Obstacle::Offered) => {
                    let failures = cluster.failures_at(&spec.name, agent);
                    if fewest_failures.is_none_or(|fewest| failures < fewest) {
                        fewest_failures = Some(failures);
                    }
                }
                Err(obstacle) => is_at_quota |= matches!(obstacle, Obstacle::Quota(_)),
            }
        }
        if fewest_failures == Some((0, 0)) || self.is_releasing_resources(app) {
            return None;
        }
        let makes_room = |slot: &Slot| {
            let failures = cluster.failures_at(&spec.name, &slot.agent);
            is_at_quota && fewest_failures.is_none()
                || fewest_failures.is_none_or(|fewest| failures < fewest)
                    && cluster.fits_instead_of(spec, slot)
        };
        let may_stop = self.may_lose_an_instance(app, is_at_quota);
        // Another instance of the update may be on an agent where the new task fits.
        let is_outdated = |instance: &u32| {
            app.replaceable(*instance).is_some_and(|slot| slot.version != app.version())
        };
        let others = (0..app.instances).filter(is_outdated);
        let others = waiting.iter().any(is_outdated).then_some(others).into_iter().flatten();
        waiting.iter().copied().chain(others).find(|instance| {
            old_task(*instance)
                .is_some_and(|slot| (may_stop || cluster.is_failing(slot)) && makes_room(slot))
        })
    }

    /// Whether the app keeps its promised number of instances if one more healthy task stops.
    pub(super) fn may_lose_an_instance(&self, app: &App, is_at_quota: bool) -> bool {
        // An app of `run` has no settings, and a quota must not block its drain for good.
        let allowed = match app.deployment {
            Some(_) => app.max_unavailable(),
            None => u32::from(is_at_quota),
        };
        let is_available = |instance: &u32| match app.slots.get(instance) {
            // A new version that exits at once must not take all instances down.
            Some(slot) if slot.end.is_some() && app.due_ms(*instance).is_none() => {
                slot.phase == Phase::Ready || !app.is_unproven()
            }
            _ => app
                .tasks_of(*instance)
                .any(|slot| slot.phase == Phase::Ready && self.cluster.is_serving(slot)),
        };
        let unavailable = if self.rules.unavailable_instances_are_counted() {
            (0..app.instances).filter(|instance| !is_available(instance)).count()
        } else {
            0
        };
        unavailable < allowed as usize
    }

    /// Whether a task of the app is being stopped, which will free its resources soon.
    fn is_releasing_resources(&self, app: &App) -> bool {
        let connected = self.cluster.agents.values().filter(|agent| agent.link.is_some());
        connected
            .flat_map(|agent| agent.tasks.unlisted())
            .any(|report| report.is_live() && *report.task.name == *app.spec.name)
    }
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;

    use super::*;
    use crate::samples::{app, report, slot};
    use crate::{AgentId, BUILT_IN, Link, Policy};

    #[test]
    fn only_messages_of_the_agent_count_as_healthy_time() {
        let app = App::new(app(1), 1);
        let id = AgentId::from("a");
        let mut cluster = Cluster::new(Arc::default(), Policy::default(), 60_000);
        cluster.agents.add(&id);
        cluster.agents.connect(&id, Link(1), (1, 1));
        cluster.agents.tasks_mut(&id).store(report(BUILT_IN, "web.0.1", State::Running), 0);
        let step_after = |received_ms| {
            let liveness = Liveness::new(cluster.agents.keys(), received_ms);
            Planner::new(&cluster, &liveness, Without::default()).next_step(&app, 0, &slot("a"))
        };

        let min_healthy_ms = app.settings().min_healthy_ms;
        assert!(step_after(min_healthy_ms - 1).is_none());
        assert!(matches!(step_after(min_healthy_ms), Some(Step::Promote)));
    }
}
