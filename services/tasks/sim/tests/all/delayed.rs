//! Registrations that reach a new master late, and journals that a crash has cut short.

use std::sync::Arc;

use synod_tasks_core::agent::{Agent, Effect, Input};
use synod_tasks_core::{Container, ContainerId, Launch, Order, State, Task, ToAgent, ToMaster};
use synod_tasks_sim::{Simulation, app, executor, resources};

/// Replaces the master while the first agent is down.
fn change_master_unseen(sim: &mut Simulation) {
    sim.kill_agent(0);
    sim.change_master();
    sim.pass(500);
}

#[test]
fn a_delayed_registration_does_not_drop_a_later_task_of_an_app() {
    let mut sim = Simulation::new(&[resources(4, 4_000)]);
    let delayed = sim.registration(0);
    sim.order(&Order::run(app("web", 1).into())).unwrap();
    sim.pass(1_000);
    change_master_unseen(&mut sim);
    sim.deliver(delayed);
    sim.start_agent(0);
    sim.pass(5_000);
    assert_eq!(sim.running(), ["web.0.1"]);
}

#[test]
fn a_task_from_a_delayed_registration_is_not_reported_dropped() {
    let mut sim = Simulation::with_framework(1);
    sim.launch("a", 0, None);
    sim.pass(1_000);
    let delayed = sim.registration(0);
    sim.finish("a");
    sim.pass(1_000);
    change_master_unseen(&mut sim);
    sim.deliver(delayed);
    sim.start_agent(0);
    sim.pass(2_000);
    assert_eq!(sim.states("a"), [State::Running, State::Finished, State::Gone]);
}

#[test]
fn a_launch_that_was_refused_just_before_a_crash_is_dropped() {
    let info = Simulation::new(&[resources(4, 4_000)]).registration(0).info;
    let (id, executor) = (ContainerId(1), executor());
    let container = Container { id, framework: "f".into(), role: "*".into(), executor }.into();
    let task = Arc::new(Task {
        key: ("f".into(), "a".into()),
        name: "a".into(),
        role: "*".into(),
        resources: resources(1, 1),
        container: id,
        executor: None,
    });
    let tasks = vec![(task.clone(), "{}".into())];
    let launch = Launch { container, is_new: true, framework: "{}".into(), tasks, is_group: false };

    let mut agent = Agent::new(info.clone(), Vec::new(), 1, 0);
    agent.step(0, Input::Connected);
    agent.step(0, Input::Trouble(Some("the disk is full".into())));
    agent.step(0, Input::Master(ToAgent::Launch(launch.into())));
    let (mut records, _) = agent.take();
    records.pop();

    let mut agent = Agent::new(info, records, 2, 0);
    agent.step(0, Input::Connected);
    agent.step(0, Input::Master(ToAgent::Kill { task: task.key.clone(), grace_ms: None }));
    let is_dropped = |effect: &Effect| matches!(effect, Effect::Master(ToMaster::Report(report)) if report.status.state == State::Dropped);
    assert!(agent.take().1.iter().any(is_dropped));
}
