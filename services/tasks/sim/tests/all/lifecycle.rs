//! Nodes drain, restart and leave; the master reports problems. Machine 0 is node 1, and so on.

use synod_engine::{Incarnation, NodeId};
use synod_tasks_core::State::{Killed, Running};
use synod_tasks_core::{AppSpec, Order, Restart};
use synod_tasks_sim::{POLICY, Simulation, app, executor, resources};

const FIRST: NodeId = NodeId(1);

/// Two machines. The app runs on the first, and the second has room for it.
fn running(spec: AppSpec) -> Simulation {
    let mut sim = Simulation::new(&vec![resources(4, 4_000); 2]);
    sim.drain(&[2]);
    sim.order(&Order::run(spec.into())).unwrap();
    sim.drain(&[]);
    sim.pass(1_000);
    sim
}

fn progress(sim: &mut Simulation) -> (u64, String) {
    let departure = sim.view().departure(FIRST);
    (departure.pending, departure.progress)
}

fn problems(sim: &mut Simulation) -> Vec<String> {
    let health = sim.view().health();
    health.problems.iter().map(|problem| format!("{}: {problem}", problem.kind)).collect()
}

#[test]
fn a_drained_task_runs_until_its_replacement_does_under_any_master() {
    let mut sim = running(app("web", 2));
    assert_eq!(progress(&mut sim), (2, "2 tasks to move; the node is not draining".into()));
    sim.world_mut().machines[1].blocks_subscriptions = true;
    sim.drain(&[1]);
    sim.pass(2_000);
    sim.change_master();
    sim.pass(2_000);
    assert_eq!(sim.tasks_per_machine(), [2, 0]);
    assert!(progress(&mut sim).1.contains("not running and healthy yet"));
    sim.world_mut().machines[1].blocks_subscriptions = false;
    sim.pass(6_000);
    assert_eq!(sim.tasks_per_machine(), [0, 2]);
    assert_eq!((progress(&mut sim).0, problems(&mut sim)), (0, vec![]));
}

#[test]
fn stopping_an_app_or_cancelling_the_drain_leaves_no_second_task() {
    for instances in [0, 1] {
        let mut sim = running(app("web", 1));
        sim.world_mut().machines[1].blocks_subscriptions = true;
        sim.drain(&[1]);
        match instances {
            0 => sim.order(&Order::Scale("web".into(), 0)).unwrap(),
            _ => sim.drain(&[]),
        }
        sim.world_mut().machines[1].blocks_subscriptions = false;
        sim.pass(3_000);
        assert_eq!(sim.tasks_per_machine(), [instances, 0]);
    }
}

#[test]
fn a_task_that_cannot_move_keeps_running_and_blocks_the_drain() {
    let pinned = AppSpec { attributes: vec![("rack".into(), "0".into())], ..app("web", 1) };
    let once = AppSpec { restart: Restart::Never, ..app("web", 1) };
    for (spec, why) in [(pinned, "no other agent takes web"), (once, "web is never restarted")] {
        let mut sim = running(spec);
        sim.drain(&[1]);
        sim.pass(5_000);
        assert_eq!(sim.running(), ["web.0.1"]);
        let (pending, text) = progress(&mut sim);
        assert!(pending == 1 && text.contains(why), "{text}");
        sim.order(&Order::Scale("web".into(), 0)).unwrap();
        sim.pass(3_000);
        assert_eq!(progress(&mut sim).0, 0);
    }
}

#[test]
fn at_its_quota_an_app_moves_one_instance_at_a_time() {
    let mut sim = running(app("web", 3));
    sim.order(&Order::Quotas(vec![("*".into(), vec![("cpus".into(), 3_000)])])).unwrap();
    sim.drain(&[1]);
    for _ in 0..80 {
        sim.pass(250);
        assert!(sim.running().len() >= 2, "{:?}", sim.running());
    }
    assert_eq!(sim.tasks_per_machine(), [0, 3]);
}

#[test]
fn a_drain_kills_the_tasks_and_executors_of_frameworks_and_offers_nothing() {
    let mut sim = Simulation::with_framework(2);
    sim.launch("a", 0, Some(executor()));
    sim.pass(1_000);
    sim.drain(&[1]);
    sim.pass(2_000);
    assert_eq!(sim.states("a"), [Running, Killed]);
    assert_eq!(sim.world().machines[0].executor_count(), 0);
    assert!(sim.view().agents[&sim.agent_id(0)].offers.is_empty());
    assert_eq!(progress(&mut sim).0, 0);
}

#[test]
fn the_drain_of_a_dead_node_ends_when_its_agent_is_unreachable() {
    let mut sim = running(app("web", 1));
    sim.power_off(0);
    sim.change_master();
    sim.drain(&[1]);
    assert!(progress(&mut sim).1.contains("not connected"));
    sim.pass(POLICY.unreachable_ms + 1_000);
    assert_eq!(sim.tasks_per_machine(), [0, 1]);
    assert_eq!((progress(&mut sim).0, problems(&mut sim)), (0, vec![]));
}

#[test]
fn the_agent_of_a_removed_or_replaced_node_runs_nothing_more() {
    for is_replaced in [false, true] {
        let mut sim = running(app("web", 2));
        sim.change_nodes(|nodes| match is_replaced {
            true => drop(nodes.members.insert(FIRST, Some(Incarnation(99)))),
            false => drop(nodes.members.remove(&FIRST)),
        });
        sim.pass(3_000);
        sim.change_master();
        sim.order(&Order::Scale("web".into(), 4)).unwrap();
        sim.pass(3_000);
        assert_eq!(sim.tasks_per_machine(), [0, 4]);
        assert_eq!((sim.view().agents.len(), problems(&mut sim)), (1, vec![]));
    }
}

#[test]
fn the_agent_of_a_restarting_node_does_not_time_out() {
    let mut sim = running(app("web", 1));
    sim.change_nodes(|nodes| nodes.restarting = [FIRST].into());
    sim.kill_agent(0);
    sim.pass(POLICY.unreachable_ms + POLICY.gone_ms + 2_000);
    assert_eq!(problems(&mut sim), [""; 0]);
    sim.change_nodes(|nodes| nodes.restarting.clear());
    sim.start_agent(0);
    sim.pass(2_000);
    assert_eq!((sim.running(), problems(&mut sim)), (vec!["web.0.1".into()], vec![]));
}

#[test]
fn problems_name_the_apps_and_agents_and_end_with_their_cause() {
    let mut sim = running(app("web", 1));
    sim.power_off(0);
    sim.pass(POLICY.unreachable_ms + 500);
    let found = problems(&mut sim);
    assert_eq!(found[0], "instances_missing: apps lack instances: web");
    assert!(found[1].starts_with("agents_unreachable") && found[1].ends_with(": m0 of node 1"));
    sim.pass(POLICY.gone_ms + 1_000);
    let gone = "agents_gone: agents were declared gone within the last hour: m0 of node 1";
    assert_eq!(problems(&mut sim), [gone]);
    sim.start_agent(0);
    sim.pass(3_000);
    assert_eq!(problems(&mut sim), [""; 0]);

    for _ in 0..3 {
        let task = sim.running().remove(0);
        sim.finish(&task);
        sim.pass(3_000);
    }
    let found = problems(&mut sim);
    assert!(found[0].starts_with("apps_failing") && found[0].ends_with(": web"));
    sim.pass(30_000);
    assert_eq!(problems(&mut sim), [""; 0]);
}
