//! Starts apps again: the runs of periodic apps, restarts on request, and services that have finished.
//! Also stops a run at its time limit.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Master;
use super::clock::SKEW_MS;
use crate::app::Phase;
use crate::options::{Limits, TimedRun};
use crate::registry::Change;
use crate::{AppName, AppSpec, Refusal, Restart, Rules, Runs, Slot, State, Status, UpdateSettings};

impl<R: Rules> Master<R> {
    /// Starts the run that is scheduled for `at_ms`, unless it or a later one was started.
    pub(super) fn trigger(&mut self, name: &AppName, at_ms: u64) -> Result<(), Refusal> {
        let app = self.app(name)?;
        // An order from before a correction of the clock would stop the schedule until its time.
        if at_ms > self.cluster.now_ms + SKEW_MS {
            return Ok(());
        }
        // The check uses the log's state, so a master that repeats an order of its predecessor
        // starts nothing.
        match app.runs().filter(|runs| at_ms > runs.handled_ms && app.instances > 0) {
            Some(runs) => self.start_run(name, Runs { handled_ms: at_ms, ..runs }),
            None => Ok(()),
        }
    }

    fn start_run(&mut self, name: &AppName, runs: Runs) -> Result<(), Refusal> {
        let app = self.app(name)?;
        if !app.is_idle() {
            return Err(Refusal::Conflict(format!("the last run of {name} has not ended")));
        }
        let runs = Runs { count: runs.count + 1, instances: app.instances, ..runs };
        self.record(Change::StartRun(name.clone(), runs));
        Ok(())
    }

    /// Stops a run that has reached its time limit. The limit covers the wait for an agent, and all
    /// repetitions of failed tasks.
    pub(super) fn watch_time_limit(&mut self, name: &AppName) {
        let (app, now_ms) = (&self.cluster.registry.apps[name], self.cluster.now_ms);
        let Some(limit_ms) = app.options().time_limit_ms.filter(|_| !app.is_idle()) else { return };
        // A new master knows nothing yet of the tasks that have ended in time during an outage.
        let is_unknown = |slot: &Slot| slot.is_wanted() && self.cluster.awaits(&slot.agent);
        if app.timed_run().is_some() && app.slots.values().any(is_unknown) {
            return;
        }

        // The start is in the log, so a new master does not prolong the run.
        let (app, runs) = (app.clone(), app.extras.runs);
        let started = TimedRun { number: runs.count, since_ms: now_ms, has_timed_out: false };
        let mut run = app.timed_run().unwrap_or(started);
        run.has_timed_out |= now_ms >= run.since_ms.saturating_add(limit_ms);
        if app.timed_run() != Some(run) {
            let limits = Limits { timed_run: Some(run), ..app.extras.limits() };
            self.record(Change::Limits(name.clone(), limits));
        }
        if !run.has_timed_out {
            return;
        }

        if runs.instances > 0 {
            // No instance of this run is due again, whatever the restart policy.
            self.record(Change::Runs(name.clone(), Runs { instances: 0, ..runs }));
        }
        for (instance, slot) in app.slots.iter().filter(|(_, slot)| slot.is_wanted()) {
            let stopping = Slot { phase: Phase::Stopping, ..slot.clone() };
            self.set_instance(name, *instance, &stopping, None);
        }
    }

    /// Keeps a change of the count from starting tasks outside the schedule.
    pub(super) fn scale_runs(&mut self, name: &AppName, instances: u32) {
        let app = &self.cluster.registry.apps[name];
        let Some(mut runs) = app.runs() else { return };
        if app.instances == 0 {
            // The times that passed while the app was stopped are not made up for.
            runs.handled_ms = runs.handled_ms.max(self.cluster.now_ms);
        }
        runs.instances = runs.instances.min(instances);
        self.record(Change::Runs(name.clone(), runs));
    }

    /// Replaces all tasks of an app as an update does, or runs a periodic app now.
    pub(super) fn restart(
        &mut self,
        name: &AppName,
        generation: u64,
        abandons_volumes: bool,
    ) -> Result<(), Refusal> {
        let app = self.app(name)?;
        if app.generation() != generation {
            // The request was repeated, or another one has already replaced the tasks.
            return Ok(());
        }
        let refuse = |why: &str| Err(Refusal::Conflict(format!("{name} {why}")));
        if app.instances == 0 {
            return refuse("is stopped; `synod tasks scale` starts it");
        }
        if app.spec.restart == Restart::Never && app.has_live_task() {
            return refuse("has not ended, and its tasks must not run twice");
        }
        let blocked =
            (0..app.instances).find_map(|instance| self.cluster.explain_home(app, instance));
        if let Some(why) = blocked.filter(|_| !abandons_volumes) {
            return refuse(&format!("cannot be restarted: {why}"));
        }
        // A new master has not seen its agents yet, and would take every volume for lost.
        if abandons_volumes && self.cluster.awaited > 0 {
            return refuse("cannot give up volumes while the master waits for agents");
        }

        let (runs, options) = (app.runs(), app.options().clone());
        let settings = match &app.deployment {
            Some(deployment) => deployment.settings,
            None => UpdateSettings::default_for(&app.spec),
        };
        let spec = Arc::new(AppSpec { instances: app.instances, ..(*app.spec).clone() });
        let version = app.highest_version() + 1;
        if abandons_volumes {
            for instance in self.cluster.stranded_instances(app) {
                self.record(Change::Home(name.clone(), instance, None));
            }
        }
        match runs {
            // The run that has waited for its volume starts now.
            Some(_) if abandons_volumes && !self.app(name)?.is_idle() => Ok(()),
            Some(runs) => self.start_run(name, runs),
            None => self.start_update(&spec, settings, &options, version),
        }
    }

    /// Starts the instances of a service again that have exited with 0.
    pub(super) fn revive(&mut self, name: &AppName) {
        let finished: Vec<_> = self.cluster.registry.apps[name].finished_instances().collect();
        for instance in finished {
            let slot = self.cluster.registry.apps[name].slots[&instance].clone();
            // A dropped task is due under every policy.
            let dropped = |end: &Arc<Status>| Status { state: State::Dropped, ..(**end).clone() };
            let end = slot.end.as_ref().map(dropped).map(Arc::new);
            self.set_instance(name, instance, &Slot { end, ..slot }, None);
        }
    }
}
