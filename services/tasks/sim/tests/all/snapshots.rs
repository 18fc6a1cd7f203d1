//! Snapshots of the registry.

use synod_consensus::{Index, StateMachine};
use synod_tasks_core::{Order, Replicated};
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
