//! The run of one seed: faults, recovery, stalled disks, a partition, and then the expiry of every session.

use std::time::Duration;

use synod_engine::{NodeId, Sound, Unchecked, Without};
use synod_engines::settings::LogSettings;
use synod_engines::{EngineName, Wired, with_engine};
use synod_log::Part;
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
    "leader changed during a stall",
];

/// Invariant: only a lost majority ends the connection of a live client.
pub(crate) const STALL_KEEPS_CONNECTIONS: &str = "A Stalled Disk Ends No Connection";

/// Time in which every client must write again after the faults have stopped.
const RECOVERY: Duration = Duration::from_secs(120);
/// Time for a transfer of the leadership. An election timeout is longer.
const TRANSFER: Duration = Duration::from_millis(200);

type Cluster<L> = Sim<L, Node, Unchecked, Clients>;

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
pub(crate) fn logs<L: Wired<Rules = Sound>>(
    count: u64,
    mut settings: LogSettings,
) -> impl Iterator<Item = (NodeId, L::Config)> {
    settings.forward_proposals = Some(true);
    let nodes = (1..=count).map(NodeId);
    let part = move |node| Part::founder(node, (1..=count).map(NodeId));
    nodes.map(move |node| (node, L::config(part(node), &settings, Sound)))
}

/// Runs the plan's seed on Raft, without the given rules.
pub fn run(plan: Plan, rules: Without) -> Run {
    run_on(EngineName::Raft, plan, rules)
}

/// Like [`run`], on any replicated log.
pub fn run_on(engine: EngineName, plan: Plan, rules: Without) -> Run {
    with_engine!(engine, Log => simulate::<Log>(plan, rules))
}

fn simulate<L: Wired<Rules = Sound>>(plan: Plan, rules: Without) -> Run {
    let mut random = Rng::new(match &plan.chance {
        Chance::Replayed(decisions) => decisions.seed,
        Chance::Drawn | Chance::Recorded => plan.seed,
    });
    let settings = LogSettings {
        snapshot_every: Some(random.between(20, 400)),
        keep_log_bytes: Some(2_000),
        // As on a real node, a follower gets entries while its disk stalls.
        max_in_flight_appends: Some(65_536),
        ..LogSettings::default()
    };
    let is_ordered = plan.transport == Transport::Sessions;
    let logs = logs::<L>([3, 3, 3, 5][random.below(4) as usize], settings);
    let keys = (0..KEYS).map(|key| format!("{ROOT}/{key}"));
    let state = state_with([ROOT.into(), format!("{ROOT}/owners")].into_iter().chain(keys));
    let mut sim: Cluster<L> = Sim::new(
        plan,
        logs,
        (state, rules, Default::default()),
        Unchecked,
        Clients::new(&mut random),
    );

    sim.run_events();
    sim.workload_mut().stage = Stage::Recovery;
    sim.recover(RECOVERY, |sim| {
        sim.workload().unrecovered().map(|client| format!("client {client} cannot write"))
    });
    // After a reordered message, a follower needs its disk to ask for the entries that it lacks.
    if sim.verdict().is_sound() && is_ordered {
        stall_disks(&mut sim, &mut random);

        // A client that only pings would stay with a node that is cut off, unless the node closes.
        sim.isolate(&[sim.workload().server_of_reader()]);
        sim.run_for(MAX_TIMEOUT + MAX_TIMEOUT / 2);
        sim.heal();
    }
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

/// Stalls some or all disks for longer than any timeout, and changes the leader meanwhile if a majority
/// of disks works. No client may lose its connection.
fn stall_disks(sim: &mut Cluster<impl Wired>, random: &mut Rng) {
    sim.workload_mut().settle();
    sim.run_for(MAX_TIMEOUT);
    let before = sim.workload().connections();

    let length = random.duration(MAX_TIMEOUT, 2 * MAX_TIMEOUT);
    let mut nodes = sim.nodes().to_vec();
    for _ in 0..random.below(nodes.len() as u64) {
        nodes.remove(random.below(nodes.len() as u64) as usize);
    }
    nodes.iter().for_each(|node| sim.stall_disk(*node, length));
    sim.run_for(length / 4);
    let leads = |node: &&NodeId| sim.app(**node).is_some_and(Node::is_leader);
    let leader = sim.nodes().iter().find(leads).copied();
    let mut healthy = sim.nodes().iter().filter(|node| !nodes.contains(node)).copied();
    if let Some(leader) = leader.filter(|_| 2 * nodes.len() < sim.nodes().len()) {
        let successor = healthy.find(|node| *node != leader).expect("a majority has two nodes");
        sim.with_app(leader, |node, context| node.hand_over(context, successor));

        // A failed transfer ends in an election, in which a stalled node may miss the winner.
        let has_moved = |sim: &Cluster<_>| sim.app(successor).is_some_and(Node::is_leader);
        if !sim.run_until(TRANSFER, has_moved) {
            return sim.run_for(length + MAX_TIMEOUT);
        }
        sim.with_app(successor, |_, context| context.reached("leader changed during a stall"));
    }
    sim.run_for(length / 2);
    let during = sim.workload().connections();

    // The log here is so short that a node may need a snapshot afterwards, which closes connections.
    let installs = |sim: &Cluster<_>| sim.report().sometimes.count("snapshot installed");
    let installed = installs(sim);
    sim.run_for(length / 4 + MAX_TIMEOUT);
    let after = if installs(sim) == installed { sim.workload().connections() } else { during };
    if before.iter().zip(&after).any(|(before, after)| before.is_some() && before != after) {
        let detail =
            format!("{nodes:?} stalled for {length:?}; connections {before:?} became {after:?}");
        sim.with_app(NodeId(1), |_, context| context.violated(STALL_KEEPS_CONNECTIONS, detail));
        // The violation becomes the verdict at the next event.
        sim.run_for(MAX_TIMEOUT);
    }
}

fn leftover(sim: &Cluster<impl Wired>) -> Option<(&'static str, String)> {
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
