//! A cluster that still has members of the release before feature level 2.

use std::collections::{BTreeMap, VecDeque};

use serde::Deserialize;
use synod_codec::decode;
use synod_consensus::{Epoch, Index, StateMachine};
use synod_lifecycle::FeatureLevel;
use synod_tasks_core::{
    Admission, AppSpec, FrameworkInfo, Order, Refusal, Replicated, Status, Task,
};
use synod_tasks_sim::{Program, Simulation, app, resources, settings};

/// The formats of that release, as far as they have grown since.
#[expect(dead_code, reason = "the fields only have to decode")]
mod released {
    use super::{
        Admission, AppSpec, BTreeMap, Deserialize, Epoch, FrameworkInfo, Status, Task, VecDeque,
    };

    type Slot = (Task, String, u64, u32, Option<Status>);
    type App = (AppSpec, u32, BTreeMap<u32, Slot>);
    type Map<T> = BTreeMap<String, T>;
    type Limits = Vec<(String, u64)>;
    type Frameworks = (Map<FrameworkInfo>, Map<u64>, VecDeque<String>);
    type Registry = (Option<u64>, Frameworks, Map<Admission>, Map<u64>, Map<Limits>, Map<App>, u64);
    pub(super) type Snapshot = (Epoch, (u64, u64), Registry);

    #[derive(Deserialize)]
    pub(super) enum Command {
        Begin(Epoch),
        Write(Epoch, (u64, u64), (u64, u64), Vec<Change>),
    }

    #[derive(Deserialize)]
    pub(super) enum Change {
        Found(u64),
        Framework(String, FrameworkInfo),
        Deadline(String, u64),
        RemoveFramework(String),
        Agent(String, Admission),
        ForgetAgent(String),
        Weight(String, u64),
        Quota(String, Limits),
        Run(AppSpec),
        Scale(String, u32),
        Slot(String, u32, Box<Slot>),
        ForgetApp(String),
    }
}

fn replay(sim: &Simulation) -> Replicated {
    let mut state = Replicated::default();
    sim.commands().iter().for_each(|command| state.apply(Index::ZERO, command));
    state
}

fn snapshot(state: &Replicated) -> Vec<u8> {
    <Replicated>::chunks(&state.freeze()).flatten().collect()
}

/// Drains the node of an app's only instance. The replacement cannot start yet.
fn draining() -> Simulation {
    let mut sim = Simulation::with_old_members(&vec![resources(4, 4_000); 2]);
    sim.drain(&[2]);
    sim.order(&Order::Run(app("web", 1).into())).unwrap();
    sim.pass(4_000);
    sim.world_mut().machines[1].blocks_subscriptions = true;
    sim.drain(&[1]);
    sim
}

#[test]
fn old_members_can_read_the_log_and_snapshots_of_a_drain() {
    let mut sim = draining();
    sim.change_master();
    sim.pass(4_000);
    assert_eq!(sim.tasks_per_machine(), [1, 0]);
    sim.world_mut().machines[1].blocks_subscriptions = false;
    sim.pass(6_000);
    assert_eq!(sim.running(), ["web.0.2"]);

    let apply = Order::Apply(Program::Good.app("web", 1, 2).into(), settings(1, 0));
    for order in [apply, Order::Rollback("web".into())] {
        let Err(Refusal::Conflict(why)) = sim.order(&order) else { panic!("{order:?} passed") };
        assert!(why.contains("needs feature level 2"), "{why}");
    }
    for command in sim.commands() {
        decode::<released::Command>(&command).unwrap();
    }
    decode::<released::Snapshot>(&snapshot(&replay(&sim))).unwrap();
}

#[test]
fn the_upgrade_logs_a_drain_in_progress_and_snapshots_keep_an_update() {
    let mut sim = draining();
    sim.change_nodes(|nodes| nodes.level = FeatureLevel::LEASES);
    sim.change_master();
    sim.pass(4_000);
    assert_eq!(sim.tasks_per_machine(), [1, 0]);

    sim.order(&Order::Apply(Program::Good.app("web", 1, 2).into(), settings(1, 0))).unwrap();
    let state = replay(&sim);
    let restored = state.restore(<Replicated>::chunks(&state.freeze())).unwrap();
    assert_eq!(restored.registry(), &*sim.view().registry);
    assert_eq!(restored.registry().apps[&"web".into()].previous.len(), 1);
}
