//! Rolling updates and rollbacks. The simulation itself checks the promised number of instances, and
//! that tasks leave the address list before TERM.

use synod_tasks_core::RolloutState::{Done, Failed, Paused, RolledBack, Updating};
use synod_tasks_core::{
    AppOptions, AppSpec, DrainConfig, DrainState, MaintenanceOrder, Order, Plan, Refusal, Restart,
    Rollout, RolloutState, UpdateSettings,
};
use synod_tasks_sim::Program::{Crashing, Good, Hanging};
use synod_tasks_sim::{Program, Simulation, app, resources, settings};

fn apply(sim: &mut Simulation, spec: AppSpec, settings: UpdateSettings) {
    sim.order(&Order::apply(spec.into(), settings)).unwrap();
}

fn update(sim: &mut Simulation, program: Program, build: u64) {
    apply(sim, program.app("web", 3, build), settings(1, 0));
}

pub(crate) fn rollout(sim: &mut Simulation) -> Rollout {
    let view = sim.view();
    view.rollout(&view.registry.apps[&"web".into()]).unwrap()
}

fn listed(sim: &mut Simulation) -> Vec<String> {
    let view = sim.view();
    let listed = view.tasks().filter(|(agent, report)| view.is_listed(agent, report));
    listed.map(|(_, report)| report.task.key.1.to_string()).collect()
}

/// Runs until the update has this state and the old tasks have ended. Returns the update, and the
/// fewest addresses that were listed meanwhile.
pub(crate) fn finish(sim: &mut Simulation, state: RolloutState) -> (Rollout, usize) {
    let mut fewest = usize::MAX;
    for _ in 0..240 {
        fewest = fewest.min(listed(sim).len());
        if rollout(sim).state == state {
            sim.pass(1_500);
            return (rollout(sim), fewest);
        }
        sim.pass(250);
    }
    panic!("the update is not {state}:\n{}", sim.explain("web"));
}

/// Three instances of version 1, on machines with these numbers of cores.
fn deployed(cores: &[u64]) -> Simulation {
    let machines: Vec<_> = cores.iter().map(|cores| resources(*cores, 4_000)).collect();
    let mut sim = Simulation::new(&machines);
    update(&mut sim, Good, 1);
    finish(&mut sim, Done);
    sim
}

fn versions(sim: &mut Simulation) -> Vec<Option<u32>> {
    let view = sim.view();
    view.tasks().map(|(_, report)| view.version_of(&report.task.key)).collect()
}

#[test]
fn repeating_an_apply_or_a_run_changes_nothing() {
    let mut sim = deployed(&[4, 4, 4]);
    sim.order(&Order::run(app("job", 1).into())).unwrap();
    sim.pass(5_000);
    let commands = sim.commands().len();
    let again = AppSpec { request: 7, ..Good.app("web", 3, 1) };
    assert_eq!(
        sim.view().plan(&again, &settings(1, 0), &AppOptions::default()),
        Ok(Plan::Unchanged)
    );
    apply(&mut sim, again, settings(1, 0));
    sim.order(&Order::run(AppSpec { request: 7, ..app("job", 1) }.into())).unwrap();
    let other = Order::run(AppSpec { ports: 2, ..app("job", 1) }.into());
    assert!(matches!(sim.order(&other), Err(Refusal::Conflict(_))));
    assert_eq!(sim.commands().len(), commands);
}

#[test]
fn another_count_or_other_settings_restart_nothing() {
    let mut sim = deployed(&[4, 4, 4]);
    let before = sim.running();
    apply(&mut sim, Good.app("web", 4, 1), settings(2, 1));
    sim.pass(2_000);
    assert_eq!((&sim.running()[..3], sim.launch_count()), (&before[..], 4));
    apply(&mut sim, Good.app("web", 2, 1), settings(2, 1));
    sim.pass(2_000);
    assert_eq!((&sim.running()[..], rollout(&mut sim).promised), (&before[..2], 1));
}

#[test]
fn an_update_replaces_a_few_instances_at_a_time_and_stays_spread() {
    for parallel in [1, 2] {
        let mut sim = deployed(&[4, 4, 4]);
        apply(&mut sim, Good.app("web", 3, 2), settings(parallel, 0));
        let mut most = 0;
        while rollout(&mut sim).state == Updating {
            most = most.max(sim.view().registry.apps[&"web".into()].previous.len());
            assert!(listed(&mut sim).len() >= 3);
            sim.pass(100);
        }
        finish(&mut sim, Done);
        assert_eq!((most, versions(&mut sim)), (parallel as usize, vec![Some(2); 3]));
        assert_eq!((sim.tasks_per_machine(), sim.launch_count()), (vec![1, 1, 1], 6));
    }
}

