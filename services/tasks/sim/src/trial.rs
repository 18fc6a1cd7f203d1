//! The run of one seed: two master nodes, three machines, two frameworks and four apps.
//!
//! The plan's mix breaks nodes, disks and links. The models add elections, drains, reboots, steps
//! of wall clocks, and executors and schedulers that die.
//! An operator updates, scales and rolls back one of the apps.
//! Then all faults stop, and the cluster must recover and complete an update.

use std::sync::Arc;
use std::time::Duration;

use synod_engine::Without;
use synod_error::{ErrorMessage, message};
use synod_sim::{Mix, Plan, Run, Transport, Verdict};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{BUILT_IN, Cluster, MaintenanceOrder, Order, Policy, RolloutState};

use crate::checker::require;
use crate::operator::{SERVICE, SERVICE_INSTANCES, service};
use crate::unattended::{DATABASE, PERIODIC};
use crate::world::SCHEDULERS;
use crate::{Program, Simulation, app, resources, settings};

/// The mixes of faults that the cluster manager survives.
pub const MIXES: &[Mix] = &[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS];

/// The supported transports. Agents and schedulers rely on ordered connections.
pub const TRANSPORTS: &[Transport] = &[Transport::Sessions];

/// Coverage points that a set of runs must reach.
pub const POINTS: &[&str] = &[
    "a task was reported running",
    "a task finished",
    "a task failed",
    "a task was killed",
    "a task was dropped",
    "a task was unreachable",
    "a task was gone with its agent",
    "a replaced scheduler was refused",
    "an update was repeated",
    "an agent restarted a task without a master",
    "a reboot ended executors",
    "a node drained",
    "an agent was drained by request",
    "an app was scaled",
    "an update was completed under faults",
    "a failed update was rolled back",
    "a new master continued an update",
    "an old task stopped first to make room",
    "a connection reached its app",
    "an old route named the port of another app",
    "an instance returned to its volume",
    "a periodic app ran",
    "a wall clock stepped back",
    "a deposed leader received an input",
    "a proposal was committed under a later leader",
    "crash between write and sync",
    "partition",
];

/// Timeouts that the longest partitions of the mixes exceed.
const POLICY: Policy = Policy { unreachable_ms: 3_000, gone_ms: 4_000, offer_ms: 3_000 };
/// The app that runs beside the frameworks.
pub(crate) const APP: &str = "web";
pub(crate) const INSTANCES: u32 = 2;
/// Maximum seconds until all killed tasks have ended and the app is complete.
const KILL_SECONDS: usize = 60;
const UPDATE_SECONDS: usize = 60;
pub(crate) const SURVIVES_BROKEN_MACHINE: &str = "one broken machine does not fail an update";

pub fn run(plan: Plan, rules: Without) -> Run {
    let is_supported = TRANSPORTS.contains(&plan.transport);
    let mut simulation =
        Simulation::with_plan(plan, rules, POLICY, 2, &vec![resources(4, 1_000); 3]);
    let result = match is_supported {
        true => Verdict::guard(|| simulation.run_trial()),
        false => Err(Verdict::Undecided("the cluster manager needs sessions".into())),
    };
    let mut run = simulation.sim.made();
    if let Err(verdict) = result {
        if let Some(decisions) = &mut run.decisions {
            decisions.ended = verdict.name();
        }
        run.report.verdict = verdict;
    }
    run
}

impl Simulation {
    fn run_trial(&mut self) {
        {
            let mut world = self.world_mut();
            world.is_random = true;
            for role in ["a", "b"] {
                world.add_framework(role, Some(resources(1, 100)));
            }
            world.add_scheduler(0, true);
            // A framework may be without a scheduler for long, and must not be removed.
            for framework in &mut world.frameworks {
                framework.info.failover_ms = u64::MAX;
            }
        }
        self.sim.run_events();
        if self.sim.verdict().is_sound() {
            let missing = self.recover().and_then(|schedulers| self.kill_all(&schedulers));
            let missing = missing.and_then(|()| self.update_beside_a_broken_machine());
            if let Err(missing) = missing
                && self.sim.verdict().is_sound()
            {
                self.sim.stuck(missing.to_string());
            }
        }
    }

    fn wait(&mut self, seconds: u64) {
        self.sim.run_for(Duration::from_secs(seconds));
    }

