//! Resource allocation, the rest of freed ports, and the output of `explain` when nothing is allocated.

use synod_tasks_core::routes::REST_MS;
use synod_tasks_core::{AppSpec, Call, Operation, Order, Refusal, Resource, Resources};
use synod_tasks_sim::{POLICY, Simulation, app, resources};

/// Starts frameworks with these roles and task sizes, then adds the machine. Returns the final
/// number of tasks of each framework. A second machine of the same size stays stopped.
fn share(
    machine: Resources,
    frameworks: &[(&str, Resources)],
    orders: &[Order],
) -> (Simulation, Vec<usize>) {
    let mut sim = Simulation::with_stopped_agents(&[machine.clone(), machine], &[1]);
    sim.kill_agent(0);
    for (role, size) in frameworks {
        sim.add_framework(role, Some(size.clone()));
    }
    orders.iter().for_each(|order| sim.order(order).unwrap());
    sim.change_master();
    sim.pass(1_000);
    sim.start_agent(0);
    sim.pass(20_000);
    let counts = sim.world().frameworks.iter().map(|framework| framework.live.len()).collect();
    (sim, counts)
}

/// Ghodsi et al., section 4.1.
#[test]
fn dominant_shares_become_equal() {
    let frameworks = [("a", resources(1, 4_000)), ("b", resources(3, 1_000))];
    assert_eq!(share(resources(9, 18_000), &frameworks, &[]).1, [3, 2]);
}

#[test]
fn a_role_with_three_times_the_weight_gets_three_times_as_much() {
    let frameworks = [("a", resources(1, 1)), ("b", resources(1, 1))];
    assert_eq!(
        share(resources(12, 1_000), &frameworks, &[Order::Weights(vec![("a".into(), 3_000)])]).1,
        [9, 3]
    );
}

#[test]
fn a_quota_holds_also_while_a_new_master_waits_for_agents() {
    let quota =
        Order::Quotas(vec![("a".into(), vec![("cpus".into(), 2_000), ("mem".into(), 2_000)])]);
    let (mut sim, counts) = share(resources(8, 1_000), &[("a", resources(1, 1))], &[quota]);
    assert_eq!(counts, [2]);
    assert!(sim.explain("f0").contains("the role is at its quota of"), "{}", sim.explain("f0"));
    sim.kill_agent(0);
    sim.change_master();
    sim.start_agent(1);
    sim.pass(2_000);
    assert!(sim.explain("f0").contains("the new master still waits for agents"));
    assert_eq!(sim.running().len(), 2);
}

#[test]
fn what_is_reserved_is_for_one_role_under_any_master() {
    let mut sim = Simulation::new(&[resources(4, 4_000)]);
    let (agent, reserved) = (sim.agent_id(0), resources(3, 0).reserved_for(Some(&"db".into())));
    sim.order(&Order::Reserve(agent.clone(), reserved.clone())).unwrap();
    assert!(matches!(
        sim.order(&Order::Reserve(agent.clone(), reserved.clone())),
        Err(Refusal::Conflict(_))
    ));
    sim.change_master();
    sim.order(&Order::run(app("web", 2).into())).unwrap();
    sim.order(&Order::run(AppSpec { role: "db".into(), ..app("db", 1) }.into())).unwrap();
    sim.pass(1_000);
    assert_eq!(sim.running().len(), 2);
    assert!(sim.explain("web").contains("reserved for another role"));
    let db = sim.add_framework("db", None);
    sim.accept(
        db,
        &agent,
        vec![Operation::Unreserve(resources(2, 0).reserved_for(Some(&"db".into())))],
    );
    sim.pass(1_000);
    assert_eq!(sim.running().len(), 3);
}

#[test]
fn a_framework_that_never_answers_keeps_nobody_waiting_for_long() {
    let mut sim = Simulation::with_framework(3);
    assert_eq!(sim.world().schedulers[0].offers.len(), 3);
    sim.order(&Order::run(app("web", 1).into())).unwrap();
    assert!(
        sim.explain("web")
            .contains("3 of 3 agents: the required resources are offered to a framework")
    );
    sim.pass(1_500);
    assert_eq!(sim.running().len(), 1);
    sim.add_framework("*", Some(resources(1, 1)));
    sim.pass(POLICY.offer_ms + 2_000);
    assert_eq!(sim.running().len(), 12);
    assert!(sim.world().schedulers[0].offers.len() <= 1);
}

#[test]
fn what_is_declined_comes_again_later_or_when_it_is_asked_for() {
    let mut sim = Simulation::with_framework(1);
    let agent = sim.agent_id(0);
    sim.accept(0, &agent, Vec::new());
    sim.pass(1_500);
    assert!(sim.explain("f0").contains("has declined"));
    sim.pass(1_000);
    assert_eq!(sim.world().schedulers[0].offers.len(), 1);
    sim.call(0, Call::Suppress(Vec::new()));
    sim.accept(0, &agent, Vec::new());
    sim.pass(5_000);
    assert!(sim.explain("f0").contains("has suppressed offers"));
    sim.call(0, Call::Revive(Vec::new()));
    sim.pass(250);
    assert_eq!(sim.world().schedulers[0].offers.len(), 1);
}

#[test]
fn an_app_that_fits_nowhere_gets_a_reason_for_each_agent() {
    let mut sim = Simulation::new(&[resources(4, 4_000), resources(1, 4_000)]);
    let spec = AppSpec {
        resources: resources(3, 1),
        attributes: vec![("rack".into(), "1".into())],
        ..app("web", 1)
    };
    sim.order(&Order::run(spec.into())).unwrap();
    let why = sim.explain("web");
    assert!(
        why.contains("1 of 2 agents: the agent lacks rack=1")
            && why.contains("too small, by cpus:2"),
        "{why}"
    );
}