#[test]
fn a_task_without_a_check_must_run_for_the_minimum_time() {
    let mut sim = Simulation::new(&[resources(4, 4_000)]);
    sim.order(&Order::run(app("web", 1).into())).unwrap();
    sim.pass(1_000);
    apply(&mut sim, AppSpec { ports: 2, ..app("web", 1) }, UpdateSettings::default());
    sim.pass(1_700);
    assert_eq!(listed(&mut sim), ["web.0.1", "web.0.2"]);
    assert_eq!(finish(&mut sim, Done).0.fallback, Some(1));
}

#[test]
fn a_bad_version_rolls_back_without_touching_the_old_tasks() {
    let cases = [(Crashing, "failed 3 times in a row"), (Hanging, "was not healthy within 6 s")];
    for ((program, why), cores) in
        cases.into_iter().flat_map(|case| [(case, &[4][..]), (case, &[4, 4])])
    {
        let mut sim = deployed(cores);
        let before = sim.running();
        update(&mut sim, program, 2);
        assert_eq!(finish(&mut sim, RolledBack).1, 3);
        sim.change_master();
        let rollout = rollout(&mut sim);
        assert!(rollout.reason.unwrap().contains(why) && rollout.failed_task.is_some());
        assert_eq!((rollout.version, rollout.fallback, sim.running()), (2, Some(1), before));
        assert!(sim.explain("web").contains("version 2 was given up"));
        assert_eq!(
            sim.view().plan(&Good.app("web", 3, 1), &settings(1, 0), &AppOptions::default()),
            Ok(Plan::Unchanged)
        );
    }
}

#[test]
fn a_version_that_exits_at_once_replaces_nothing() {
    let mut sim = Simulation::new(&[resources(4, 4_000)]);
    let spec = |ports| AppSpec { restart: Restart::OnFailure, ports, ..app("web", 1) };
    apply(&mut sim, spec(1), UpdateSettings::default());
    finish(&mut sim, Done);
    apply(&mut sim, spec(2), UpdateSettings::default());
    for _ in 0..3 {
        sim.pass(1_000);
        sim.finish(&sim.running()[1]);
    }
    finish(&mut sim, RolledBack);
    assert_eq!(sim.running(), ["web.0.1"]);
}

#[test]
fn one_broken_machine_does_not_roll_a_good_version_back() {
    for fault in [Crashing, Hanging] {
        let mut sim = deployed(&[4, 4, 4]);
        sim.world_mut().machines[1].fault = Some(fault);
        update(&mut sim, Good, 2);
        assert_eq!(finish(&mut sim, Done).1, 3);
        assert_eq!((versions(&mut sim), sim.tasks_per_machine()[1]), (vec![Some(2); 3], 0));
    }
}

#[test]
fn the_silence_of_an_agent_does_not_count_as_healthy_time() {
    let mut sim = deployed(&[4]);
    let mut slow = settings(1, 0);
    slow.min_healthy_ms = 2_000;
    apply(&mut sim, Good.app("web", 3, 2), slow);
    sim.pass(750);
    assert_eq!(listed(&mut sim).len(), 4);
    sim.pause_agent(0, 3_000);
    sim.pass(2_500);
    assert_eq!(rollout(&mut sim).updated, 0);
}

#[test]
fn new_masters_continue_an_update_and_never_shorten_the_address_list() {
    let mut sim = deployed(&[4, 4, 4]);
    update(&mut sim, Good, 2);
    while rollout(&mut sim).state == Updating {
        sim.change_master();
        assert!(listed(&mut sim).len() >= 3);
        sim.pass(1_700);
    }
    assert_eq!(finish(&mut sim, Done).0.updated, 3);
    assert_eq!((versions(&mut sim), sim.launch_count()), (vec![Some(2); 3], 6));
}

#[test]
fn a_second_apply_rolls_back_to_the_last_good_version() {
    let mut sim = deployed(&[4, 4, 4]);
    update(&mut sim, Good, 2);
    while rollout(&mut sim).updated == 0 {
        sim.pass(100);
    }
    update(&mut sim, Crashing, 3);
    let (rollout, fewest) = finish(&mut sim, RolledBack);
    assert_eq!((rollout.version, fewest, versions(&mut sim)), (3, 3, vec![Some(1); 3]));
}