    /// Stops all faults and launches. Each framework gets a new scheduler, which must learn exactly
    /// which of its tasks run. Returns those schedulers, in the order of their frameworks.
    fn recover(&mut self) -> Result<Vec<usize>, ErrorMessage> {
        let frameworks = {
            let mut world = self.world_mut();
            world.is_random = false;
            world.set_draining(&[]);
            world.frameworks.iter_mut().for_each(|framework| framework.task_size = None);
            world.frameworks.len()
        };
        self.sim.calm();
        self.correct_clocks();
        self.wait(1);
        self.on(SCHEDULERS, |host| {
            (0..host.world.schedulers.len()).for_each(|scheduler| host.kill_scheduler(scheduler));
        });
        // Clogged and late packets are still in flight, and agents may still time out.
        self.wait(8);
        let view = self.look()?;
        for agent in view.agents.keys().filter(|agent| view.is_deactivated(agent)) {
            let order = Order::Maintenance(MaintenanceOrder::Reactivate(agent.clone()));
            self.ask(&|link| Input::Order(link, order.clone()));
        }
        let schedulers: Vec<_> =
            (0..frameworks).map(|index| self.world_mut().add_scheduler(index, false)).collect();
        // Long enough for the master to repeat all pending updates.
        self.wait(12);
        for &scheduler in &schedulers {
            self.on(SCHEDULERS, move |host| host.reconcile(scheduler));
        }
        self.wait(2);
        self.check_updates();
        let (world, mut running) = (self.world(), self.running());
        running.retain(|task| {
            ![APP, SERVICE, DATABASE, PERIODIC].iter().any(|app| task.starts_with(app))
        });
        let live = world.frameworks.iter().flat_map(|framework| framework.live.keys());
        let mut live: Vec<_> = live.map(ToString::to_string).collect();
        live.sort();
        match live == running {
            true => Ok(schedulers),
            false => Err(message!("the schedulers know of {live:?}, but {running:?} run")),
        }
    }

    /// Kills all tasks of the frameworks. In the end, only the instances of apps may run.
    fn kill_all(&mut self, schedulers: &[usize]) -> Result<(), ErrorMessage> {
        // In some runs, the first agent dies before its kills take effect, and the kills are not
        // repeated.
        let is_interrupted = self.on(SCHEDULERS, |host| host.context.rng().chance(250_000));
        self.world_mut().machines[0].ignores_kills = is_interrupted == Some(true);
        for (framework, &scheduler) in schedulers.iter().enumerate() {
            self.on(SCHEDULERS, move |host| {
                for task in host.world.frameworks[framework].live.clone().into_keys() {
                    host.kill(scheduler, task);
                }
            });
        }
        self.wait(2);
        if std::mem::take(&mut self.world_mut().machines[0].ignores_kills) {
            self.kill_agent(0);
            self.start_agent(0);
        }
        let stops = [DATABASE, PERIODIC].map(|name| Order::Scale(name.into(), 0));
        let starts = [Order::run(app(APP, INSTANCES).into()), Order::Scale(APP.into(), INSTANCES)];
        for order in stops.into_iter().chain(starts) {
            self.ask(&|link| Input::Order(link, order.clone()));
        }
        let mut result = Ok(());
        for _ in 0..KILL_SECONDS {
            self.wait(1);
            result = self.check_only_app_runs();
            if result.is_ok() || !self.sim.verdict().is_sound() {
                break;
            }
        }
        self.wait(1);
        self.check_updates();
        result
    }

    /// Applies a good version while one machine breaks every task. The update must complete, and
    /// leave exactly its own tasks.
    fn update_beside_a_broken_machine(&mut self) -> Result<(), ErrorMessage> {
        self.on(SCHEDULERS, |host| {
            let draw = host.context.rng().below(6) as usize;
            host.world.machines.iter_mut().for_each(|machine| machine.fault = None);
            host.world.machines[draw / 2].fault =
                Some([Program::Crashing, Program::Hanging][draw % 2]);
        });
        let spec = service(Program::Good, SERVICE_INSTANCES, u64::MAX, false);
        let order = Order::apply(spec.into(), settings(2, 0));
        self.ask(&|link| Input::Order(link, order.clone()));
        let mut missing = String::new();
        for _ in 0..UPDATE_SECONDS {
            self.wait(1);
            let view = self.look()?;
            let app = view.registry.apps.get(&SERVICE.into());
            let rollout = app.and_then(|app| view.rollout(app)).ok_or("the apply was lost")?;
            let mut running = self.running();
            running.retain(|task| task.starts_with(SERVICE));
            if rollout.state == RolloutState::Done && running.len() == SERVICE_INSTANCES as usize {
                return Ok(());
            }
            missing = format!("the last update should end, but {running:?} run: {rollout:?}");
            if let Some(reason) = rollout.reason {
                let result = require(false, SURVIVES_BROKEN_MACHINE, reason);
                self.on(SCHEDULERS, move |host| host.check(result));
            }
        }
        Err(missing.into())
    }

    fn look(&mut self) -> Result<Arc<Cluster>, ErrorMessage> {
        match self.ask(&Input::Look) {
            Some(Output::View(view)) => Ok(view),
            _ => Err("no master answers".into()),
        }
    }

    /// Checks the tasks of everything but the service.
    fn check_only_app_runs(&mut self) -> Result<(), ErrorMessage> {
        let view = self.look()?;
        let known = view.tasks().map(|(_, report)| &report.task.key);
        let known: Vec<_> = known.filter(|key| !key.1.starts_with(SERVICE)).collect();
        let mut running = self.running();
        running.retain(|task| !task.starts_with(SERVICE));
        let is_done = [known.len(), running.len()] == [INSTANCES as usize; 2]
            && known.iter().all(|key| &*key.0 == BUILT_IN)
            && running.iter().all(|task| task.starts_with(APP));
        match is_done {
            true => Ok(()),
            false => Err(message!(
                "only {INSTANCES} instances should be left, but {running:?} run and the master lists {known:?}"
            )),
        }
    }

    fn check_updates(&mut self) {
        self.on(SCHEDULERS, |host| host.check(host.world.checker.check_updates()));
        // The simulator reports a violation with its next event.
        self.wait(1);
    }
}