#[test]
fn ranges_are_united_and_cut() {
    let ports = |ranges: &[(u32, u32)]| {
        ranges.iter().map(|(a, b)| Resource::ports(*a, *b)).collect::<Resources>()
    };
    let all = ports(&[(5, 9), (0, 4), (20, u32::MAX), (7, 12)]);
    assert_eq!(all, ports(&[(0, 12), (20, u32::MAX)]));
    assert_eq!(
        all.without(&ports(&[(0, 0), (3, 25), (30, u32::MAX)])).to_string(),
        "ports:[1-2, 26-29]"
    );
    assert!(all.contains(&ports(&[(12, 12), (20, 21)])) && !all.contains(&ports(&[(12, 13)])));
}

/// Runs an app with this many ports, and stops it.
fn free_ports(sim: &mut Simulation, ports: u32) {
    sim.order(&Order::run(AppSpec { ports, ..app("shop", 1) }.into())).unwrap();
    sim.pass(2_000);
    sim.order(&Order::Scale("shop".into(), 0)).unwrap();
    while !sim.running().is_empty() {
        sim.pass(50);
    }
    sim.pass(250);
}

fn first_ports(sim: &Simulation) -> Vec<u32> {
    sim.world().machines[0].running().filter_map(|task| task.resources.ports().next()).collect()
}

#[test]
fn scarce_ports_rest_in_full_through_a_change_of_master_and_a_restart_of_the_agent() {
    let mut sim = Simulation::new(&[resources(4, 4_000)]);
    free_ports(&mut sim, 100);
    sim.order(&Order::run(app("internal", 1).into())).unwrap();
    assert!(sim.explain("internal").contains("the free ports still rest"));

    sim.change_master();
    sim.pass(2_000);
    sim.kill_agent(0);
    sim.change_master();
    sim.start_agent(0);
    sim.pass(REST_MS - 100);
    assert_eq!(sim.launch_count(), 1);
    sim.pass(4_000);
    assert_eq!(first_ports(&sim), [1]);
}

#[test]
fn an_agent_with_a_new_directory_rests_the_ports_of_the_earlier_one() {
    for has_predecessor in [true, false] {
        let mut sim = Simulation::with_stopped_agents(&vec![resources(4, 4_000); 2], &[1]);
        free_ports(&mut sim, 1);
        sim.power_off(0);
        sim.pass(500);
        match has_predecessor {
            true => sim.start_agent_in_place_of(1, 0),
            false => sim.start_agent(1),
        }
        sim.order(&Order::run(app("internal", 1).into())).unwrap();
        sim.pass(REST_MS - 1_000);
        assert_eq!(sim.running().is_empty(), has_predecessor);
        sim.pass(5_000);
        assert_eq!(sim.running().len(), 1);
    }
}

#[test]
fn the_master_does_not_vouch_for_a_port_that_has_a_new_agent() {
    let mut sim = Simulation::with_stopped_agents(&vec![resources(4, 4_000); 2], &[1]);
    sim.order(&Order::run(app("shop", 1).into())).unwrap();
    sim.pass(5_000);
    let counts = |sim: &mut Simulation| {
        let registry = sim.view().registry.clone();
        let shop = &registry.apps[&"shop".into()];
        (registry.ready_addresses(shop).len(), registry.vouched_claims(shop).len())
    };

    sim.power_off(0);
    assert_eq!(counts(&mut sim), (1, 1));
    sim.start_agent_in_place_of(1, 0);
    sim.pass(1_000);
    assert_eq!(counts(&mut sim), (1, 0));

    // Each new master waits for the earlier agent again, so its task outlasts the rest.
    let (earlier, task) = {
        let view = sim.view();
        let (agent, report) = view.tasks().next().unwrap();
        assert!(!view.is_port_reused(agent, &report.task));
        (agent.clone(), report.task.clone())
    };
    for _ in 0..20 {
        sim.change_master();
        sim.pass(1_000);
    }
    sim.order(&Order::run(app("internal", 1).into())).unwrap();
    sim.pass(1_000);
    assert_eq!(counts(&mut sim), (1, 0));
    assert!(sim.view().is_port_reused(&earlier, &task));
}

#[test]
fn a_resting_port_delays_neither_its_own_app_nor_one_that_can_get_another() {
    let mut sim = Simulation::new(&[resources(4, 4_000)]);
    free_ports(&mut sim, 99);
    sim.change_master();
    sim.pass(1_000);
    sim.order(&Order::run(app("internal", 1).into())).unwrap();
    sim.pass(1_000);
    assert_eq!(first_ports(&sim), [100]);
    sim.order(&Order::Scale("shop".into(), 1)).unwrap();
    sim.pass(1_000);
    assert_eq!(sim.running().len(), 2);
}

#[test]
fn frameworks_are_offered_a_port_only_after_its_rest() {
    let mut sim = Simulation::new(&[resources(4, 4_000)]);
    free_ports(&mut sim, 1);
    sim.add_framework("*", None);
    let is_offered = |sim: &Simulation| {
        let offers = &sim.world().schedulers[0].offers;
        offers.iter().any(|offer| offer.resources.ports().any(|port| port == 1))
    };
    assert!(!sim.world().schedulers[0].offers.is_empty() && !is_offered(&sim));
    sim.pass(REST_MS);
    assert!((0..40).any(|_| {
        sim.pass(250);
        is_offered(&sim)
    }));
}
