//! Explains an app: its update, where its instances run, where they have failed, and why some wait.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::NAMED;
use crate::{App, AppSpec, Cluster, Obstacle, Restart, RolloutState};

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

impl Cluster {
    pub(super) fn explain_app(&self, app: &App) -> Vec<String> {
        let AppSpec { name, resources, .. } = &*app.spec;
        let live = app.slots.values().filter(|slot| slot.end.is_none()).count();
        let mut lines = Vec::from([match app.runs() {
            Some(runs) => format!(
                "{name}: {} so far, {} now",
                count(runs.count as usize, "run"),
                count(live, "task")
            ),
            None => format!("{name}: {live} of {} instances have a task", app.instances),
        }]);
        lines.extend(app.has_timed_out().then(|| "the last run reached its time_limit".into()));
        lines.extend(app.former_instances().map(|instances| {
            format!("a restore has stopped it; `synod tasks resume` starts {instances} again")
        }));
        lines.extend(self.explain_rollout(app));
        lines.extend(self.explain_unreachable(app));
        lines.extend(self.explain_spread(app));
        let ends = app.slots.iter().filter_map(|(number, slot)| Some((number, slot.end.as_ref()?)));
        for (number, end) in ends.take(NAMED) {
            let again = match app.due_ms(*number).map(|due| due.saturating_sub(self.now_ms)) {
                Some(wait_ms @ 1..) => {
                    format!("; it starts again in {} s", wait_ms.div_ceil(1_000))
                }
                Some(0) if app.is_held_back(*number) => {
                    "; to protect its volume, it waits for `apply` or `rollback`".into()
                }
                Some(0) | None => String::new(),
            };
            let why = end.message.as_deref().unwrap_or("no reason was given");
            lines.push(format!("instance {number} ended: {why}{again}"));
        }
        lines.extend(self.explain_penalties(app));
        if app.finished_instances().next().is_some() {
            lines.push(
                "`apply` or `scale` starts them again; restart = \"always\" prevents this".into(),
            );
        }
        let (bound, free): (Vec<_>, Vec<_>) =
            self.waiting_instances(app).into_iter().partition(|number| app.home(*number).is_some());
        lines.extend(bound.iter().take(NAMED).filter_map(|number| self.explain_home(app, *number)));
        if !free.is_empty() {
            lines.push(format!("an instance waits for {resources}"));
            lines.extend(self.obstacles(|agent| self.placeable(&app.spec, agent)));
            lines.extend(self.advice_for_room(app).map(String::from));
        }
        lines
    }

    fn explain_rollout(&self, app: &App) -> Vec<String> {
        let rollout = self.rollout(app).filter(|_| !app.is_periodic());
        let Some(rollout) = rollout else { return Vec::new() };
        // `updated` also counts the tasks that have finished, or are on record as ready but unreachable.
        let ready = app.slots.range(..app.instances).filter(|(_, slot)| {
            slot.version == app.version() && slot.is_ready() && self.is_serving(slot)
        });
        let mut lines = Vec::from_iter(
            rollout.reason.map(|why| format!("version {} was given up: {why}", rollout.version)),
        );
        lines.push(format!(
            "{}: {} of {} instances are ready with version {}; {} healthy, {} promised",
            rollout.state,
            ready.count(),
            app.instances,
            app.version(),
            rollout.healthy,
            rollout.promised
        ));
        let replaced = app.previous.iter().take(NAMED);
        lines.extend(replaced.map(|(number, slot)| {
            format!("{} runs until a new task of instance {number} is ready", slot.task.key.1)
        }));
        lines
    }

    fn explain_unreachable(&self, app: &App) -> Vec<String> {
        let tasks = (0..app.instances)
            .flat_map(|number| app.tasks_of(number).map(move |slot| (number, slot)));
        let lines = tasks.filter_map(|(number, slot)| {
            let gone_ms = self.unreachable_since_ms(slot)? + self.policy.gone_ms;
            let at_ms = self.replacement_ms(app, slot).map_or(gone_ms, |at_ms| at_ms.min(gone_ms));
            let seconds = at_ms.saturating_sub(self.now_ms).div_ceil(1_000);
            let outlook = match (app.home(number), app.spec.restart) {
                (Some(_), _) => "it waits for the machine with its volume".into(),
                (None, Restart::Never) => format!("it is given up in {seconds} s"),
                (None, _) => format!("it is replaced in {seconds} s (replace_after)"),
            };
            let (task, agent) = (&slot.task.key.1, self.agent_name(&slot.agent));
            Some(format!("{task} on {agent} is unreachable; {outlook}"))
        });
        lines.take(NAMED).collect()
    }

    fn explain_spread(&self, app: &App) -> Option<String> {
        let tasks = (0..app.instances).flat_map(|instance| app.tasks_of(instance));
        let used: BTreeSet<_> = tasks.map(|slot| &slot.agent).collect();
        if used.is_empty() || app.instances < 2 {
            return None;
        }
        let all: BTreeSet<_> = self.eligible_agents(&app.spec).chain(used.clone()).collect();
        let [(hosts, racks), (all_hosts, all_racks)] = [used, all].map(|agents| {
            let hosts = agents.iter().map(|agent| &self.admission(agent).info.hostname);
            let racks = agents.iter().map(|agent| self.rack(agent));
            (BTreeSet::from_iter(hosts).len(), BTreeSet::from_iter(racks).len())
        });
        let racks = match all_racks {
            1 => String::new(),
            _ => format!(" in {racks} of {all_racks} racks"),
        };
        Some(format!("they are spread over {hosts} of {}{racks}", count(all_hosts, "machine")))
    }

    fn explain_penalties(&self, app: &App) -> Vec<String> {
        if app.is_over() {
            return Vec::new();
        }
        let penalties = self.penalties.of(&app.spec.name).into_iter().flatten().take(NAMED);
        let lines = penalties.map(|(host, penalty)| {
            let failures = count(penalty.failures() as usize, "recent failure");
            let seconds = penalty.until_ms.saturating_sub(self.now_ms).div_ceil(1_000);
            let ports = match penalty.ports.is_empty() {
                true => String::new(),
                false => format!(", and so are its {}", penalty.ports),
            };
            format!("{host} is the last choice for {seconds} s after {failures}{ports}")
        });
        lines.collect()
    }

    /// The setting that would let an update or drain go on without spare resources.
    fn advice_for_room(&self, app: &App) -> Option<&'static str> {
        let is_full = |agent| {
            matches!(self.placeable(&app.spec, agent), Err(Obstacle::Used | Obstacle::Quota(_)))
        };
        let is_replacing = [RolloutState::Updating, RolloutState::RollingBack]
            .iter()
            .any(|state| app.is_in(*state))
            && app.slots.values().any(|slot| slot.is_wanted() && slot.version != app.version());
        (is_replacing && app.max_unavailable() == 0 && self.agents.keys().any(is_full)).then_some(
            "a new task starts before the old one stops; max_unavailable = 1 reverses that",
        )
    }

    /// The reasons why no agent takes a task of an app, on one line.
    pub(crate) fn describe_lack_of_room(&self, app: &App) -> String {
        let mut waiting = self.waiting_instances(app).into_iter();
        if let Some(why) = waiting.find_map(|number| self.explain_home(app, number)) {
            return why;
        }
        let obstacles = self.obstacles(|agent| self.placeable(&app.spec, agent));
        let mut parts = Vec::from([format!("there was no room for {}", app.spec.resources)]);
        parts.extend(obstacles.iter().take(NAMED).map(|line| line.trim_start().to_string()));
        parts.extend(self.advice_for_room(app).map(String::from));
        parts.join("; ")
    }
}
