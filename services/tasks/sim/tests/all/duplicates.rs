//! Two processes with the id of one agent, and two apps with one name in DNS.

use std::sync::Arc;

use synod_tasks_core::{AgentInfo, Order, Refusal, Registration};
use synod_tasks_sim::{Simulation, app, resources};

/// A machine that runs an app, and the registration of its copy on another machine.
fn with_copy() -> (Simulation, Registration) {
    let mut sim = Simulation::new(&[resources(4, 4_000)]);
    let original = sim.registration(0);
    let info = Arc::new(AgentInfo { hostname: "copy".into(), ..(*original.info).clone() });
    sim.order(&Order::run(app("web", 1).into())).unwrap();
    sim.pass(1_000);
    (sim, Registration { info, session: (1, 100), ..original })
}

/// Registers twice a second, as an agent does whose links are closed.
fn keep_registering(sim: &mut Simulation, copy: &Registration, seconds: u64) {
    for _ in 0..2 * seconds {
        sim.deliver(copy.clone());
        sim.pass(500);
    }
}

fn names_a_copy(sim: &mut Simulation) -> bool {
    sim.view().health().problems.iter().any(|problem| problem.kind == "agents_duplicated")
}

fn host(sim: &mut Simulation, agent: &Registration) -> String {
    sim.view().admission(&agent.id).info.hostname.to_string()
}

#[test]
fn a_copy_of_an_agent_is_named_and_the_original_keeps_its_task() {
    let (mut sim, copy) = with_copy();
    keep_registering(&mut sim, &copy, 5);
    assert!(names_a_copy(&mut sim));

    // The copy reaches the next master first.
    sim.kill_agent(0);
    sim.change_master();
    keep_registering(&mut sim, &copy, 1);
    sim.start_agent(0);
    keep_registering(&mut sim, &copy, 5);
    assert_eq!(host(&mut sim, &copy), "m0");
    assert_eq!((sim.running(), sim.launch_count()), (vec!["web.0.1".into()], 1));
}

#[test]
fn an_agent_moves_to_another_machine_while_its_old_link_is_half_open() {
    let (mut sim, moved) = with_copy();
    sim.pause_agent(0, 60_000);
    keep_registering(&mut sim, &moved, 4);
    assert_eq!(host(&mut sim, &moved), "copy");
    assert!(!names_a_copy(&mut sim));
}

#[test]
fn the_original_returns_after_a_copy_that_was_started_more_often() {
    let (mut sim, copy) = with_copy();
    sim.kill_agent(0);
    keep_registering(&mut sim, &Registration { session: (6, 1), ..copy.clone() }, 4);
    assert_eq!(host(&mut sim, &copy), "copy");

    sim.start_agent(0);
    sim.pass(30_000);
    assert_eq!(host(&mut sim, &copy), "m0");
}

#[test]
fn delayed_registrations_are_no_copy() {
    let mut sim = Simulation::new(&[resources(4, 4_000)]);
    let delayed = sim.registration(0);
    for _ in 0..3 {
        sim.deliver(delayed.clone());
        sim.pass(5_000);
    }
    assert!(!names_a_copy(&mut sim));
}

#[test]
fn a_name_that_differs_from_another_only_in_case_is_refused() {
    let (mut sim, _) = with_copy();
    let refusal = sim.order(&Order::run(app("Web", 1).into())).unwrap_err();
    assert!(matches!(&refusal, Refusal::Conflict(why) if why.contains("web")), "{refusal}");
}
