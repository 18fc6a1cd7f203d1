//! Tasks that name a user, on an agent of the first release, which would ignore it.

use synod_tasks_core::{AppSpec, Operation, Order, State, TaskSpec};
use synod_tasks_sim::{Simulation, app, resources, task};

fn as_user(name: &str) -> String {
    format!(r#"{{"command":{{"user":"{name}"}}}}"#)
}

#[test]
fn an_app_with_a_user_waits_for_a_newer_agent() {
    let mut sim = Simulation::with_old_agent();
    for (name, user) in [("named", "nobody"), ("plain", "")] {
        let spec = AppSpec { json: as_user(user).into(), ..app(name, 1) };
        sim.order(&Order::Run(spec.into())).unwrap();
    }
    sim.pass(4_000);
    assert_eq!(sim.running(), ["plain.0.1"]);
    assert!(sim.explain("named").contains("too old"));
}

#[test]
fn a_task_of_a_framework_is_refused_unless_it_names_root() {
    for (user, is_refused) in [("nobody", true), ("root", false), ("", false)] {
        let mut sim = Simulation::with_old_agent();
        let scheduler = sim.add_framework("*", None);
        sim.pass(2_000);
        let agent = sim.agent_id(0);
        let spec = TaskSpec { json: as_user(user).into(), ..task("a", &agent, resources(1, 100)) };
        sim.accept(scheduler, &agent, vec![Operation::Launch(spec)]);
        sim.pass(2_000);
        let expected = if is_refused { State::Error } else { State::Running };
        assert_eq!(sim.states("a").last(), Some(&expected), "{user}");
    }
}
