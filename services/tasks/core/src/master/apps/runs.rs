//! Records the runs of periodic apps and jobs: their starts, their sizes and their time limits.

use alloc::format;

use crate::master::clock::SKEW_MS;
use crate::master::context::Context;
use crate::options::{Limits, TimedRun};
use crate::registry::Change;
use crate::{AppName, Refusal, Runs, Slot};

/// Starts the run that is scheduled for `at_ms`, unless it or a later one was started.
pub(in crate::master) fn trigger(
    cx: &mut Context,
    name: &AppName,
    at_ms: u64,
) -> Result<(), Refusal> {
    let app = cx.cluster.app(name)?;
    // An order from before a correction of the clock would stop the schedule until its time.
    if at_ms > cx.cluster.now_ms + SKEW_MS {
        return Ok(());
    }
    // The check uses the log's state, so a master that repeats an order of its predecessor
    // starts nothing.
    match app.runs().filter(|runs| at_ms > runs.handled_ms && app.instances > 0) {
        Some(runs) => start(cx, name, Runs { handled_ms: at_ms, ..runs }),
        None => Ok(()),
    }
}

pub(super) fn start(cx: &mut Context, name: &AppName, runs: Runs) -> Result<(), Refusal> {
    let app = cx.cluster.app(name)?;
    if !app.is_idle() {
        return Err(Refusal::Conflict(format!("the last run of {name} has not ended")));
    }
    let runs = Runs { count: runs.count + 1, instances: app.instances, ..runs };
    cx.record(Change::StartRun(name.clone(), runs));
    Ok(())
}

/// Ends a run that has reached its time limit, and returns whether its tasks must stop. The limit
/// covers the wait for an agent, and all repetitions of failed tasks.
pub(super) fn enforce_time_limit(cx: &mut Context, name: &AppName) -> bool {
    let (app, now_ms) = (&cx.cluster.registry.apps[name], cx.cluster.now_ms);
    let Some(limit_ms) = app.options().time_limit_ms else { return false };
    if app.is_idle() {
        return false;
    }
    // A new master knows nothing yet of the tasks that have ended in time during an outage.
    let is_unknown = |slot: &Slot| slot.is_wanted() && cx.cluster.awaits(&slot.agent);
    if app.timed_run().is_some() && app.slots.values().any(is_unknown) {
        return false;
    }

    // The start is in the log, so a new master does not prolong the run.
    let (app, runs) = (app.clone(), app.extras.runs);
    let started = TimedRun { number: runs.count, since_ms: now_ms, has_timed_out: false };
    let mut run = app.timed_run().unwrap_or(started);
    run.has_timed_out |= now_ms >= run.since_ms.saturating_add(limit_ms);
    if app.timed_run() != Some(run) {
        let limits = Limits { timed_run: Some(run), ..app.extras.limits() };
        cx.record(Change::Limits(name.clone(), limits));
    }
    if !run.has_timed_out {
        return false;
    }

    if runs.instances > 0 {
        // No instance of this run is due again, whatever the restart policy.
        cx.record(Change::Runs(name.clone(), Runs { instances: 0, ..runs }));
    }
    true
}

/// Keeps a change of the count from starting tasks outside the schedule.
pub(super) fn scale(cx: &mut Context, name: &AppName, instances: u32) {
    let app = &cx.cluster.registry.apps[name];
    let Some(mut runs) = app.runs() else { return };
    if app.instances == 0 {
        // The times that passed while the app was stopped are not made up for.
        runs.handled_ms = runs.handled_ms.max(cx.cluster.now_ms);
    }
    runs.instances = runs.instances.min(instances);
    cx.record(Change::Runs(name.clone(), runs));
}
