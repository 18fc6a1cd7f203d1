//! The master's answers to operator commands: what is wrong, and what remains to do before a node may leave.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use synod_engine::NodeId;
use synod_lifecycle::{Departure, Health, Problem};

use crate::app::MAX_PAUSE_MS;
use crate::{Admission, AgentId, App, Cluster, Report, Restart, Standing, State};

/// An instance lacks a task once its restart is overdue by this time.
const OVERDUE_MS: u64 = 2_000;
/// An instance keeps failing after this number of early ends in a row.
const FAILURES: u32 = 3;
/// An agent that was declared gone is reported for this time, unless its machine has a new one.
const GONE_REPORTED_MS: u64 = 3_600_000;
/// A refused copy of an agent has exited, and is reported for this time.
const DUPLICATE_REPORTED_MS: u64 = 600_000;

impl Cluster {
    /// The problems and gauges of the whole service.
    pub fn health(&self) -> Health {
        let mut health = Health::default();
        let problems = self.app_problems().into_iter().chain(self.update_problems());
        let problems = problems.chain(self.agent_problems()).chain([self.duplicate_problem()]);
        health.problems.extend(problems.filter(|problem| problem.affected_count > 0));
        let connected = self.agents.values().filter(|agent| agent.link.is_some()).count();
        health.gauge("agents_connected", "Agents that are connected", connected as u64);
        let running = self.tasks().filter(|(_, report)| report.status.state == State::Running);
        health.gauge("running", "Tasks that are running", running.count() as u64);
        let missing = self.registry.apps.values().map(|app| self.missing_instances(app) as u64);
        health.gauge("instances_missing", "Instances of apps that have no task", missing.sum());
        health
    }

    fn app_problems(&self) -> [Problem; 5] {
        let apps = |is_affected: &dyn Fn(&App) -> bool| {
            let affected = self.registry.apps.values().filter(|app| is_affected(app));
            affected.map(|app| app.spec.name.to_string()).collect()
        };
        let (kind, what) = ("instances_missing", "apps lack instances");
        let advice = "`synod tasks explain APP` says why; add agents, or scale the app down";
        // Agents that are expected back may have room.
        let missing = match self.awaited > 0 || !self.nodes.restarting.is_empty() {
            true => Problem::warning(kind, what, advice),
            false => Problem::error(kind, what, advice),
        };
        let failing = Problem::warning(
            "apps_failing",
            "the tasks of apps keep ending soon after their start",
            "see `synod tasks explain APP` and `synod tasks logs APP`; \
             `synod tasks rollback APP` undoes an update",
        );
        let finished = Problem::warning(
            "instances_finished",
            "instances of services have exited with 0, and are not restarted",
            "apply the app again, with restart = \"always\" or without that key",
        );
        let failed_runs = Problem::warning(
            "runs_failed",
            "the last runs of jobs or periodic apps have failed",
            "see `synod tasks logs APP`; `synod tasks restart APP` runs it again",
        );
        // A one-off `run` is an experiment as often as not, and would be reported forever.
        let has_failed_run =
            |app: &App| app.is_idle() && !app.is_finished_run() && app.final_failure().is_some();
        let restored = Problem::warning(
            "apps_not_resumed",
            "apps ran when the backup was taken, and have been stopped since the restore",
            "`synod tasks resume` starts them all; `synod tasks stop APP` leaves one stopped",
        );
        [
            affecting(restored, apps(&|app| app.former_instances().is_some())),
            affecting(finished, apps(&|app| app.finished_instances().next().is_some())),
            affecting(failed_runs, apps(&has_failed_run)),
            affecting(missing, apps(&|app| self.missing_instances(app) > 0)),
            affecting(failing, apps(&|app| self.keeps_failing(app))),
        ]
    }

    fn missing_instances(&self, app: &App) -> usize {
        let is_missing = |instance: &u32| match app.slots.get(instance) {
            None => app.due_ms(*instance).is_some(),
            Some(slot) if slot.end.is_none() => {
                self.report_of(slot).is_some_and(|report| report.status.state == State::Unreachable)
            }
            Some(_) => app.due_ms(*instance).is_some_and(|due| due + OVERDUE_MS <= self.now_ms),
        };
        (0..app.instances).filter(is_missing).count()
    }

    /// Whether an instance has ended early several times in a row, and has not run for long since.
    pub fn keeps_failing(&self, app: &App) -> bool {
        app.slots.range(..app.instances).any(|(instance, slot)| match &slot.end {
            Some(end) => {
                app.due_ms(*instance).is_some() && app.failures_after(slot, end) >= FAILURES
            }
            None => slot.failures >= FAILURES && self.now_ms < slot.since_ms + MAX_PAUSE_MS,
        })
    }

    fn duplicate_problem(&self) -> Problem {
        let copied = self.agents.iter().filter(|(_, agent)| {
            agent
                .duplicate_refused_ms
                .is_some_and(|at_ms| self.now_ms < at_ms + DUPLICATE_REPORTED_MS)
        });
        let problem = Problem::warning(
            "agents_duplicated",
            "copies of running agents were refused in the last 10 minutes",
            "delete the copied directories, and join their machines again",
        );
        affecting(problem, copied.map(|(id, _)| self.agent_name(id)).collect())
    }

