//! Instances are spread over racks and machines, and avoid the places where they have failed.

use synod_tasks_core::{AppSpec, Order};
use synod_tasks_sim::{Program, Simulation, app, resources};

/// Adds instances one by one, and returns the tasks on each machine after each.
fn grow(sim: &mut Simulation, instances: u32) -> Vec<Vec<usize>> {
    sim.order(&Order::run(app("web", 0).into())).unwrap();
    let steps = (1..=instances).map(|count| {
        sim.order(&Order::Scale("web".into(), count)).unwrap();
        sim.pass(500);
        sim.tasks_per_machine()
    });
    steps.collect()
}

#[test]
fn instances_alternate_between_racks_and_then_between_machines() {
    let places = [("a", "m0"), ("a", "m1"), ("a", "m2"), ("b", "m3")];
    let mut sim = Simulation::with_topology(&places);
    for tasks in grow(&mut sim, 6) {
        let (rack_a, rack_b) = (&tasks[..3], tasks[3]);
        assert!(rack_a.iter().sum::<usize>().abs_diff(rack_b) <= 1, "{tasks:?}");
        assert!(rack_a.iter().all(|count| *count <= 1), "{tasks:?}");
    }
    assert!(sim.explain("web").contains("spread over 4 of 4 machines in 2 of 2 racks"));

    let mut sim = Simulation::with_topology(&places);
    sim.order(&Order::run(app("web", 6).into())).unwrap();
    sim.pass(500);
    assert_eq!(sim.tasks_per_machine(), [1, 1, 1, 3]);
}

#[test]
fn agents_that_share_a_host_count_as_one_machine() {
    let mut sim = Simulation::with_topology(&[("a", "x"), ("a", "x"), ("a", "x"), ("a", "y")]);
    assert_eq!(grow(&mut sim, 6)[5], [1, 1, 1, 3]);
}

#[test]
fn the_tasks_of_other_apps_do_not_crowd_an_app_onto_one_machine() {
    let mut sim = Simulation::with_topology(&[("a", "x"), ("b", "y")]);
    let pinned = AppSpec { attributes: vec![("rack".into(), "a".into())], ..app("db", 3) };
    sim.order(&Order::run(pinned.into())).unwrap();
    assert_eq!(grow(&mut sim, 2), [[3, 1], [4, 1]]);
}

#[test]
fn a_broken_machine_is_avoided_until_its_penalty_expires() {
    let mut sim = Simulation::new(&vec![resources(4, 4_000); 2]);
    sim.world_mut().machines[0].fault = Some(Program::Crashing);
    sim.order(&Order::run(Program::Good.app("web", 2, 1).into())).unwrap();
    sim.pass(3_000);
    assert_eq!((sim.tasks_per_machine(), sim.launch_count()), (vec![0, 2], 3));
    let why = sim.explain("web");
    assert!(why.contains("m0 is the last choice for 29") && why.contains("ports:[1-1]"), "{why}");

    sim.world_mut().machines[0].fault = None;
    sim.pass(300_000);
    assert!(!sim.explain("web").contains("last choice"));
    sim.order(&Order::Scale("web".into(), 3)).unwrap();
    sim.pass(500);
    assert_eq!(sim.tasks_per_machine(), [1, 2]);
}

#[test]
fn a_single_machine_gets_retries_on_other_ports() {
    let mut sim = Simulation::new(&[resources(4, 4_000)]);
    sim.world_mut().machines[0].occupied_ports = [1, 2].into();
    sim.order(&Order::run(Program::Good.app("web", 1, 1).into())).unwrap();
    sim.pass(5_000);
    let ports = sim.world().machines[0].running().flat_map(|task| task.resources.ports()).collect();
    assert_eq!((ports, sim.launch_count()), (vec![3], 3));
}

#[test]
fn an_app_waits_for_an_offer_instead_of_returning_to_a_broken_machine() {
    let mut sim = Simulation::new(&vec![resources(4, 4_000); 2]);
    sim.world_mut().machines[0].fault = Some(Program::Crashing);
    sim.drain(&[2]);
    sim.order(&Order::run(Program::Good.app("web", 1, 1).into())).unwrap();
    sim.add_framework("*", None);
    sim.drain(&[]);
    sim.pass(8_000);
    assert_eq!(sim.tasks_per_machine(), [0, 1]);
}
