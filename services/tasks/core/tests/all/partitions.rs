//! Agents fall silent, and schedulers ask what became of their tasks.

use synod_tasks::State::{
    self, Dropped, Finished, Gone, GoneByOperator, Killed, Lost, Running, Unknown, Unreachable,
};
use synod_tasks::{AgentId, Call, Order};

use crate::world::{POLICY, World, app};

/// Two machines; task `a` runs on the first.
fn running() -> World {
    let mut world = World::calm(2);
    world.launch("a", 0, None);
    world.pass(1_000);
    world
}

fn partitioned() -> World {
    let mut world = running();
    world.cut_off(0, true);
    world.pass(POLICY.unreachable_ms + 500);
    assert_eq!(world.states("a"), [Running, Unreachable]);
    world
}

fn heal(world: &mut World) {
    world.cut_off(0, false);
    world.pass(6_000);
}

/// The states that reconciliation returns for these tasks, or for all.
fn ask(world: &mut World, tasks: &[(&str, Option<AgentId>)]) -> Vec<State> {
    world.frameworks[0].heard.clear();
    world.call(
        0,
        Call::Reconcile(
            tasks.iter().map(|(task, agent)| ((*task).into(), agent.clone())).collect(),
        ),
    );
    world.pass(500);
    let heard = &world.frameworks[0].heard;
    assert!(
        heard
            .iter()
            .all(|(_, it)| it.uuid.is_none()
                && it.reason.as_deref() == Some("REASON_RECONCILIATION"))
    );
    heard.iter().map(|(_, it)| it.state).collect()
}

#[test]
fn a_task_is_unreachable_and_then_back() {
    let mut world = partitioned();
    heal(&mut world);
    assert_eq!(
        (world.states("a"), world.judge.ran.len()),
        (vec![Running, Unreachable, Running], 1)
    );
}

#[test]
fn a_framework_that_knows_no_better_hears_that_it_is_lost() {
    let mut world = running();
    world.frameworks[0].info.is_partition_aware = false;
    world.change_master();
    world.pass(1_000);
    world.cut_off(0, true);
    world.pass(POLICY.unreachable_ms + 500);
    heal(&mut world);
    assert_eq!(world.states("a"), [Running, Lost, Running]);
}

#[test]
fn an_end_behind_a_partition_is_told_after_it() {
    let mut world = partitioned();
    world.finish("a");
    heal(&mut world);
    assert_eq!(world.states("a"), [Running, Unreachable, Finished]);
}

#[test]
fn a_new_master_knows_what_is_unreachable_and_says_so_again() {
    let mut world = partitioned();
    world.change_master();
    world.pass(1_000);
    assert_eq!(world.states("a"), [Running, Unreachable, Unreachable]);
    assert_eq!(ask(&mut world, &[("a", None)]), [Unreachable]);
    world.kill(0, "a");
    heal(&mut world);
    assert_eq!((world.states("a").pop(), world.running().len()), (Some(Killed), 0));
}

#[test]
fn an_agent_that_is_gone_ends_its_tasks_and_comes_back_as_another() {
    let mut world = partitioned();
    let old = world.machines[0].id();
    world.pass(POLICY.gone_ms);
    assert_eq!(world.states("a"), [Running, Unreachable, GoneByOperator]);
    assert_eq!(ask(&mut world, &[("a", Some(old.clone()))]), [GoneByOperator]);
    heal(&mut world);
    assert_eq!((world.running().len(), world.view().agents.len()), (0, 2));
    assert_ne!(world.machines[0].id(), old);
}

#[test]
fn an_instance_is_replaced_when_its_agent_is_gone_and_not_before() {
    let mut world = World::calm(2);
    world.kill_scheduler(0);
    world.order(&Order::Run(app("web", 2).into())).unwrap();
    world.pass(1_000);
    assert!(world.machines.iter().all(|it| it.running().count() == 1), "they are spread");
    world.cut_off(0, true);
    world.change_master();
    world.pass(10_000);
    assert_eq!(world.judge.ran.len(), 2);
    world.order(&Order::MarkGone(world.machines[0].id())).unwrap();
    heal(&mut world);
    assert_eq!((world.machines[1].running().count(), world.running().len()), (2, 2));
}

#[test]
fn a_launch_that_never_arrived_is_dropped() {
    let mut world = World::calm(1);
    world.cut_off(0, true);
    world.launch("a", 0, None);
    world.pass(500);
    world.kill_agent(0);
    world.start_agent(0);
    heal(&mut world);
    assert_eq!((world.states("a"), world.running().len()), (vec![Dropped], 0));
}

#[test]
fn reconciliation_tells_what_is_known() {
    let mut world = running();
    let agent = Some(world.machines[0].id());
    let tasks = [("a", None), ("x", None), ("x", Some("nobody".into())), ("x", agent)];
    assert_eq!(ask(&mut world, &tasks), [Running, Unknown, Unknown, Gone]);
    assert_eq!(ask(&mut world, &[]), [Running]);
    world.finish("a");
    world.pass(500);
    assert_eq!(ask(&mut world, &[]), []);
}

#[test]
fn a_new_master_answers_once_the_agent_has_registered() {
    let mut world = running();
    world.kill_agent(0);
    world.change_master();
    world.pass(1_000);
    assert_eq!(ask(&mut world, &[("a", None), ("x", None)]), []);
    world.start_agent(0);
    world.pass(1_000);
    assert_eq!((world.states("a"), world.states("x")), (vec![Running], vec![Unknown]));
}

#[test]
fn reconciliation_does_not_overtake_updates() {
    let mut world = World::calm(1);
    world.frameworks[0].acknowledges = false;
    world.launch("a", 0, None);
    world.pass(1_000);
    world.finish("a");
    world.pass(500);
    assert_eq!(ask(&mut world, &[]), [Running]);
}

#[test]
fn a_kill_waits_for_an_agent_that_the_master_has_never_heard() {
    let mut world = running();
    world.kill_agent(0);
    world.change_master();
    world.pass(1_000);
    world.kill(0, "a");
    world.pass(POLICY.unreachable_ms + 500);
    world.start_agent(0);
    world.pass(2_000);
    assert_eq!(world.running().len(), 0);
}

#[test]
fn an_end_that_waited_is_told_when_its_agent_is_given_up() {
    let mut world = World::calm(1);
    world.frameworks[0].acknowledges = false;
    world.launch("a", 0, None);
    world.pass(1_000);
    world.finish("a");
    world.pass(500);
    world.order(&Order::MarkGone(world.machines[0].id())).unwrap();
    world.pass(500);
    assert_eq!(world.states("a"), [Running, Finished]);
}
