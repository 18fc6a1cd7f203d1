//! Agents and schedulers die and come back. Five stories are named after tests that are switched off in
//! Mesos's `slave_recovery_tests.cpp`.

use synod_tasks::State::{Dropped, Error, Failed, Finished, Killed, Running};
use synod_tasks::agent::{Input, SUBSCRIBE_MS};
use synod_tasks::{Call, Operation, Order, Refusal};

use crate::scheduler::{executor, task};
use crate::world::{POLICY, World, app, resources};

/// One machine on which task `a` runs in an executor of the framework.
fn running() -> World {
    let mut world = World::calm(1);
    world.launch("a", 0, Some(executor()));
    world.pass(1_000);
    assert_eq!(world.states("a"), [Running]);
    world
}

fn restart(world: &mut World) {
    world.kill_agent(0);
    world.pass(500);
    world.start_agent(0);
}

/// ReconnectHTTPExecutor.
#[test]
fn a_task_that_ends_while_its_agent_is_down_is_reported_once() {
    let mut world = running();
    world.kill_agent(0);
    world.finish("a");
    world.start_agent(0);
    world.pass(15_000);
    assert_eq!((world.states("a"), world.frameworks[0].heard.len()), (vec![Running, Finished], 2));
}

#[test]
fn an_update_is_repeated_with_its_uuid_until_it_is_acknowledged() {
    let mut world = World::calm(1);
    world.frameworks[0].acknowledges = false;
    world.launch("a", 0, None);
    world.pass(1_000);
    world.finish("a");
    world.pass(1_000);
    restart(&mut world);
    world.change_master();
    world.pass(12_000);
    assert!(world.frameworks[0].heard.len() >= 3);
    assert_eq!(world.states("a"), [Running], "the end waits behind the beginning");
    assert!(
        world.view().agents.values().all(|it| it.uses().count() == 0),
        "yet its resources are free"
    );
    world.frameworks[0].acknowledges = true;
    world.pass(11_000);
    assert_eq!((world.states("a"), world.view().tasks().count()), (vec![Running, Finished], 0));
}

/// RecoverUnregisteredHTTPExecutor. Mesos gives this task up.
#[test]
fn a_task_whose_executor_has_not_subscribed_yet_runs_after_a_restart() {
    let mut world = World::calm(1);
    world.machines[0].are_mute = true;
    world.launch("a", 0, Some(executor()));
    world.pass(500);
    restart(&mut world);
    world.machines[0].are_mute = false;
    world.pass(1_000);
    assert_eq!((world.states("a"), world.running()), (vec![Running], vec!["a".to_owned()]));
}

#[test]
fn tasks_whose_executors_died_with_the_agent_have_failed() {
    let mut world = running();
    world.reboot(0);
    world.start_agent(0);
    world.pass(1_000);
    assert_eq!(world.states("a"), [Running, Failed]);
    assert_eq!(
        world.last_reason(),
        "REASON_EXECUTOR_TERMINATED: its executor was killed by signal 9"
    );
}

/// RecoveryTimeout, from the side of the agent.
#[test]
fn an_executor_that_does_not_come_back_is_ended() {
    let mut world = running();
    world.machines[0].are_mute = true;
    restart(&mut world);
    world.pass(SUBSCRIBE_MS - 1_000);
    assert_eq!(world.running(), ["a"]);
    world.pass(2_000);
    assert_eq!((world.states("a"), world.running().len()), (vec![Running, Failed], 0));
    assert!(world.last_reason().starts_with("REASON_EXECUTOR_REGISTRATION_TIMEOUT"));
}

/// KillTaskWithHTTPExecutor.
#[test]
fn a_kill_while_the_agent_is_down_takes_effect_when_it_is_back() {
    let mut world = running();
    world.kill_agent(0);
    world.kill(0, "a");
    world.pass(1_000);
    world.start_agent(0);
    world.pass(1_000);
    assert_eq!((world.states("a"), world.running().len()), (vec![Running, Killed], 0));
}

/// CleanupHTTPExecutor.
#[test]
fn the_executors_of_a_framework_that_was_removed_meanwhile_are_ended() {
    let mut world = running();
    world.kill_agent(0);
    world.order(&Order::Teardown("f0".into())).unwrap();
    world.change_master();
    world.start_agent(0);
    world.add_scheduler(0, false);
    world.pass(2_000);
    assert_eq!((world.machines[0].executors.len(), world.view().tasks().count()), (0, 0));
    assert_eq!(world.schedulers[1].errors, ["Framework has been removed"]);
}

