//! Agents and schedulers die and come back. Five scenarios are named after tests that are switched off in
//! Mesos's `slave_recovery_tests.cpp`.

use synod_tasks_core::State::{Dropped, Error, Failed, Finished, Killed, Running};
use synod_tasks_core::agent::{Input, SUBSCRIBE_MS};
use synod_tasks_core::{Call, Operation, Order, Refusal};
use synod_tasks_sim::{POLICY, Simulation, app, executor, resources, task};

/// One machine on which task `a` runs in an executor of the framework.
fn running() -> Simulation {
    let mut sim = Simulation::with_framework(1);
    sim.launch("a", 0, Some(executor()));
    sim.pass(1_000);
    assert_eq!(sim.states("a"), [Running]);
    sim
}

fn restart(sim: &mut Simulation) {
    sim.kill_agent(0);
    sim.pass(500);
    sim.start_agent(0);
}

/// ReconnectHTTPExecutor.
#[test]
fn a_task_that_ends_while_its_agent_is_down_is_reported_once() {
    let mut sim = running();
    sim.kill_agent(0);
    sim.finish("a");
    sim.start_agent(0);
    sim.pass(15_000);
    assert_eq!(
        (sim.states("a"), sim.world().frameworks[0].updates.len()),
        (vec![Running, Finished], 2)
    );
}

#[test]
fn an_update_is_repeated_with_its_uuid_until_it_is_acknowledged() {
    let mut sim = Simulation::with_framework(1);
    sim.world_mut().frameworks[0].acknowledges = false;
    sim.launch("a", 0, None);
    sim.pass(1_000);
    sim.finish("a");
    sim.pass(1_000);
    restart(&mut sim);
    sim.change_master();
    sim.pass(12_000);
    assert!(sim.world().frameworks[0].updates.len() >= 3);
    assert_eq!(sim.states("a"), [Running], "the end waits behind the beginning");
    assert!(
        sim.view().agents.values().all(|agent| agent.uses().count() == 0),
        "yet its resources are free"
    );
    sim.world_mut().frameworks[0].acknowledges = true;
    sim.pass(11_000);
    assert_eq!((sim.states("a"), sim.view().tasks().count()), (vec![Running, Finished], 0));
}

/// RecoverUnregisteredHTTPExecutor. Mesos gives this task up.
#[test]
fn a_task_whose_executor_has_not_subscribed_yet_runs_after_a_restart() {
    let mut sim = Simulation::with_framework(1);
    sim.world_mut().machines[0].blocks_subscriptions = true;
    sim.launch("a", 0, Some(executor()));
    sim.pass(500);
    restart(&mut sim);
    sim.world_mut().machines[0].blocks_subscriptions = false;
    sim.pass(1_000);
    assert_eq!((sim.states("a"), sim.running()), (vec![Running], vec!["a".to_owned()]));
}

#[test]
fn tasks_whose_executors_died_with_the_agent_have_failed() {
    let mut sim = running();
    sim.power_off(0);
    sim.start_agent(0);
    sim.pass(1_000);
    assert_eq!(sim.states("a"), [Running, Failed]);
    assert_eq!(
        sim.last_reason(),
        "REASON_EXECUTOR_TERMINATED: its executor was killed by signal 9"
    );
}

/// RecoveryTimeout, from the side of the agent.
#[test]
fn an_executor_that_does_not_come_back_is_ended() {
    let mut sim = running();
    sim.world_mut().machines[0].blocks_subscriptions = true;
    restart(&mut sim);
    sim.pass(SUBSCRIBE_MS - 1_000);
    assert_eq!(sim.running(), ["a"]);
    sim.pass(2_000);
    assert_eq!((sim.states("a"), sim.running().len()), (vec![Running, Failed], 0));
    assert!(sim.last_reason().starts_with("REASON_EXECUTOR_REGISTRATION_TIMEOUT"));
}

/// KillTaskWithHTTPExecutor.
#[test]
fn a_kill_while_the_agent_is_down_takes_effect_when_it_is_back() {
    let mut sim = running();
    sim.kill_agent(0);
    sim.kill(0, "a");
    sim.pass(1_000);
    sim.start_agent(0);
    sim.pass(1_000);
    assert_eq!((sim.states("a"), sim.running().len()), (vec![Running, Killed], 0));
}

/// CleanupHTTPExecutor.
#[test]
fn the_executors_of_a_framework_that_was_removed_meanwhile_are_ended() {
    let mut sim = running();
    sim.kill_agent(0);
    sim.order(&Order::Teardown("f0".into())).unwrap();
    sim.change_master();
    sim.start_agent(0);
    sim.world_mut().add_scheduler(0, false);
    sim.pass(2_000);
    assert_eq!(sim.world().machines[0].executor_count(), 0);
    assert_eq!(sim.view().tasks().count(), 0);
    assert_eq!(sim.world().schedulers[1].errors, ["Framework has been removed"]);
}

