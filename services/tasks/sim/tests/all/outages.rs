//! Tasks that end while their agent has no master, and runs that reach their time limit.

use synod_tasks_core::agent::Input;
use synod_tasks_core::{AppOptions, AppSpec, Order, Restart, Schedule, ToAgent};
use synod_tasks_sim::Program::Good;
use synod_tasks_sim::{POLICY, Simulation, app, resources, settings};

const TASK: &str = "web.0.1";

fn submit(sim: &mut Simulation, spec: AppSpec, options: &AppOptions) {
    sim.order(&Order::Apply {
        spec: spec.into(),
        settings: settings(1, 0),
        options: options.clone(),
    })
    .unwrap();
}

/// Runs [`TASK`] on the first of two machines.
fn start(restart: Restart, options: &AppOptions) -> Simulation {
    let mut sim = Simulation::with_stopped_agents(&vec![resources(4, 4_000); 2], &[1]);
    submit(&mut sim, AppSpec { restart, ..Good.app("web", 1, 1) }, options);
    sim.start_agent(1);
    sim.pass(5_000);
    assert_eq!(sim.running(), [TASK]);
    sim
}

fn restarts(sim: &mut Simulation) -> u32 {
    sim.view().tasks().map(|(_, report)| report.status.restarts()).sum()
}

#[test]
fn an_agent_restarts_a_task_only_without_a_master_and_reports_the_count() {
    let mut sim = start(Restart::Always, &AppOptions::default());
    // The agent does not know yet that its master is out of reach.
    sim.isolate(0);
    sim.finish(TASK);
    sim.pass(10_000);
    assert_eq!(sim.running(), [TASK]);

    // The permit is in the journal, and the executor keeps the end.
    sim.kill_agent(0);
    sim.finish(TASK);
    sim.start_agent(0);
    sim.pass(4_000);
    assert_eq!(sim.running(), [TASK]);

    sim.heal();
    sim.pass(5_000);
    assert_eq!((sim.running(), restarts(&mut sim)), (vec![TASK.into()], 2));
    assert!(sim.view().registry.apps[&"web".into()].slots[&0].is_ready());

    sim.finish(TASK);
    sim.pass(3_000);
    assert_eq!(sim.running(), ["web.0.2"]);
}

#[test]
fn restarts_slow_down_and_go_on_for_a_long_outage() {
    let mut sim = start(Restart::Always, &AppOptions::default());
    sim.isolate(0);
    sim.pass(10_000);
    // The updates of these restarts exceed the agent's queue.
    for pause_ms in [2_000, 4_000, 8_000, 16_000].into_iter().chain([30_000; 40]) {
        sim.finish(TASK);
        sim.pass(pause_ms - 500);
        assert_eq!(sim.tasks_per_machine()[0], 0);
        sim.pass(1_500);
        assert_eq!(sim.tasks_per_machine()[0], 1);
    }

    // The agent was declared gone, so only the replacement stays.
    sim.heal();
    sim.pass(10_000);
    assert_eq!(sim.running(), ["web.0.2"]);
}

#[test]
fn the_restart_policy_applies_without_a_master() {
    for restart in [Restart::OnFailure, Restart::Never] {
        let mut sim = start(restart, &AppOptions::default());
        sim.isolate(0);
        sim.finish(TASK);
        sim.pass(12_000);
        assert_eq!(sim.running(), [""; 0], "{restart:?}");
    }
}

#[test]
fn a_task_that_may_have_been_replaced_is_not_restarted() {
    let (mut sim, mut options) =
        (start(Restart::Always, &AppOptions::default()), AppOptions::default());
    // The setting reaches a task that already runs.
    options.replace_after_ms = Some(10_000);
    submit(&mut sim, Good.app("web", 1, 1), &options);
    sim.isolate(0);
    sim.finish(TASK);
    sim.pass(10_000);
    assert_eq!(sim.running(), [TASK]);

    sim.pass(POLICY.unreachable_ms);
    sim.finish(TASK);
    sim.pass(8_000);
    assert_eq!(sim.running(), ["web.0.2"]);
}

#[test]
fn an_agent_that_a_master_refuses_restarts_nothing() {
    let mut sim = start(Restart::Always, &AppOptions::default());
    sim.isolate(0);
    sim.send_to_agent(0, Input::Master(ToAgent::Refused("another cluster".into())));
    sim.pass(1_000);
    sim.finish(TASK);
    sim.pass(12_000);
    assert_eq!(sim.tasks_per_machine()[0], 0);
}

#[test]
fn a_stop_or_an_update_during_the_outage_wins() {
    let update = Order::apply(Good.app("web", 1, 2).into(), settings(1, 0));
    for (order, expected) in [(Order::Scale("web".into(), 0), vec![]), (update, vec!["web.0.2"])] {
        let mut sim = start(Restart::Always, &AppOptions::default());
        sim.isolate(0);
        sim.finish(TASK);
        sim.pass(10_000);
        sim.order(&order).unwrap();
        sim.change_master();
        assert_eq!(sim.tasks_per_machine()[0], 1);
        sim.heal();
        sim.pass(10_000);
        assert_eq!(sim.running(), expected);
    }
}

#[test]
fn a_run_ends_at_its_time_limit_whichever_masters_watch_it() {
    let (mut sim, mut options) = (Simulation::new(&[resources(4, 4_000)]), AppOptions::default());
    let report = AppSpec { restart: Restart::OnFailure, ports: 0, ..app("report", 1) };
    options.time_limit_ms = Some(10_000);
    let refused = sim.order(&Order::Run { spec: report.clone().into(), options: options.clone() });
    assert!(refused.unwrap_err().to_string().contains("needs a schedule"));
    options.schedule = Some(Schedule { cron: "* * * * *".into(), time_zone: "UTC".into() });
    options.owner = Some("ann:1".into());
    submit(&mut sim, report, &options);

    for run in 1..=2 {
        let trigger = Order::Trigger("report".into(), sim.view().now_ms);
        sim.order(&trigger).unwrap();
        sim.pass(6_000);
        sim.change_master();
        sim.pass(2_000);
        assert_eq!(sim.running().len(), 1);
        assert!(!sim.explain("report").contains("time_limit"));

        sim.pass(3_000);
        assert_eq!(sim.running().len(), 0);
        sim.change_master();
        sim.pass(5_000);
        assert_eq!(sim.launch_count(), run, "a stopped run is not repeated");
        assert!(sim.explain("report").contains("the last run reached its time_limit"));
    }
    assert_eq!(sim.view().registry.apps[&"report".into()].options(), &options);
}
