//! Agents fall silent, and schedulers ask what became of their tasks.

use synod_tasks_core::State::{
    self, Dropped, Finished, Gone, GoneByOperator, Killed, Lost, Running, Unknown, Unreachable,
};
use synod_tasks_core::{AgentId, Call, Order};
use synod_tasks_sim::{POLICY, Simulation, app};

/// Two machines; task `a` runs on the first.
fn running() -> Simulation {
    let mut sim = Simulation::with_framework(2);
    sim.launch("a", 0, None);
    sim.pass(1_000);
    sim
}

fn partitioned() -> Simulation {
    let mut sim = running();
    sim.isolate(0);
    sim.pass(POLICY.unreachable_ms + 500);
    assert_eq!(sim.states("a"), [Running, Unreachable]);
    sim
}

fn heal(sim: &mut Simulation) {
    sim.heal();
    sim.pass(6_000);
}

/// The states that reconciliation returns for these tasks, or for all.
fn ask(sim: &mut Simulation, tasks: &[(&str, Option<AgentId>)]) -> Vec<State> {
    sim.world_mut().frameworks[0].updates.clear();
    sim.call(
        0,
        Call::Reconcile(
            tasks.iter().map(|(task, agent)| ((*task).into(), agent.clone())).collect(),
        ),
    );
    sim.pass(500);
    let updates = sim.world().frameworks[0].updates.clone();
    assert!(updates.iter().all(|(_, status)| status.uuid.is_none()
        && status.reason.as_deref() == Some("REASON_RECONCILIATION")));
    updates.iter().map(|(_, status)| status.state).collect()
}

#[test]
fn a_task_is_unreachable_and_then_back() {
    let mut sim = partitioned();
    heal(&mut sim);
    assert_eq!((sim.states("a"), sim.launch_count()), (vec![Running, Unreachable, Running], 1));
}

#[test]
fn a_framework_that_is_not_partition_aware_receives_lost() {
    let mut sim = running();
    sim.world_mut().frameworks[0].info.is_partition_aware = false;
    sim.change_master();
    sim.pass(1_000);
    sim.isolate(0);
    sim.pass(POLICY.unreachable_ms + 500);
    heal(&mut sim);
    assert_eq!(sim.states("a"), [Running, Lost, Running]);
}

#[test]
fn an_end_behind_a_partition_is_reported_after_it() {
    let mut sim = partitioned();
    sim.finish("a");
    heal(&mut sim);
    assert_eq!(sim.states("a"), [Running, Unreachable, Finished]);
}

#[test]
fn a_new_master_knows_what_is_unreachable_and_reports_it_again() {
    let mut sim = partitioned();
    sim.change_master();
    sim.pass(1_000);
    assert_eq!(sim.states("a"), [Running, Unreachable, Unreachable]);
    assert_eq!(ask(&mut sim, &[("a", None)]), [Unreachable]);
    sim.kill(0, "a");
    heal(&mut sim);
    assert_eq!((sim.states("a").pop(), sim.running().len()), (Some(Killed), 0));
}

#[test]
fn an_agent_that_is_gone_ends_its_tasks_and_comes_back_as_another() {
    let mut sim = partitioned();
    let old = sim.agent_id(0);
    sim.pass(POLICY.gone_ms);
    assert_eq!(sim.states("a"), [Running, Unreachable, GoneByOperator]);
    assert_eq!(ask(&mut sim, &[("a", Some(old.clone()))]), [GoneByOperator]);
    heal(&mut sim);
    assert_eq!((sim.running().len(), sim.view().agents.len()), (0, 2));
    assert_ne!(sim.agent_id(0), old);
}

#[test]
fn an_instance_is_replaced_when_its_agent_is_gone_and_not_before() {
    let mut sim = Simulation::with_framework(2);
    sim.kill_scheduler(0);
    sim.order(&Order::run(app("web", 2).into())).unwrap();
    sim.pass(1_000);
    assert!(
        sim.world().machines.iter().all(|machine| machine.running().count() == 1),
        "they are spread"
    );
    sim.isolate(0);
    sim.change_master();
    sim.pass(10_000);
    assert_eq!(sim.launch_count(), 2);
    sim.order(&Order::MarkGone(sim.agent_id(0))).unwrap();
    heal(&mut sim);
    assert_eq!((sim.world().machines[1].running().count(), sim.running().len()), (2, 2));
}

#[test]
fn a_launch_that_never_arrived_is_dropped() {
    let mut sim = Simulation::with_framework(1);
    sim.isolate(0);
    sim.launch("a", 0, None);
    sim.pass(500);
    sim.kill_agent(0);
    sim.start_agent(0);
    heal(&mut sim);
    assert_eq!((sim.states("a"), sim.running().len()), (vec![Dropped], 0));
}

#[test]
fn reconciliation_reports_what_is_known() {
    let mut sim = running();
    let agent = Some(sim.agent_id(0));
    let tasks = [("a", None), ("x", None), ("x", Some("nobody".into())), ("x", agent)];
    assert_eq!(ask(&mut sim, &tasks), [Running, Unknown, Unknown, Gone]);
    assert_eq!(ask(&mut sim, &[]), [Running]);
    sim.finish("a");
    sim.pass(500);
    assert_eq!(ask(&mut sim, &[]), []);
}

#[test]
fn a_new_master_answers_once_the_agent_has_registered() {
    let mut sim = running();
    sim.kill_agent(0);
    sim.change_master();
    sim.pass(1_000);
    assert_eq!(ask(&mut sim, &[("a", None), ("x", None)]), []);
    sim.start_agent(0);
    sim.pass(1_000);
    assert_eq!((sim.states("a"), sim.states("x")), (vec![Running], vec![Unknown]));
}

#[test]
fn reconciliation_does_not_overtake_updates() {
    let mut sim = Simulation::with_framework(1);
    sim.world_mut().frameworks[0].acknowledges = false;
    sim.launch("a", 0, None);
    sim.pass(1_000);
    sim.finish("a");
    sim.pass(500);
    assert_eq!(ask(&mut sim, &[]), [Running]);
}

#[test]
fn a_kill_waits_for_an_agent_that_has_not_registered_with_this_master() {
    let mut sim = running();
    sim.kill_agent(0);
    sim.change_master();
    sim.pass(1_000);
    sim.kill(0, "a");
    sim.pass(POLICY.unreachable_ms + 500);
    sim.start_agent(0);
    sim.pass(2_000);
    assert_eq!(sim.running().len(), 0);
}

#[test]
fn a_pending_end_is_reported_when_its_agent_is_gone() {
    let mut sim = Simulation::with_framework(1);
    sim.world_mut().frameworks[0].acknowledges = false;
    sim.launch("a", 0, None);
    sim.pass(1_000);
    sim.finish("a");
    sim.pass(500);
    sim.order(&Order::MarkGone(sim.agent_id(0))).unwrap();
    sim.pass(500);
    assert_eq!(sim.states("a"), [Running, Finished]);
}
