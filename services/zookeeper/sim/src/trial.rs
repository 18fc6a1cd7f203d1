//! The run of one seed: faults, recovery, and then the expiry of every session.

use std::time::Duration;

use synod_engine::{NodeId, Unchecked, Without};
use synod_raft::{Config, Raft};
use synod_sim::{Chance, Mix, Plan, Rng, Run, Sim, Transport};
use synod_zookeeper_core::{Acl, Node as Znode, Owner, State};

use crate::clients::{Clients, KEYS, MAX_TIMEOUT, ROOT, Stage};
use crate::history::EPHEMERALS_END;
use crate::node::Node;

/// The mixes of faults that the service survives.
pub const MIXES: &[Mix] = &[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS];

/// The transports that the log works over.
pub const TRANSPORTS: &[Transport] = &[Transport::Sessions, Transport::Datagrams];

/// Coverage points that a set of runs must reach.
pub const POINTS: &[&str] = &[
    "session resumed",
    "session expired",
    "session closed",
    "client crashed",
    "watch fired",
    "proposal of unknown fate",
    "proposal refused",
    "snapshot installed",
];

/// Time in which every client must write again after the faults have stopped.
const RECOVERY: Duration = Duration::from_secs(120);

type Cluster = Sim<Raft, Node, Unchecked, Clients>;

/// A state with these nodes, each with the value 0.
pub(crate) fn state_with(paths: impl IntoIterator<Item = String>) -> State {
    let mut state = State::default();
    for path in paths {
        state.tree.insert(
            &path,
            Znode::new(Some(&[0; 8]), Owner::NONE, 0, 0),
            &Acl::for_anyone(Acl::ALL),
        );
    }
    state
}

/// The configurations of nodes whose followers forward proposals.
pub(crate) fn logs(count: u64) -> impl Iterator<Item = (NodeId, Config)> {
    (1..=count).map(NodeId).map(move |node| {
        (node, Config { forward_proposals: true, ..Config::new(node, (1..=count).map(NodeId)) })
    })
}

/// Runs the plan's seed without the given rules.
#[must_use]
pub fn run(plan: Plan, rules: Without) -> Run {
    let mut random = Rng::new(match &plan.chance {
        Chance::Replayed(decisions) => decisions.seed,
        Chance::Drawn | Chance::Recorded => plan.seed,
    });
    let snapshot_every = random.between(20, 400);
    let logs = logs([3, 3, 3, 5][random.below(4) as usize]).map(|(node, mut config)| {
        (config.bounds.snapshot_every, config.bounds.keep_log_bytes) = (snapshot_every, 2_000);
        (node, config)
    });
    let keys = (0..KEYS).map(|key| format!("{ROOT}/{key}"));
    let state = state_with([ROOT.into(), format!("{ROOT}/owners")].into_iter().chain(keys));
    let mut sim: Cluster =
        Sim::new(plan, logs, (state, rules), Unchecked, Clients::new(&mut random));

    sim.run_events();
    sim.workload_mut().stage = Stage::Recovery;
    sim.recover(RECOVERY, |sim| {
        sim.workload().unrecovered().map(|client| format!("client {client} cannot write"))
    });
    sim.check_history();

    // The faults are over, so all sessions must expire, and all copies must agree.
    sim.workload_mut().stage = Stage::Gone;
    if random.below(2) == 0 {
        // The next leader then knows these sessions only from its state.
        for node in sim.nodes().to_vec() {
            sim.crash(node);
            sim.restart(node);
        }
        // Until the logs are replayed, the states are empty.
        sim.run_for(MAX_TIMEOUT);
    }
    let missing = sim.still_missing(5 * MAX_TIMEOUT, |sim| leftover(sim).map(|(_, detail)| detail));
    if let Some((invariant, detail)) =
        leftover(&sim).filter(|_| missing.is_some() && sim.verdict().is_sound())
    {
        sim.with_app(NodeId(1), |_, context| context.violated(invariant, detail));
        // The violation becomes the verdict at the next event.
        sim.run_for(MAX_TIMEOUT);
    }
    sim.made()
}

fn leftover(sim: &Cluster) -> Option<(&'static str, String)> {
    let states =
        Vec::from_iter(sim.nodes().iter().filter_map(|node| sim.app(*node)).map(Node::state));
    if let Some(state) = states.iter().find(|state| state.tree.ephemeral_count() > 0) {
        let owners =
            Vec::from_iter(state.tree.children(&format!("{ROOT}/owners")).map(|(name, _)| name));
        return Some((
            EPHEMERALS_END,
            format!("the sessions {owners:?} have no client, and keep their nodes"),
        ));
    }
    let is_settled = states.iter().all(|state| state.sessions.is_empty() && *state == states[0]);
    (!is_settled).then(|| {
        ("All Copies Agree, And Silent Sessions End", "after all clients have left".into())
    })
}