#[test]
fn an_executor_that_ignores_a_kill_is_ended() {
    let mut sim = running();
    sim.world_mut().machines[0].ignores_kills = true;
    sim.kill(0, "a");
    sim.pass(16_000);
    assert_eq!((sim.states("a"), sim.running().len()), (vec![Running, Killed], 0));
    assert!(sim.last_reason().ends_with("its executor did not kill a"));
}

#[test]
fn an_agent_whose_disk_is_full_drops_what_is_on_its_way_and_gets_no_more() {
    let mut sim = Simulation::with_framework(1);
    sim.pause_agent(0, 500);
    sim.send_to_agent(0, Input::Trouble(Some("the disk is full".into())));
    sim.launch("a", 0, None);
    sim.pass(1_000);
    assert_eq!(sim.states("a"), [Dropped]);
    assert!(
        sim.last_reason().ends_with("the disk is full")
            && sim.explain("f0").contains("the disk is full")
    );
}

#[test]
fn a_scheduler_that_was_replaced_gets_an_error_and_changes_nothing() {
    let mut sim = running();
    let old = sim.world().schedulers[0].connection;
    sim.world_mut().add_scheduler(0, false);
    sim.pass(500);
    assert_eq!(sim.world().schedulers[0].errors, ["Framework failed over"]);
    sim.world_mut().schedulers[0].connection = old;
    let call = sim.kill(0, "a");
    sim.pass(500);
    assert!(matches!(sim.reply(call), Some(Err(Refusal::Invalid(_)))));
    assert_eq!(sim.running(), ["a"]);
}

#[test]
fn a_standby_takes_over_and_receives_unacknowledged_updates() {
    let mut sim = running();
    let standby = sim.world_mut().add_scheduler(0, true);
    sim.world_mut().frameworks[0].acknowledges = false;
    sim.finish("a");
    sim.pass(1_000);
    assert!(sim.world().schedulers[0].is_active && !sim.world().schedulers[standby].is_active);
    sim.world_mut().frameworks[0].updates.clear();
    sim.kill_scheduler(0);
    sim.pass(250);
    assert!(sim.world().schedulers[standby].is_active);
    assert_eq!(sim.states("a"), [Finished]);
}

#[test]
fn the_deadline_of_a_framework_outlasts_masters() {
    let mut sim = running();
    sim.kill_scheduler(0);
    sim.pass(45_000);
    sim.change_master();
    sim.pass(2 * POLICY.unreachable_ms + 5_000);
    assert_eq!(sim.running(), ["a"]);
    sim.pass(3_000);
    assert_eq!(
        sim.running().len(),
        0,
        "60 s after its scheduler died, and not after the new master began"
    );
}

#[test]
fn invalid_tasks_are_refused_and_the_others_run() {
    let mut sim = Simulation::with_framework(1);
    let agent = sim.agent_id(0);
    let launch = |id, cpus| Operation::Launch(task(id, &agent, resources(cpus, 0)));
    let group = Operation::LaunchGroup(
        executor(),
        vec![task("g", &agent, resources(1, 0)), task("h", &agent, resources(9, 0))],
    );
    sim.accept(
        0,
        &agent,
        vec![launch("a", 3), launch("big", 2), launch("empty", 0), group, launch("b", 1)],
    );
    sim.accept(0, &agent, vec![launch("late", 1)]);
    sim.pass(1_000);
    assert_eq!(sim.running(), ["a", "b"]);
    assert_eq!(
        ["big", "empty", "g", "h", "late"].map(|task| sim.states(task)[0]),
        [Error, Error, Error, Error, Dropped]
    );
}

#[test]
fn an_app_is_started_again_ever_more_slowly_and_stays_stopped() {
    let mut sim = Simulation::with_framework(1);
    sim.kill_scheduler(0);
    sim.order(&Order::run(app("web", 1).into())).unwrap();
    for _ in 0..6 {
        while sim.running().is_empty() {
            sim.pass(250);
        }
        sim.finish(&sim.running()[0]);
    }
    sim.change_master();
    sim.pass(2_000);
    assert!(sim.explain("web").contains("it starts again in"), "{}", sim.explain("web"));
    sim.pass(8_000);
    assert_eq!(sim.running(), ["web.0.7"]);
    sim.kill_agent(0);
    sim.order(&Order::Scale("web".into(), 0)).unwrap();
    sim.change_master();
    sim.start_agent(0);
    sim.pass(4_000);
    assert_eq!(sim.running().len(), 0);
}

#[test]
fn a_repeated_accept_drops_nothing_that_runs() {
    let mut sim = running();
    let agent = sim.agent_id(0);
    let operations = vec![Operation::Launch(task("a", &agent, resources(1, 100)))];
    sim.call(0, Call::Accept { offers: vec!["used".into()], operations, refuse_ms: 0 });
    sim.pass(500);
    assert_eq!(sim.states("a"), [Running, Running]);
}
