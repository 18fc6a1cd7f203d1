//! Runs under faults, drawn from a seed. `SYNOD_SEEDS=10000` makes more of them.

use std::collections::BTreeMap;
use std::panic::catch_unwind;

use synod_engine::Without;
use synod_tasks::agent::Input;
use synod_tasks::{BUILT_IN, Order, RULES, master};

use crate::world::{Packet, World, app, resources};

fn strike(world: &mut World) {
    let at = world.random.below(world.machines.len() as u64) as usize;
    let live: Vec<_> =
        (0..world.schedulers.len()).filter(|it| !world.schedulers[*it].is_retired).collect();
    let scheduler = live.get(world.random.below(live.len().max(1) as u64) as usize).copied();
    match (world.random.below(14), scheduler) {
        (0 | 1, _) => world.change_master(),
        (2, _) => world.end_life(),
        (3 | 4, _) => world.kill_agent(at),
        (5, _) => world.reboot(at),
        (6 | 7, _) => world.cut_off(at, !world.machines[at].is_cut_off),
        (8, _) => {
            // The agent abandons a link whose first messages are still in flight.
            world.machines[at].clog_ms = 3_000;
            for _ in 0..2 {
                world.hang_up(at);
                world.step(at, Input::Disconnected);
                world.pass(250);
            }
        }
        (9, _) => {
            let first = world.machines[at].executors.keys().next().copied();
            first.into_iter().for_each(|id| world.end_executor(at, id));
        }
        (10, _) => {
            let (link, instances) = (world.link(), world.random.below(4) as u32);
            world.send(
                link,
                Packet::ToMaster(master::Input::Order(link, Order::Scale("web".into(), instances))),
            );
        }
        // In the other runs no machine is exempt from the check for doubled instances.
        (12, _) if world.machines.len() == 3 => {
            let is_cancelled = world.chance(40);
            world.drain(if is_cancelled { &[] } else { &[1] });
        }
        (11, Some(old)) => {
            world.kill_scheduler(old);
            world.add_scheduler(world.schedulers[old].framework, world.schedulers[old].is_standby);
        }
        (_, Some(old)) => {
            // The old scheduler's stream is cut, but it keeps sending calls alongside its
            // successor.
            world.cut.extend(world.schedulers[old].link);
            world.schedulers[old].is_retired = true;
            world.add_scheduler(world.schedulers[old].framework, false);
        }
        (_, None) => {}
    }
}

fn storm(world: &mut World) {
    world.is_stormy = true;
    for _ in 0..160 {
        if world.chance(12) {
            strike(world);
        }
        for at in 0..world.machines.len() {
            if world.machines[at].agent.is_none() && world.chance(30) {
                world.start_agent(at);
            }
        }
        world.pass(250);
    }
    world.is_stormy = false;
}

/// Repairs all faults. Returns a new scheduler for each framework.
fn calm_down(world: &mut World) -> Vec<usize> {
    for at in 0..world.machines.len() {
        world.cut_off(at, false);
        if world.machines[at].agent.is_none() {
            world.start_agent(at);
        }
    }
    world.drain(&[]);
    (0..world.schedulers.len()).for_each(|at| world.kill_scheduler(at));
    world.frameworks.iter_mut().for_each(|it| it.appetite = None);
    world.pass(4_000);
    let schedulers = (0..world.frameworks.len()).map(|it| world.add_scheduler(it, false)).collect();
    world.pass(16_000);
    schedulers
}

/// Runs one seed and returns the coverage counters.
fn run(seed: u64, rules: Without) -> BTreeMap<String, u64> {
    let mut world = World::new(seed, rules, &vec![resources(4, 1_000); 2 + seed as usize % 2]);
    for role in ["a", "b"] {
        world.add_framework(role, None);
    }
    world.add_scheduler(0, true);
    world.frameworks.iter_mut().for_each(|it| it.appetite = Some(resources(1, 100)));
    world.order(&Order::Run(app("web", 2).into())).unwrap();
    storm(&mut world);
    let schedulers = calm_down(&mut world);
    schedulers.iter().for_each(|at| world.reconcile(*at));
    world.pass(1_000);
    let believed = world.frameworks.iter().flat_map(|it| it.live.keys()).map(ToString::to_string);
    let running: Vec<_> =
        world.running().into_iter().filter(|it| !it.starts_with("web.")).collect();
    let mut believed: Vec<_> = believed.collect();
    believed.sort();
    assert_eq!(believed, running, "a task is lost");

    // Some kills have no effect before the agent dies, and nobody repeats them.
    world.machines[0].are_stubborn = seed.is_multiple_of(4);
    for (framework, at) in schedulers.into_iter().enumerate() {
        for task in world.frameworks[framework].live.clone().keys() {
            world.kill(at, task);
        }
    }
    world.pass(2_000);
    if std::mem::take(&mut world.machines[0].are_stubborn) {
        world.kill_agent(0);
        world.start_agent(0);
    }
    world.order(&Order::Scale("web".into(), 2)).unwrap();
    for _ in 0..40 {
        world.pass(1_000);
        if world.running().len() == 2 && world.view().tasks().count() == 2 {
            break;
        }
    }
    let left = world.view().tasks().map(|(_, it)| it.task.key.0.to_string()).collect::<Vec<_>>();
    assert!(left.iter().all(|it| it == BUILT_IN), "a task cannot be killed: {left:?}");
    assert!(world.running().iter().all(|it| it.starts_with("web.")), "a task cannot be killed");
    assert_eq!(world.running().len(), 2, "an app lacks an instance");
    world.judge.close();
    world.judge.reached
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test may ask how long it is to be")]
fn runs_under_faults_are_sound() {
    let seeds = std::env::var("SYNOD_SEEDS").map_or(200, |it| it.parse().unwrap());
    let mut reached = BTreeMap::<_, u64>::new();
    for seed in 0..seeds {
        let ran = catch_unwind(|| run(seed, Without::default()))
            .unwrap_or_else(|_| panic!("seed {seed}"));
        ran.into_iter().for_each(|(what, count)| *reached.entry(what).or_default() += count);
    }
    println!("{seeds} runs: {reached:?}");
    for what in [
        "Running",
        "Finished",
        "Failed",
        "Killed",
        "Dropped",
        "Unreachable",
        "GoneByOperator",
        "fenced",
        "repeated",
    ] {
        assert!(reached.contains_key(what), "no run reached {what}");
    }
}

#[test]
fn a_seed_gives_the_same_run() {
    assert_eq!(run(7, Without::default()), run(7, Without::default()));
}

#[test]
fn each_planted_fault_is_found() {
    let faults = [
        ("old_streams_are_fenced", "a replaced scheduler is obeyed"),
        ("returning_tasks_are_counted", "a resource is given twice"),
        ("late_registrations_are_ignored", "a task runs that was reported dropped"),
        ("outputs_wait_for_the_log", "a framework is told what the log does not have"),
        ("updates_are_kept", "an update is lost"),
        ("known_tasks_are_not_launched", "a task is doubled"),
    ];
    assert_eq!(faults.map(|(rule, _)| rule), RULES);
    for (rule, harm) in faults {
        let rules = Without::named(RULES, &[rule]).unwrap();
        let shows = |seed: &u64| {
            catch_unwind(|| run(*seed, rules))
                .is_err_and(|it| it.downcast_ref::<String>().is_some_and(|it| it.contains(harm)))
        };
        let seed =
            (0..1_000).find(shows).unwrap_or_else(|| panic!("nothing happens without {rule}"));
        println!("without {rule}, in seed {seed}: {harm}");
    }
}
