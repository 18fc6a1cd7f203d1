//! Operators deactivate and drain agents, and take machines down.

use synod_tasks_core::MaintenanceOrder::{
    self, Deactivate, Drain, Reactivate, Schedule, Start, Stop,
};
use synod_tasks_core::{
    DrainConfig, DrainState, MachineId, Order, Refusal, Standing, Unavailability, Window,
};
use synod_tasks_sim::{POLICY, Simulation, app, resources};

/// Enough time for an instance to move.
const MOVE_MS: u64 = 15_000;

fn order(sim: &mut Simulation, order: MaintenanceOrder) -> Result<(), Refusal> {
    sim.order(&Order::Maintenance(order))
}

fn machine(hostname: &str) -> MachineId {
    MachineId { hostname: Some(hostname.into()), ip: None }
}

fn schedule(machines: Vec<MachineId>) -> MaintenanceOrder {
    let unavailability = Unavailability { start_ns: 1, duration_ns: None };
    Schedule(vec![Window { machines, unavailability }])
}

/// The hosts `a` and `b`, with one instance of an app on each.
fn two_hosts() -> Simulation {
    let mut sim = Simulation::with_topology(&[("rack", "a"), ("rack", "b")]);
    sim.order(&Order::run(app("web", 2).into())).unwrap();
    sim.pass(MOVE_MS);
    assert_eq!(sim.tasks_per_machine(), [1, 1]);
    sim
}

#[test]
fn a_deactivated_agent_keeps_its_tasks_and_gets_no_new_ones() {
    let mut sim = two_hosts();
    let agent = sim.agent_id(0);
    order(&mut sim, Deactivate(agent.clone())).unwrap();
    sim.change_master();
    sim.pass(2_000);
    sim.order(&Order::Scale("web".into(), 6)).unwrap();
    sim.pass(MOVE_MS);
    assert_eq!(sim.tasks_per_machine(), [1, 4]);
    order(&mut sim, Reactivate(agent)).unwrap();
    sim.pass(MOVE_MS);
    assert_eq!(sim.tasks_per_machine(), [2, 4]);
}

#[test]
fn a_drained_agent_stays_drained_while_its_machine_is_off() {
    let mut sim = two_hosts();
    let agent = sim.agent_id(0);
    order(&mut sim, Drain(agent.clone(), DrainConfig::default())).unwrap();
    sim.pass(MOVE_MS);
    sim.power_off(0);
    sim.change_master();
    sim.pass(2 * (POLICY.unreachable_ms + POLICY.gone_ms));
    assert_eq!(sim.view().drain_state(&agent), Some(DrainState::Drained));
    assert!(sim.view().health().problems.is_empty());
    sim.start_agent(0);
    sim.order(&Order::Scale("web".into(), 3)).unwrap();
    sim.pass(MOVE_MS);
    assert_eq!((sim.agent_id(0), sim.tasks_per_machine()), (agent, vec![0, 3]));
}

#[test]
fn an_agent_that_is_drained_for_good_returns_only_when_it_is_reactivated() {
    let mut sim = two_hosts();
    let agent = sim.agent_id(0);
    order(&mut sim, Drain(agent.clone(), DrainConfig { max_grace_ms: None, marks_gone: true }))
        .unwrap();
    sim.pass(MOVE_MS);
    let view = sim.view();
    assert_eq!((view.admission(&agent).standing, view.agents.len()), (Standing::Gone, 1));
    assert_eq!((sim.tasks_per_machine(), view.health().problems.len()), (vec![0, 2], 0));
    order(&mut sim, Reactivate(agent)).unwrap();
    sim.pass(MOVE_MS);
    assert_eq!(sim.view().agents.len(), 2);
}

#[test]
fn a_machine_that_is_down_keeps_its_instance_until_the_replacement_runs() {
    let mut sim = two_hosts();
    order(&mut sim, schedule(vec![machine("a")])).unwrap();
    sim.pass(MOVE_MS);
    assert_eq!(sim.launch_count(), 2, "a schedule alone moves nothing");
    sim.world_mut().machines[1].blocks_subscriptions = true;
    order(&mut sim, Start(vec![machine("a")])).unwrap();
    sim.change_master();
    sim.pass(5_000);
    assert_eq!(sim.tasks_per_machine(), [1, 1]);
    sim.world_mut().machines[1].blocks_subscriptions = false;
    sim.pass(MOVE_MS);
    assert_eq!(sim.tasks_per_machine(), [0, 2]);
    order(&mut sim, Stop(vec![machine("a")])).unwrap();
    sim.order(&Order::Scale("web".into(), 3)).unwrap();
    sim.pass(MOVE_MS);
    assert_eq!(sim.tasks_per_machine(), [1, 2]);
}

#[test]
fn maintenance_is_refused_beyond_its_limit() {
    let mut sim = Simulation::new(&[resources(1, 100)]);
    let many = (0..=1_000).map(|number| machine(&number.to_string())).collect();
    let refusal = order(&mut sim, schedule(many)).unwrap_err();
    assert_eq!(refusal.to_string(), "at most 1000 machines may be listed");
}

#[test]
fn an_agent_that_was_declared_gone_returns_deactivated_under_its_new_id() {
    for is_drain in [false, true] {
        let mut sim = two_hosts();
        let old = sim.agent_id(0);
        sim.power_off(0);
        let request = match is_drain {
            true => Drain(old.clone(), DrainConfig::default()),
            false => Deactivate(old.clone()),
        };
        order(&mut sim, request).unwrap();
        sim.pass(POLICY.unreachable_ms + POLICY.gone_ms + 2_000);
        sim.change_master();
        sim.start_agent(0);
        sim.order(&Order::Scale("web".into(), 3)).unwrap();
        sim.pass(MOVE_MS);
        let new = sim.agent_id(0);
        assert_ne!(new, old);
        assert_eq!(sim.view().drain_state(&new), is_drain.then_some(DrainState::Drained));
        assert_eq!(sim.tasks_per_machine(), [0, 3]);
        order(&mut sim, Reactivate(new)).unwrap();
        sim.order(&Order::Scale("web".into(), 4)).unwrap();
        sim.pass(MOVE_MS);
        assert_eq!(sim.tasks_per_machine(), [1, 3]);
    }
}
