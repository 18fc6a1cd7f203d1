//! Moves the times in the registry to the clock of a new master.

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_engine::Without;

use crate::clock::STEP_MS;
use crate::deployment::Deployment;
use crate::options::{Limits, TimedRun};
use crate::registry::{Change, Instance};
use crate::{Admission, App, Registry, Rules, Runs, Slot, Status};

/// A larger step is a correction, from which schedules simply go on. Debian's cron has this limit.
const CORRECTION_MS: u64 = 3 * 3_600_000;
/// The difference between the clocks of two masters up to which no scheduled time is repeated.
pub(super) const SKEW_MS: u64 = 60_000;

/// The change from the previous master's clock to the new one's.
#[derive(Clone, Copy)]
struct Shift {
    /// Zero if it is unknown, because the previous master was on another node.
    step_ms: i64,
    now_ms: u64,
}

impl Shift {
    /// A past time by the new clock. One in the future has come from a clock that was ahead, and
    /// would delay all that waits for it.
    fn past(self, at_ms: u64) -> u64 {
        at_ms.saturating_add_signed(self.step_ms).min(self.now_ms)
    }

    fn slot(self, slot: &Slot) -> Slot {
        let end = slot.end.as_deref();
        let end = end.map(|end| Arc::new(Status { at_ms: self.past(end.at_ms), ..end.clone() }));
        Slot { since_ms: self.past(slot.since_ms), end, ..slot.clone() }
    }
}

/// Returns the changes that a new master must record.
/// `previous_ms` is the time that the registry's last master would have now, if that is known.
pub(super) fn adopt_times(
    registry: &Registry,
    now_ms: u64,
    previous_ms: Option<u64>,
    rules: Without,
) -> Vec<Change> {
    let step_ms = previous_ms.map_or(0, |previous_ms| now_ms as i64 - previous_ms as i64);
    // Rounding must not rewrite the whole registry whenever a master is replaced.
    let step_ms = if step_ms.unsigned_abs() < STEP_MS { 0 } else { step_ms };
    let shift = Shift { step_ms, now_ms };

    let mut changes = Vec::new();
    for (id, admission) in &registry.agents {
        let since_ms = shift.past(admission.since_ms);
        if since_ms != admission.since_ms {
            let admission = Admission { since_ms, ..(**admission).clone() };
            changes.push(Change::Agent(id.clone(), admission.into()));
        }
    }
    for (id, before_ms) in &registry.deadlines_ms {
        let latest_ms = now_ms.saturating_add(registry.frameworks[id].failover_ms);
        let deadline_ms = before_ms.saturating_add_signed(step_ms).min(latest_ms);
        if deadline_ms != *before_ms {
            changes.push(Change::Deadline(id.clone(), deadline_ms));
        }
    }
    for app in registry.apps.values() {
        shift_app(app, shift, &mut changes);
        if rules.schedules_follow_corrections() {
            correct_schedule(app, shift, &mut changes);
        }
    }
    changes
}

fn shift_app(app: &App, shift: Shift, changes: &mut Vec<Change>) {
    let name = &app.spec.name;
    for (number, before) in &app.slots {
        let latest = shift.slot(before);
        if latest != *before {
            let previous = app.previous.get(number).map(|previous| shift.slot(previous));
            let instance = Instance::new(&latest, previous.as_ref());
            changes.push(Change::Instance(name.clone(), *number, instance.into()));
        }
    }
    if let Some(before) = app.deployment.as_deref() {
        let since_ms = shift.past(before.since_ms);
        if since_ms != before.since_ms {
            let deployment = Deployment { since_ms, ..before.clone() };
            changes.push(Change::Define(app.spec.clone(), deployment.into()));
        }
    }
    if let Some(before) = app.timed_run() {
        let run = TimedRun { since_ms: shift.past(before.since_ms), ..before };
        if run != before {
            let limits = Limits { timed_run: Some(run), ..app.extras.limits() };
            changes.push(Change::Limits(name.clone(), limits));
        }
    }
}

/// Follows the rules of Debian's cron(8).
fn correct_schedule(app: &App, Shift { step_ms, now_ms }: Shift, changes: &mut Vec<Change>) {
    let (Some(runs), Some(schedule)) = (app.runs(), &app.options().schedule) else { return };
    let waited_ms = if step_ms < -(CORRECTION_MS as i64) {
        // The step that this one corrects may have skipped times that are still to come.
        0
    } else if schedule.has_fixed_times() {
        // After a small step back, a fixed time of day must not run twice.
        CORRECTION_MS
    } else {
        // A schedule such as "every minute" must not pause.
        SKEW_MS
    };
    let is_in_future = runs.handled_ms > now_ms + waited_ms;
    // The times that a correction skips were handled before the clock went wrong, or have not come.
    let has_skipped = step_ms > CORRECTION_MS as i64 && runs.handled_ms < now_ms;
    if is_in_future || has_skipped {
        changes.push(Change::Runs(app.spec.name.clone(), Runs { handled_ms: now_ms, ..runs }));
    }
}
