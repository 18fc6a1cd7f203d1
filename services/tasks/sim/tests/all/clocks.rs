//! Steps of the master's wall clock, and masters whose clocks differ.

use synod_tasks_core::{AppOptions, AppSpec, Order, Restart, Schedule};
use synod_tasks_sim::{Simulation, app, resources};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

/// A cluster whose clock is two days ahead, so that it can step back.
fn cluster() -> Simulation {
    let mut sim = Simulation::new(&[resources(4, 4_000)]);
    sim.set_clock_ahead(2 * DAY);
    sim.pass(2_000);
    sim
}

fn schedule(sim: &mut Simulation, cron: &str) {
    let mut options = AppOptions::default();
    options.schedule = Some(Schedule { cron: cron.into(), time_zone: "UTC".into() });
    options.time_limit_ms = Some(10_000);
    let report = AppSpec { restart: Restart::Never, ports: 0, ..app("report", 1) };
    sim.order(&Order::Run { spec: report.into(), options }).unwrap();
}

/// Reports a scheduled time, and returns whether it starts a run.
fn starts(sim: &mut Simulation, at_ms: u64) -> bool {
    let before = sim.launch_count();
    sim.order(&Order::Trigger("report".into(), at_ms)).unwrap();
    sim.pass(3_000);
    sim.launch_count() > before
}

fn runs_now(sim: &mut Simulation) -> bool {
    sim.pass(1_000);
    let now_ms = sim.view().now_ms;
    let has_started = starts(sim, now_ms);
    for task in sim.running() {
        sim.finish(&task);
    }
    sim.pass(1_000);
    has_started
}

#[test]
fn a_correction_neither_starts_a_run_nor_stops_the_schedule() {
    let mut sim = cluster();
    schedule(&mut sim, "0 8 * * *");
    sim.set_clock_ahead(3 * DAY);
    assert!(!starts(&mut sim, 2 * DAY + 8 * HOUR), "the clock has skipped this time");
    assert!(runs_now(&mut sim));

    sim.set_clock_ahead(2 * DAY);
    assert!(!starts(&mut sim, 3 * DAY + 8 * HOUR), "the order is from before the correction");
    assert!(runs_now(&mut sim));

    sim.change_master_with_clock_ahead(DAY);
    assert!(runs_now(&mut sim));
}

#[test]
fn a_correction_runs_the_times_that_the_wrong_clock_has_skipped() {
    let mut sim = cluster();
    schedule(&mut sim, "0 8 * * *");
    // The skipped times end less than three hours after the correction, as after any lasting error.
    sim.set_clock_ahead(2 * DAY + 3 * HOUR + 10_000);
    sim.pass(20_000);
    sim.set_clock_ahead(2 * DAY);
    assert!(runs_now(&mut sim));
}

#[test]
fn a_small_step_back_repeats_no_fixed_time_and_pauses_no_wildcard() {
    for (cron, step_ms, goes_on) in [
        ("0 8 * * *", HOUR, false),
        ("@daily", HOUR, false),
        ("*/5 * * * *", HOUR, true),
        ("@hourly", HOUR, true),
        ("*/5 * * * *", 30_000, false),
    ] {
        let mut sim = cluster();
        schedule(&mut sim, cron);
        assert!(runs_now(&mut sim));
        sim.set_clock_ahead(2 * DAY - step_ms);
        assert_eq!(runs_now(&mut sim), goes_on, "{cron}");
    }
}

#[test]
fn a_step_changes_no_time_limit() {
    for ahead_ms in [DAY, 3 * DAY] {
        let mut sim = cluster();
        schedule(&mut sim, "0 8 * * *");
        let now_ms = sim.view().now_ms;
        assert!(starts(&mut sim, now_ms));
        sim.set_clock_ahead(ahead_ms);
        sim.pass(5_000);
        assert_eq!(sim.running().len(), 1);
        sim.pass(3_000);
        assert_eq!(sim.running().len(), 0);
    }
}

#[test]
fn a_master_whose_clock_is_behind_still_ends_a_run() {
    let mut sim = cluster();
    schedule(&mut sim, "0 8 * * *");
    let now_ms = sim.view().now_ms;
    assert!(starts(&mut sim, now_ms));
    sim.change_master_with_clock_ahead(DAY);
    sim.pass(12_000);
    assert_eq!(sim.running().len(), 0);
}