#[test]
fn a_good_version_replaces_two_that_hang() {
    let mut sim = deployed(&[4, 4, 4]);
    sim.order(&Order::Scale("web".into(), 0)).unwrap();
    sim.pass(2_000);
    for (program, build) in [(Hanging, 2), (Hanging, 3), (Good, 4)] {
        update(&mut sim, program, build);
        sim.pass(1_000);
    }
    finish(&mut sim, Done);
    assert_eq!(versions(&mut sim), [Some(4); 3]);
}

#[test]
fn applying_the_old_definition_again_keeps_its_tasks() {
    let mut sim = deployed(&[4, 4, 4]);
    let before = sim.running();
    update(&mut sim, Hanging, 2);
    update(&mut sim, Good, 1);
    finish(&mut sim, Done);
    assert_eq!(sim.running(), before);
}

#[test]
fn a_finished_update_can_be_rolled_back() {
    let mut sim = deployed(&[4, 4, 4]);
    let rollback = Order::Rollback("web".into(), None);
    assert!(matches!(sim.order(&rollback), Err(Refusal::Conflict(_))));
    update(&mut sim, Good, 2);
    finish(&mut sim, Done);
    (0..2).for_each(|_| sim.order(&rollback).unwrap());
    assert_eq!((finish(&mut sim, RolledBack).1, versions(&mut sim)), (3, vec![Some(1); 3]));
    assert!(matches!(sim.order(&rollback), Err(Refusal::Conflict(_))));
}

#[test]
fn a_first_version_that_fails_is_retried_and_can_be_fixed_in_a_full_cluster() {
    let mut sim = Simulation::new(&[resources(3, 4_000)]);
    update(&mut sim, Hanging, 1);
    assert_eq!(finish(&mut sim, Failed).0.fallback, None);
    update(&mut sim, Good, 2);
    finish(&mut sim, Done);
    assert_eq!(versions(&mut sim), [Some(2); 3]);
}

#[test]
fn an_update_follows_scaling_and_pauses_while_the_app_is_stopped() {
    let mut sim = deployed(&[4, 4, 4]);
    update(&mut sim, Good, 2);
    sim.order(&Order::Scale("web".into(), 5)).unwrap();
    assert!(finish(&mut sim, Done).1 >= 3);
    assert_eq!(versions(&mut sim), [Some(2); 5]);

    update(&mut sim, Crashing, 3);
    sim.order(&Order::Scale("web".into(), 0)).unwrap();
    sim.pass(10_000);
    assert_eq!((rollout(&mut sim).state, sim.running().len()), (Paused, 0));
    sim.order(&Order::Scale("web".into(), 2)).unwrap();
    finish(&mut sim, RolledBack);
    assert_eq!(versions(&mut sim), [Some(2); 2]);
}

#[test]
fn a_drain_during_an_update_keeps_every_instance() {
    let mut sim = deployed(&[4, 4, 4]);
    update(&mut sim, Good, 2);
    let agent = sim.agent_id(0);
    let drain = MaintenanceOrder::Drain(agent.clone(), DrainConfig::default());
    sim.order(&Order::Maintenance(drain)).unwrap();
    assert!(finish(&mut sim, Done).1 >= 3);
    assert_eq!((versions(&mut sim), sim.tasks_per_machine()[0]), (vec![Some(2); 3], 0));
    assert_eq!(sim.view().drain_state(&agent), Some(DrainState::Drained));
}

#[test]
fn without_room_an_update_stops_an_instance_first_only_if_allowed() {
    let quota = Order::Quotas(vec![("*".into(), vec![("cpus".into(), 3_000)])]);
    for obstacle in ["used by tasks", "at its quota", "lacks rack=0"] {
        let pin = (obstacle == "lacks rack=0").then(|| ("rack".into(), "0".into()));
        let spec = |program: Program, build| AppSpec {
            attributes: Vec::from_iter(pin.clone()),
            ..program.app("web", 3, build)
        };
        let cores = if obstacle == "used by tasks" { [2, 1] } else { [3, 3] };
        let mut sim = Simulation::new(&cores.map(|cores| resources(cores, 4_000)));
        if obstacle == "at its quota" {
            sim.order(&quota).unwrap();
        }
        apply(&mut sim, spec(Good, 1), settings(1, 0));
        finish(&mut sim, Done);

        apply(&mut sim, spec(Good, 2), settings(1, 0));
        let (rollout, fewest) = finish(&mut sim, RolledBack);
        let reason = rollout.reason.unwrap();
        assert!(reason.contains(obstacle) && reason.contains("max_unavailable"), "{reason}");
        assert_eq!((fewest, sim.launch_count()), (3, 3));

        apply(&mut sim, spec(Good, 2), settings(3, 1));
        assert_eq!((finish(&mut sim, Done).1, versions(&mut sim)), (2, vec![Some(3); 3]));
        apply(&mut sim, spec(Hanging, 3), settings(3, 1));
        assert_eq!((finish(&mut sim, RolledBack).1, versions(&mut sim)), (2, vec![Some(3); 3]));
    }
}

