//! Nodes drain, restart and leave; the master reports problems. Machine 0 is node 1, and so on.

use synod_engine::{Incarnation, NodeId, Without};
use synod_tasks::State::{Killed, Running};
use synod_tasks::{AppSpec, Order, Restart};

use crate::scheduler::executor;
use crate::world::{POLICY, World, app, resources};

const FIRST: NodeId = NodeId(1);

/// Two machines. The app runs on the first, and the second has room for it.
fn running(spec: AppSpec) -> World {
    let mut world = World::new(1, Without::default(), &vec![resources(4, 4_000); 2]);
    world.drain(&[2]);
    world.order(&Order::Run(spec.into())).unwrap();
    world.drain(&[]);
    world.pass(1_000);
    world
}

impl World {
    fn tasks_per_machine(&self) -> Vec<usize> {
        self.machines.iter().map(|machine| machine.running().count()).collect()
    }

    fn progress(&mut self) -> (u64, String) {
        let departure = self.view().departure(FIRST);
        (departure.pending, departure.progress)
    }

    fn problems(&mut self) -> Vec<String> {
        let health = self.view().health();
        health.problems.iter().map(|problem| format!("{}: {problem}", problem.kind)).collect()
    }
}

#[test]
fn a_drained_task_runs_until_its_replacement_does_whoever_is_master() {
    let mut world = running(app("web", 2));
    assert_eq!(world.progress(), (2, "2 tasks to move; the node is not draining".into()));
    world.machines[1].are_mute = true;
    world.drain(&[1]);
    world.pass(2_000);
    world.change_master();
    world.pass(2_000);
    assert_eq!(world.tasks_per_machine(), [2, 0]);
    assert!(world.progress().1.contains("not running and healthy yet"));
    world.machines[1].are_mute = false;
    world.pass(2_000);
    assert_eq!(world.tasks_per_machine(), [0, 2]);
    assert_eq!((world.progress().0, world.problems()), (0, vec![]));
}

#[test]
fn stopping_an_app_or_cancelling_the_drain_leaves_no_second_task() {
    for instances in [0, 1] {
        let mut world = running(app("web", 1));
        world.machines[1].are_mute = true;
        world.drain(&[1]);
        match instances {
            0 => world.order(&Order::Scale("web".into(), 0)).unwrap(),
            _ => world.drain(&[]),
        }
        world.machines[1].are_mute = false;
        world.pass(2_000);
        assert_eq!(world.tasks_per_machine(), [0, instances]);
    }
}

#[test]
fn a_task_that_cannot_move_keeps_running_and_blocks_the_drain() {
    let pinned = AppSpec { attributes: vec![("rack".into(), "0".into())], ..app("web", 1) };
    let once = AppSpec { restart: Restart::Never, ..app("web", 1) };
    for (spec, why) in [(pinned, "no other agent takes web"), (once, "web is never restarted")] {
        let mut world = running(spec);
        world.drain(&[1]);
        world.pass(5_000);
        assert_eq!(world.running(), ["web.0.1"]);
        let (pending, progress) = world.progress();
        assert!(pending == 1 && progress.contains(why), "{progress}");
        world.order(&Order::Scale("web".into(), 0)).unwrap();
        world.pass(1_000);
        assert_eq!(world.progress().0, 0);
    }
}

#[test]
fn at_its_quota_an_app_moves_one_instance_at_a_time() {
    let mut world = running(app("web", 3));
    world.order(&Order::Quotas(vec![("*".into(), vec![("cpus".into(), 3_000)])])).unwrap();
    world.drain(&[1]);
    for _ in 0..40 {
        world.pass(250);
        assert!(world.running().len() >= 2, "{:?}", world.running());
    }
    assert_eq!(world.tasks_per_machine(), [0, 3]);
}

#[test]
fn a_drain_kills_the_tasks_and_executors_of_frameworks_and_offers_nothing() {
    let mut world = World::calm(2);
    world.launch("a", 0, Some(executor()));
    world.pass(1_000);
    world.drain(&[1]);
    world.pass(2_000);
    assert_eq!(world.states("a"), [Running, Killed]);
    assert!(world.machines[0].executors.is_empty());
    assert!(world.view().agents[&world.machines[0].id()].offers.is_empty());
    assert_eq!(world.progress().0, 0);
}

#[test]
fn the_drain_of_a_dead_node_ends_when_its_agent_is_unreachable() {
    let mut world = running(app("web", 1));
    world.reboot(0);
    world.change_master();
    world.drain(&[1]);
    assert!(world.progress().1.contains("not connected"));
    world.pass(POLICY.unreachable_ms + 1_000);
    assert_eq!(world.tasks_per_machine(), [0, 1]);
    assert_eq!((world.progress().0, world.problems()), (0, vec![]));
}

#[test]
fn the_agent_of_a_removed_or_replaced_node_runs_nothing_more() {
    for is_replaced in [false, true] {
        let mut world = running(app("web", 2));
        world.change_nodes(|nodes| match is_replaced {
            true => drop(nodes.members.insert(FIRST, Some(Incarnation(99)))),
            false => drop(nodes.members.remove(&FIRST)),
        });
        world.pass(3_000);
        world.change_master();
        world.order(&Order::Scale("web".into(), 4)).unwrap();
        world.pass(3_000);
        assert_eq!(world.tasks_per_machine(), [0, 4]);
        assert_eq!((world.view().agents.len(), world.problems()), (1, vec![]));
    }
}

#[test]
fn the_agent_of_a_restarting_node_does_not_time_out() {
    let mut world = running(app("web", 1));
    world.change_nodes(|nodes| nodes.restarting = [FIRST].into());
    world.kill_agent(0);
    world.pass(POLICY.unreachable_ms + POLICY.gone_ms + 2_000);
    assert_eq!(world.problems(), [""; 0]);
    world.change_nodes(|nodes| nodes.restarting.clear());
    world.start_agent(0);
    world.pass(2_000);
    assert_eq!((world.running(), world.problems()), (vec!["web.0.1".into()], vec![]));
}

#[test]
fn problems_name_the_apps_and_agents_and_end_with_their_cause() {
    let mut world = running(app("web", 1));
    let agent = world.machines[0].id();
    world.reboot(0);
    world.pass(POLICY.unreachable_ms + 500);
    let problems = world.problems();
    assert_eq!(problems[0], "instances_missing: apps lack instances: web");
    assert!(problems[1].starts_with("agents_unreachable") && problems[1].contains(&*agent));
    world.pass(POLICY.gone_ms + 1_000);
    let gone = format!("agents_gone: agents were given up within the last hour: {agent} of node 1");
    assert_eq!(world.problems(), [gone]);
    world.start_agent(0);
    world.pass(3_000);
    assert_eq!(world.problems(), [""; 0]);

    for _ in 0..3 {
        let task = world.running().remove(0);
        world.finish(&task);
        world.pass(3_000);
    }
    let problems = world.problems();
    assert!(problems[0].starts_with("apps_failing") && problems[0].ends_with(": web"));
    world.pass(30_000);
    assert_eq!(world.problems(), [""; 0]);
}
