//! The versions that an app keeps, versions that crash after their update, and jobs that run once.

use synod_lifecycle::FeatureLevel;
use synod_tasks_core::RolloutState::{Done, Failed, RolledBack, Updating};
use synod_tasks_core::{App, AppOptions, AppSpec, Order, Refusal, Restart, UpdateSettings};
use synod_tasks_sim::Program::{Crashing, Good};
use synod_tasks_sim::{Program, Simulation, app, resources, settings};

use crate::updates::{finish, rollout};

fn machines() -> Simulation {
    Simulation::new(&vec![resources(4, 4_000); 2])
}

fn web(sim: &mut Simulation) -> App {
    (*sim.view().registry.apps[&"web".into()]).clone()
}

/// Applies a build as the user who has its number, and waits for the outcome.
fn deploy(sim: &mut Simulation, program: Program, build: u64) {
    let mut options = AppOptions::default();
    options.owner = Some(format!("user{build}").into());
    let spec = program.app("web", 1, build).into();
    sim.order(&Order::Apply { spec, settings: settings(1, 0), options }).unwrap();
    finish(sim, if program == Good { Done } else { RolledBack });
}

fn restart(sim: &mut Simulation) {
    let generation = web(sim).generation();
    sim.order(&Order::Restart { name: "web".into(), generation, abandons_volumes: false }).unwrap();
    finish(sim, Done);
}

/// Rolls back, and checks that the app then has this build with its owner.
fn roll_back(sim: &mut Simulation, to: Option<u32>, build: u64) {
    sim.order(&Order::Rollback("web".into(), to)).unwrap();
    finish(sim, RolledBack);
    assert_build(sim, build);
}

fn assert_build(sim: &mut Simulation, build: u64) {
    let web = web(sim);
    assert_eq!(web.spec.json, Good.app("web", 1, build).json);
    assert_eq!(web.options().owner, Some(format!("user{build}").into()));
}

fn is_refused(sim: &mut Simulation, to: Option<u32>) -> bool {
    matches!(sim.order(&Order::Rollback("web".into(), to)), Err(Refusal::Conflict(_)))
}

#[test]
fn restarts_and_failed_updates_do_not_use_up_the_rollback() {
    let mut sim = machines();
    deploy(&mut sim, Good, 1);
    assert!(is_refused(&mut sim, None));
    deploy(&mut sim, Good, 2);
    (0..7).for_each(|_| restart(&mut sim));
    deploy(&mut sim, Crashing, 3);
    assert_build(&mut sim, 2);
    sim.change_master();
    roll_back(&mut sim, None, 1);

    // A further rollback does not return to the version that was just rejected.
    restart(&mut sim);
    assert!(is_refused(&mut sim, None));
}

#[test]
fn a_rollback_reaches_five_versions_in_any_order() {
    let mut sim = machines();
    (1..=8).for_each(|build| deploy(&mut sim, Good, build));
    deploy(&mut sim, Crashing, 9);
    sim.change_master();
    assert_eq!(web(&mut sim).earlier_versions(), [7, 6, 5, 4, 3]);
    assert!(is_refused(&mut sim, Some(2)) && is_refused(&mut sim, Some(9)));

    // The second request is a repetition.
    (0..2).for_each(|_| roll_back(&mut sim, Some(5), 5));
    roll_back(&mut sim, None, 4);
    roll_back(&mut sim, Some(3), 3);
    roll_back(&mut sim, Some(8), 8);
}

#[test]
fn below_its_feature_level_an_app_keeps_only_the_version_before_its_update() {
    let mut sim = machines();
    sim.change_nodes(|nodes| nodes.level = FeatureLevel::FOUNDING);
    (1..=3).for_each(|build| deploy(&mut sim, Good, build));
    assert_eq!(web(&mut sim).earlier_versions(), [2]);

    sim.change_nodes(|nodes| nodes.level = FeatureLevel::APPS);
    restart(&mut sim);
    deploy(&mut sim, Good, 5);
    assert_eq!(web(&mut sim).earlier_versions(), [4, 2]);
}

#[test]
fn a_finished_update_stays_finished_and_later_crashes_are_reported() {
    let mut sim = machines();
    (1..=2).for_each(|build| deploy(&mut sim, Good, build));
    for _ in 0..150 {
        sim.pass(1_000);
        sim.running().iter().for_each(|task| sim.crash(task));
    }
    assert_eq!(sim.view().health().problems[0].kind, "apps_failing");

    sim.pass(40_000);
    assert_eq!((rollout(&mut sim).state, sim.running().len()), (Done, 1));
    assert_build(&mut sim, 2);
    roll_back(&mut sim, None, 1);
}

#[test]
fn without_a_health_check_a_version_that_dies_within_ten_seconds_replaces_nothing() {
    let mut sim = machines();
    let apply = |sim: &mut Simulation, ports| {
        let spec = AppSpec { ports, ..app("web", 1) };
        let settings = UpdateSettings::default_for(&spec);
        sim.order(&Order::apply(spec.into(), settings)).unwrap();
    };
    apply(&mut sim, 1);
    finish(&mut sim, Done);
    apply(&mut sim, 2);
    for _ in 0..3 {
        sim.pass(9_000);
        sim.crash(&sim.running()[1]);
    }
    finish(&mut sim, RolledBack);
    assert_eq!(sim.running(), ["web.0.1"]);
}

#[test]
fn a_job_is_done_when_it_has_finished_and_a_new_request_repeats_it_only_after_a_failure() {
    let mut sim = machines();
    let apply = |sim: &mut Simulation, request| {
        let job = AppSpec { request, restart: Restart::Never, ports: 0, ..app("web", 1) };
        sim.order(&Order::apply(job.into(), settings(1, 0))).unwrap();
        // Far beyond the deadline of the update.
        sim.pass(40_000);
        (rollout(sim).state, sim.launch_count())
    };
    assert_eq!([apply(&mut sim, 1), apply(&mut sim, 2)], [(Updating, 1); 2]);
    sim.crash("web.0.1");
    finish(&mut sim, Failed);
    assert_eq!(sim.view().health().problems[0].kind, "runs_failed");
    assert_eq!([apply(&mut sim, 1), apply(&mut sim, 3)], [(Failed, 1), (Updating, 2)]);
    sim.finish("web.0.2");
    finish(&mut sim, Done);
    assert_eq!(apply(&mut sim, 4), (Done, 2));
    assert!(is_refused(&mut sim, None));
}