#[test]
fn no_task_stops_for_a_version_that_would_not_fit_anyway() {
    let mut sim = deployed(&[3]);
    let large = AppSpec { resources: resources(2, 100), ..Good.app("web", 3, 2) };
    apply(&mut sim, large, settings(1, 1));
    assert_eq!((finish(&mut sim, RolledBack).1, sim.launch_count()), (3, 3));
}

#[test]
fn a_stopped_task_stays_unlisted_and_gets_term_late_under_a_new_master() {
    let mut sim = Simulation::new(&[resources(4, 4_000)]);
    sim.order(&Order::run(app("web", 1).into())).unwrap();
    sim.pass(3_000);
    sim.order(&Order::Scale("web".into(), 0)).unwrap();
    sim.order(&Order::Scale("web".into(), 1)).unwrap();
    sim.change_master();
    sim.pass(1_900);
    assert_eq!((listed(&mut sim), sim.running()), (vec![], vec!["web.0.1".into()]));
    sim.pass(2_000);
    assert_eq!((listed(&mut sim), sim.running().len()), (vec!["web.0.2".into()], 1));
}

#[test]
fn bad_settings_and_updates_of_tasks_that_must_run_once_are_refused() {
    let mut sim = deployed(&[4]);
    let commands = sim.commands().len();
    let mut late = settings(1, 0);
    late.min_healthy_ms = late.deadline_ms;
    for bad in [settings(0, 0), late] {
        let order = Order::apply(Good.app("web", 3, 2).into(), bad);
        assert!(matches!(sim.order(&order), Err(Refusal::Invalid(_))));
    }
    let once = AppSpec { restart: Restart::Never, ..Good.app("web", 3, 2) };
    for order in [Order::apply(once.into(), settings(1, 0)), Order::Forget("web".into())] {
        assert!(matches!(sim.order(&order), Err(Refusal::Conflict(_))));
    }
    assert_eq!(sim.commands().len(), commands);
}

/// With default settings, an executor ends a task whose check never passes after about a minute.
#[test]
fn a_version_whose_tasks_end_late_but_are_never_ready_rolls_back() {
    let mut sim = deployed(&[4; 6]);
    let before = sim.running();
    apply(&mut sim, Hanging.app("web", 3, 2), UpdateSettings::default());
    for _ in 0..3 {
        sim.pass(35_000);
        let new = sim.running().into_iter().find(|task| !before.contains(task));
        sim.finish(&new.unwrap());
    }
    sim.pass(2_000);
    assert_eq!((rollout(&mut sim).state, sim.running()), (RolledBack, before));
}

#[test]
fn a_failed_version_gets_a_new_verdict_when_it_is_applied_with_another_count() {
    let mut sim = Simulation::new(&[resources(2, 4_000)]);
    update(&mut sim, Good, 1);
    finish(&mut sim, Failed);
    sim.order(&Order::Scale("web".into(), 0)).unwrap();
    sim.pass(2_000);
    apply(&mut sim, Good.app("web", 2, 1), settings(1, 0));
    let retry = rollout(&mut sim);
    assert!(retry.state != Failed && retry.reason.is_none(), "{retry:?}");
    finish(&mut sim, Done);
}

#[test]
fn a_failed_update_does_not_start_a_version_that_was_stopped() {
    let mut sim = deployed(&[4, 4, 4]);
    update(&mut sim, Hanging, 2);
    sim.order(&Order::Scale("web".into(), 0)).unwrap();
    sim.pass(3_000);
    update(&mut sim, Crashing, 3);
    assert_eq!(finish(&mut sim, Failed).0.fallback, None);
}
