//! The state of a session as JSON.

use std::time::Duration;

use serde_json::{Value, json};
use synod_engine::NodeId;

use super::Session;
use super::story::{STORY_STEPS, shortened, with_labels};
use crate::cluster::{Flight, Timer};
use crate::control::Stepper;
use crate::moves::Move;

pub(super) fn millis(time: Duration) -> f64 {
    time.as_nanos() as f64 / 1e6
}

impl Session {
    pub(crate) fn state(&mut self) -> Value {
        self.refresh_views();
        let (spec, cluster) = (self.setup.spec(), &*self.cluster);
        let tasks = cluster.tasks().into_iter().map(|task| {
            let id = format!("t{}", task.id);
            json!({ "id": id, "node": task.node, "text": task.kind, "due": millis(task.due) })
        });
        let mut state = json!({
            "system": spec.name,
            "title": spec.title,
            "picture": spec.picture,
            "link": self.link(),
            "step": self.position,
            "steps": self.steps.len(),
            "time": millis(cluster.now()),
            "next_due": self.next_time().map(millis),
            "hash": format!("{:016x}", cluster.hash()),
            "narration": self.story.last_text(),
            "halted": self.halted.as_ref().filter(|_| self.position == self.steps.len()),
            "recorded": self.is_recorded(),
            "blocked": cluster.blocked(),
        });
        // `json!` would copy these values.
        state["settings"] = self.settings_json();
        state["nodes"] = cluster.nodes().into_iter().map(|node| self.node_json(node)).collect();
        state["messages"] =
            cluster.flights().iter().map(|flight| self.message_json(flight)).collect();
        state["tasks"] = tasks.collect();
        state["events"] = self.story.events_json();
        state["story"] = self.story_json();
        state["invariants"] = self.invariants_json();
        state["goals"] = self.goals_json();
        state["textbook"] = spec.textbook.to_json();
        state["exercise"] = self.exercise_json();
        state["overview"] = cluster.overview();
        state["scenario"] = self.guide_json();
        state
    }

    pub(crate) fn refresh_views(&mut self) {
        for node in self.cluster.nodes() {
            let view = self.cluster.view(node);
            let (known, previous) = self.views.entry(node).or_default();
            if *known != view {
                *previous = std::mem::replace(known, view);
            }
        }
    }

    fn story_json(&self) -> Value {
        let earlier = &self.steps[..self.position.saturating_sub(STORY_STEPS)];
        let actions = earlier.iter().enumerate().rev().filter_map(|(index, step)| {
            // The simulator describes these moves itself, but only while it narrates.
            let text = match step.performed {
                Move::Crash(node, _) => format!("{node} crashed."),
                Move::Restart(node) => format!("{node} restarted."),
                Move::Fire(node, _) => format!("A timer of {node} was fired."),
                _ => step.action.clone()?,
            };
            let text = with_labels(&text, &*self.cluster);
            Some((index + 1, step.end, self.setup.spec().textbook.reword(text)))
        });
        self.story.to_json(actions)
    }

    fn settings_json(&self) -> Value {
        let mut settings = self.setup.values().clone();
        for step in &self.steps[..self.position] {
            if let Move::Set(name, value) = &step.performed {
                settings
                    .extend(self.setup.parse_live(name, value).map(|value| (name.clone(), value)));
            }
        }
        settings.into()
    }

    fn node_json(&self, node: NodeId) -> Value {
        let (status, (view, previous)) = (self.cluster.status(node), &self.views[&node]);
        let timers = self.cluster.timers(node).into_iter().map(|Timer { name, set, due }| {
            json!({ "name": name, "set": millis(set), "due": millis(due) })
        });
        json!({
            "id": node,
            "name": node.to_string(),
            "label": self.cluster.label(node),
            "up": self.cluster.is_up(node),
            "paused": status.is_paused,
            "disk_held": status.held_records.is_some(),
            "unsynced": status.held_records.unwrap_or(0),
            "summary": status.summary,
            "view": view,
            "previous": previous,
            "timers": timers.collect::<Value>(),
        })
    }

    fn message_json(&self, flight: &Flight) -> Value {
        let (kind, text) = self.cluster.contents(flight.id);
        json!({
            "id": format!("m{}", flight.id),
            "from": flight.from,
            "to": flight.to,
            "kind": kind,
            "text": shortened(&text),
            "sent": millis(flight.sent),
            "due": millis(flight.due),
            "delayed": flight.is_delayed,
        })
    }

    /// The system's invariants, followed by any other that is broken.
    fn invariants_json(&self) -> Value {
        let listed = self.setup.spec().invariants;
        let broken = || self.broken.iter().filter(|(step, _)| *step <= self.position);
        let others = broken().map(|(_, violation)| (violation.invariant, violation.invariant));
        let others = others.filter(|(name, _)| listed.iter().all(|(known, _)| known != name));
        let invariant = |(name, text)| {
            let found = broken().find(|(_, violation)| violation.invariant == name);
            let found = found.map(|(step, violation)| json!({ "step": step, "detail": with_labels(&violation.detail, &*self.cluster) }));
            json!({ "name": name, "text": text, "broken": found })
        };
        listed.iter().copied().chain(others).map(invariant).collect()
    }
}
