//! Snapshots of the registry.

use synod_consensus::{Index, StateMachine};
use synod_tasks_core::{AppSpec, Order, Replicated, Restart};
use synod_tasks_sim::{Program, Simulation, app, resources, settings};

#[test]
fn a_snapshot_keeps_a_drain_and_an_update_in_progress() {
    // The node of the only instance drains, and the replacement cannot start.
    let mut sim = Simulation::new(&vec![resources(4, 4_000); 2]);
    sim.drain(&[2]);
    sim.order(&Order::run(app("web", 1).into())).unwrap();
    sim.pass(4_000);
    sim.world_mut().machines[1].blocks_subscriptions = true;
    sim.drain(&[1]);
    sim.change_master();
    sim.pass(4_000);
    assert_eq!(sim.tasks_per_machine(), [1, 0]);
    sim.order(&Order::apply(Program::Good.app("web", 1, 2).into(), settings(1, 0))).unwrap();

    let mut state = Replicated::default();
    sim.commands().iter().for_each(|command| state.apply(Index::ZERO, command));
    let restored = state.restore(<Replicated>::chunks(&state.freeze())).unwrap();
    assert_eq!(restored.registry(), &*sim.view().registry);
    assert_eq!(restored.registry().apps[&"web".into()].previous.len(), 1);
}

#[test]
fn restored_apps_remember_their_counts_also_in_a_further_backup() {
    let mut sim = Simulation::new(&[resources(8, 4_000)]);
    let job = AppSpec { restart: Restart::Never, ports: 0, ..app("job", 1) };
    for spec in [job, app("stopped", 0), app("web", 3)] {
        sim.order(&Order::run(spec.into())).unwrap();
    }

    let mut state = Replicated::default();
    sim.commands().iter().for_each(|command| state.apply(Index::ZERO, command));

    // The backup is of the first release, whose snapshot has none of the later parts.
    let (_, epoch, mark, registry) = state.freeze();
    let backup = synod_codec::to_vec(&(epoch, mark, registry));
    state = state.restore([backup.into()].into_iter()).unwrap();
    for _ in 0..2 {
        state.resume_beyond(0);
        state = state.restore(<Replicated>::chunks(&state.freeze())).unwrap();
        let apps = state.registry().apps.values();
        let counts: Vec<_> = apps.map(|app| (app.instances, app.former_instances())).collect();
        assert_eq!(counts, [(0, None), (0, None), (0, Some(3))]);
    }
}
