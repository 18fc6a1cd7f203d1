//! Two more apps of the random runs, and their invariants: one with a volume and a fixed port, and a
//! periodic one.

use std::collections::{BTreeMap, BTreeSet};

use synod_engine::Violation;
use synod_tasks_core::{
    AppOptions, AppSpec, Order, Resource, Resources, Restart, RolloutState, Schedule, Task,
};

use crate::checker::require;
use crate::clock::MAX_PAUSE_MS;
use crate::world::Host;
use crate::{Program, app, settings};

pub(crate) const DATABASE: &str = "store";
pub(crate) const PERIODIC: &str = "cron";
const ONE_RUN: &str = "a scheduled time starts at most one run";
/// Interval between the scheduled times.
const PERIOD_MS: u64 = 3_000;

#[derive(Default)]
pub(crate) struct Unattended {
    /// The machine on which each instance of the database first ran.
    homes: BTreeMap<String, usize>,
    /// The scheduled times for which the log has started a run.
    times_ms: BTreeSet<u64>,
    /// The latest time that the log has marked as handled.
    handled_ms: u64,
    /// Number of runs in the log, and of their tasks that have started.
    logged_runs: u64,
    started_runs: u64,
}

/// Resources without CPU, because the frameworks take all of it.
fn small() -> Resources {
    Resources::from_iter([Resource::scalar("mem", 10_000)])
}

fn database(build: u64) -> Order {
    let spec = Program::Good.app(DATABASE, 2, build);
    let json = spec.json.replace('}', r#","synod":{"volume":"data"}}"#).into();
    let spec = AppSpec { role: DATABASE.into(), resources: small(), json, ..spec };
    let mut options = AppOptions::default();
    options.port = Some(5_432);
    Order::Apply { spec: spec.into(), settings: settings(1, 0), options }
}

fn periodic() -> Order {
    let spec = AppSpec {
        role: PERIODIC.into(),
        resources: small(),
        restart: Restart::Never,
        ..app(PERIODIC, 1)
    };
    let mut options = AppOptions::default();
    options.schedule = Some(Schedule { cron: "*/3 * * * * *".into(), time_zone: "UTC".into() });
    Order::Apply { spec: spec.into(), settings: settings(1, 0), options }
}

impl Host<'_, '_> {
    /// The orders for these apps in one tick of the leader.
    pub(crate) fn unattended_orders(&mut self) -> Vec<Order> {
        if !self.world.is_random {
            return Vec::new();
        }
        let apps = &self.world.checker.availability.registry().apps;
        let has_both = [DATABASE, PERIODIC].iter().all(|name| apps.contains_key(&(*name).into()));
        let mut orders = Vec::new();
        if !has_both || self.chance(2) {
            orders.extend([database(self.context.rng().below(2)), periodic()]);
        } else if self.chance(1) {
            orders.push(Order::Scale(DATABASE.into(), self.context.rng().below(3) as u32));
        }

        // Each scheduled time is reported several times, and to each master.
        if self.chance(30) {
            let now_ms = self.read_clocks().wall_ms;
            orders.push(Order::Trigger(PERIODIC.into(), now_ms / PERIOD_MS * PERIOD_MS));
        }
        orders
    }

    /// Checks the database after a commit. No order asks for its rollback.
    pub(crate) fn check_database(&self) -> Result<(), Violation> {
        let app = self.world.checker.availability.registry().apps.get(&DATABASE.into());
        let latest = app.and_then(|app| app.history().next());
        require(
            latest.is_none_or(|update| update.state != RolloutState::RollingBack),
            "an app with a volume is rolled back only on request",
            latest,
        )
    }

    /// Checks the runs after a commit.
    pub(crate) fn check_runs(&mut self) -> Result<(), Violation> {
        let checker = &mut self.world.checker;
        let app = checker.availability.registry().apps.get(&PERIODIC.into());
        let Some(runs) = app.and_then(|app| app.runs()) else { return Ok(()) };
        let Unattended { times_ms, handled_ms, logged_runs, .. } = &mut checker.unattended;
        // Only a clock that is set back this far may repeat the later times.
        if std::mem::replace(handled_ms, runs.handled_ms) > runs.handled_ms + MAX_PAUSE_MS {
            times_ms.retain(|time_ms| *time_ms < runs.handled_ms);
        }
        let is_new_run = std::mem::replace(logged_runs, runs.count) < runs.count;
        require(!is_new_run || times_ms.insert(runs.handled_ms), ONE_RUN, runs)
    }

    /// Checks a task that has just started on a machine.
    pub(crate) fn check_unattended(
        &mut self,
        machine: usize,
        task: &Task,
    ) -> Result<(), Violation> {
        let Unattended { homes, logged_runs, started_runs, .. } =
            &mut self.world.checker.unattended;
        if *task.name == *PERIODIC {
            self.context.reached("a periodic app ran");
            *started_runs += 1;
            return require(started_runs <= logged_runs, ONE_RUN, &task.key);
        }
        if *task.name != *DATABASE {
            return Ok(());
        }
        let (instance, _) = task.key.1.rsplit_once('.').expect("the id ends with a number");
        let home = homes.insert(instance.into(), machine);
        if home.is_some() {
            self.context.reached("an instance returned to its volume");
        }
        require(
            home.is_none_or(|home| home == machine),
            "an instance stays with its volume",
            &task.key,
        )
    }
}