    fn agent_problems(&self) -> [Problem; 3] {
        let (mut unreachable, mut gone, mut troubled) = (Vec::new(), Vec::new(), Vec::new());
        for (id, name) in self.agent_names() {
            let admission = &self.registry.agents[id];
            let name = || match admission.info.node() {
                Some(node) if name == *admission.info.hostname => {
                    format!("{name} of node {}", node.0)
                }
                Some(_) | None => name.clone(),
            };
            match admission.standing {
                // A drained agent may be switched off.
                Standing::Unreachable if self.is_drained(id) => {}
                Standing::Unreachable => unreachable.push(name()),
                Standing::Gone => gone.extend(self.is_missed(id, admission).then(name)),
                Standing::Admitted => {
                    let agent = self.agents.get(id).filter(|agent| agent.link.is_some());
                    let trouble = agent.and_then(|agent| agent.trouble.as_ref());
                    troubled.extend(trouble.map(|why| format!("{} ({why})", name())));
                }
            }
        }
        [
            (
                "agents_unreachable",
                "agents are unreachable, and their tasks may still run",
                "start them again; otherwise their apps move elsewhere after `gone_ms`",
                unreachable,
            ),
            (
                "agents_gone",
                "agents were declared gone within the last hour",
                "start them again, or remove their nodes with `synod members remove`",
                gone,
            ),
            (
                "agents_refusing",
                "agents take no tasks",
                "free space on their disks, or repair their nodes",
                troubled,
            ),
        ]
        .map(|(kind, what, advice, names)| affecting(Problem::warning(kind, what, advice), names))
    }

    /// Whether an agent was recently declared gone without a request, and has not been replaced.
    fn is_missed(&self, id: &AgentId, gone: &Admission) -> bool {
        let is_successor = |agent: &AgentId| self.admission(agent).info.is_same_place(&gone.info);
        self.now_ms < gone.since_ms + GONE_REPORTED_MS
            && !self.nodes.has_left(&gone.info)
            && !self.is_draining(id)
            && !self.is_deactivated(id)
            && !self.agents.keys().any(is_successor)
    }

    /// The tasks that must end before `node` may leave. Only volumes can be lost.
    pub fn departure(&self, node: NodeId) -> Departure {
        let mut departure = self.progress_of(
            self.agents.keys().filter(|id| self.admission(id).info.node() == Some(node)),
        );
        // The agent of a dead node may be gone already, and its volumes count all the same.
        let agents = self.registry.agents.values().map(|admission| &*admission.info);
        let agents: Vec<_> = agents.filter(|info| info.node() == Some(node)).collect();
        let volumes = self.volumes_of(&agents);
        departure.losses.extend((volumes.affected_count > 0).then_some(volumes));
        departure
    }

    /// The tasks that must end before an agent is drained, and the reason if they do not move.
    pub fn drain_progress(&self, agent: &AgentId) -> Departure {
        let is_pending = self.agents.contains_key(agent) && !self.is_drained(agent);
        self.progress_of(is_pending.then_some(agent).into_iter())
    }

    fn progress_of<'a>(&self, agents: impl Iterator<Item = &'a AgentId>) -> Departure {
        let (mut pending, mut obstacle) = (0, None);
        for id in agents {
            let agent = &self.agents[id];
            let live = || agent.tasks.values().filter(|report| report.is_live());
            let own = (live().count() as u64).max(agent.containers.len() as u64);
            let blocked = if !self.is_draining(id) {
                Some("the node is not draining".to_string())
            } else if agent.session.is_none() || own > 0 && agent.link.is_none() {
                Some("its agent is not connected".to_string())
            } else {
                live().find_map(|report| self.why_it_stays(report))
            };
            pending += own.max(blocked.is_some().into());
            obstacle = obstacle.or(blocked);
        }
        let tasks = if pending == 1 { "task" } else { "tasks" };
        let progress = match obstacle {
            _ if pending == 0 => String::new(),
            Some(why) => format!("{pending} {tasks} to move; {why}"),
            None => format!("{pending} {tasks} to move"),
        };
        Departure::new(pending, progress, Vec::new())
    }

    /// Why a task on a draining agent is not about to end.
    fn why_it_stays(&self, report: &Report) -> Option<String> {
        let key = &report.task.key;
        self.wanted_slot(key)?;
        let (app, instance) = self.instance_of(key)?;
        let name = &app.spec.name;
        if app.home(instance).is_some() {
            return Some(format!(
                "{name} has a volume here: stop it, or run `synod tasks restart {name} --abandon-volumes`"
            ));
        }
        if app.is_periodic() {
            return Some(format!("a run of {name} has not ended"));
        }
        if app.spec.restart == Restart::Never {
            return Some(format!(
                "{name} is never restarted: wait for its end, or run `synod tasks stop {name}`"
            ));
        }
        Some(match self.slot_of(key) {
            Some(_) => format!("no other agent takes {name}: see `synod tasks explain {name}`"),
            None => format!("a new task of {name} is not running and healthy yet"),
        })
    }
}

fn affecting(problem: Problem, names: Vec<String>) -> Problem {
    problem.affecting(names.len() as u64, names)
}