#[test]
fn an_executor_that_ignores_a_kill_is_ended() {
    let mut world = running();
    world.machines[0].are_stubborn = true;
    world.kill(0, "a");
    world.pass(16_000);
    assert_eq!((world.states("a"), world.running().len()), (vec![Running, Killed], 0));
    assert!(world.last_reason().ends_with("its executor did not kill a"));
}

#[test]
fn an_agent_whose_disk_is_full_drops_what_is_on_its_way_and_gets_no_more() {
    let mut world = World::calm(1);
    let link = world.machines[0].link.unwrap();
    world.clog(link, 500);
    world.step(0, Input::Trouble(Some("the disk is full".into())));
    world.launch("a", 0, None);
    world.pass(1_000);
    assert_eq!(world.states("a"), [Dropped]);
    assert!(
        world.last_reason().ends_with("the disk is full")
            && world.explain("f0").contains("the disk is full")
    );
}

#[test]
fn a_scheduler_that_was_replaced_is_told_so_and_changes_nothing() {
    let mut world = running();
    let old = world.schedulers[0].link;
    world.add_scheduler(0, false);
    world.pass(500);
    assert_eq!(world.schedulers[0].errors, ["Framework failed over"]);
    world.schedulers[0].link = old;
    let call = world.kill(0, "a");
    world.pass(500);
    assert!(matches!(world.reply(call), Err(Refusal::Invalid(_))));
    assert_eq!(world.running(), ["a"]);
}

#[test]
fn a_standby_takes_over_and_hears_what_was_not_acknowledged() {
    let mut world = running();
    let standby = world.add_scheduler(0, true);
    world.frameworks[0].acknowledges = false;
    world.finish("a");
    world.pass(1_000);
    assert!(world.schedulers[0].is_active && !world.schedulers[standby].is_active);
    world.frameworks[0].heard.clear();
    world.kill_scheduler(0);
    world.pass(250);
    assert!(world.schedulers[standby].is_active);
    assert_eq!(world.states("a"), [Finished]);
}

#[test]
fn the_deadline_of_a_framework_outlasts_masters() {
    let mut world = running();
    world.kill_scheduler(0);
    world.pass(45_000);
    world.change_master();
    world.pass(2 * POLICY.unreachable_ms + 5_000);
    assert_eq!(world.running(), ["a"]);
    world.pass(3_000);
    assert_eq!(
        world.running().len(),
        0,
        "60 s after its scheduler died, and not after the new master began"
    );
}

#[test]
fn tasks_that_make_no_sense_are_refused_and_the_others_run() {
    let mut world = World::calm(1);
    let agent = world.machines[0].id();
    let launch = |id, cpus| Operation::Launch(task(id, &agent, resources(cpus, 0)));
    let group = Operation::LaunchGroup(
        executor(),
        vec![task("g", &agent, resources(1, 0)), task("h", &agent, resources(9, 0))],
    );
    world.accept(
        0,
        &agent,
        vec![launch("a", 3), launch("big", 2), launch("empty", 0), group, launch("b", 1)],
    );
    world.accept(0, &agent, vec![launch("late", 1)]);
    world.pass(1_000);
    assert_eq!(world.running(), ["a", "b"]);
    assert_eq!(
        ["big", "empty", "g", "h", "late"].map(|it| world.states(it)[0]),
        [Error, Error, Error, Error, Dropped]
    );
}

#[test]
fn an_app_is_started_again_ever_more_slowly_and_stays_stopped() {
    let mut world = World::calm(1);
    world.kill_scheduler(0);
    world.order(&Order::Run(app("web", 1).into())).unwrap();
    for _ in 0..6 {
        while world.running().is_empty() {
            world.pass(250);
        }
        world.finish(&world.running()[0]);
    }
    world.change_master();
    world.pass(2_000);
    assert!(world.explain("web").contains("it starts again in"), "{}", world.explain("web"));
    world.pass(8_000);
    assert_eq!(world.running(), ["web.0.7"]);
    world.kill_agent(0);
    world.order(&Order::Scale("web".into(), 0)).unwrap();
    world.change_master();
    world.start_agent(0);
    world.pass(2_000);
    assert_eq!(world.running().len(), 0);
}

#[test]
fn a_repeated_accept_drops_nothing_that_runs() {
    let mut world = running();
    let agent = world.machines[0].id();
    let operations = vec![Operation::Launch(task("a", &agent, resources(1, 100)))];
    world.call(0, Call::Accept { offers: vec!["used".into()], operations, refuse_ms: 0 });
    world.pass(500);
    assert_eq!(world.states("a"), [Running, Running]);
}
