//! Liveness goals. No finite run disproves that something happens eventually, so a goal counts as
//! missed when the system has failed to reach it for a stated time without any fault.

use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::Violation;

use super::Session;
use super::story::with_labels;
use crate::moves::Move;
use crate::spec::Goal;

/// For each goal, the time since which it is not met.
type Waits = Vec<Option<Duration>>;

/// The steps at which a goal became met or unmet, each with the waits from then on.
#[derive(Default)]
pub(super) struct GoalHistory(Vec<(usize, Waits)>);

impl GoalHistory {
    pub(super) fn discard_after(&mut self, step: usize) {
        self.0.truncate(self.0.partition_point(|(at, _)| *at <= step));
    }

    fn unmet_since(&self, step: usize, goal: usize) -> Option<Duration> {
        let known = self.0.partition_point(|(at, _)| *at <= step);
        self.0[..known].last()?.1[goal]
    }
}

impl Session {
    /// Records which goals are met after the step at the position, which is new.
    pub(super) fn note_goals(&mut self) {
        let unmet = self.cluster.unmet_goals();
        let waits = self.setup.spec().goals.iter().enumerate().map(|(number, goal)| {
            let since = self.goals.unmet_since(self.position, number);
            let is_unmet = unmet.iter().any(|unmet| unmet.invariant == goal.name);
            is_unmet.then(|| since.unwrap_or(self.cluster.now()))
        });
        let waits: Waits = waits.collect();
        if self.goals.0.last().is_none_or(|(_, last)| *last != waits) {
            self.goals.0.push((self.position, waits));
        }
    }

    /// The names of the goals that are missed at the position.
    pub(super) fn missed_goals(&self) -> Vec<&'static str> {
        let goals = self.setup.spec().goals.iter().enumerate();
        let missed = goals.filter(|(number, goal)| {
            let Some(since) = self.goals.unmet_since(self.position, *number) else { return false };
            self.undisturbed_since().is_some_and(|undisturbed| {
                self.cluster.now() >= since.max(undisturbed) + self.deadline(goal)
            })
        });
        missed.map(|(_, goal)| goal.name).collect()
    }

    /// The time of the user's last intervention, or `None` while a fault lasts.
    fn undisturbed_since(&self) -> Option<Duration> {
        let cluster = &*self.cluster;
        let is_stalled =
            cluster.nodes().into_iter().filter(|node| cluster.is_up(*node)).any(|node| {
                let status = cluster.status(node);
                status.is_paused || status.held_records.is_some()
            });
        // A user who moves the clock past what is due gives the system no chance.
        let is_overdue = cluster.next_due().is_some_and(|due| due < cluster.now());
        if is_stalled || is_overdue || !cluster.blocked().is_empty() {
            return None;
        }

        let ends = self.steps[..self.position].iter().filter_map(|step| match step.performed {
            Move::Due | Move::Deliver(_) | Move::Finish(_) => None,
            Move::Delay(_, time) => Some(step.end + time),
            _ => Some(step.end),
        });
        Some(ends.max().unwrap_or_default())
    }

    /// The time that a goal may take. It grows with the delay of messages.
    fn deadline(&self, goal: &Goal) -> Duration {
        let usual_ms = self.setup.spec().latency_ms.max(1);
        let latency_ms = self.setup.values().get("latency").and_then(Value::as_u64);
        Duration::from_millis(goal.within_ms * latency_ms.unwrap_or(0).max(usual_ms) / usual_ms)
    }

    pub(super) fn goals_json(&self) -> Value {
        let unmet = self.cluster.unmet_goals();
        let missed = self.missed_goals();
        let describe = |goal: &Goal| {
            let reason = unmet.iter().find(|unmet| unmet.invariant == goal.name);
            let state = match reason {
                None => "met",
                Some(_) if missed.contains(&goal.name) => "missed",
                Some(_) => "pending",
            };
            let detail = reason.map(|Violation { detail, .. }| with_labels(detail, &*self.cluster));
            json!({
                "name": goal.name, "text": goal.text, "state": state, "detail": detail,
                "within": self.deadline(goal).as_millis() as u64,
            })
        };
        self.setup.spec().goals.iter().map(describe).collect()
    }
}
