//! The run of one seed: three to six nodes under all faults, joining and leaving while clients
//! work.
//!
//! In half of the runs, every write has at least two copies, and nodes lose their disks one at a
//! time. In the others, some writes have W = 1 or sloppy quorums. In the end, all owners must agree
//! on everything that was acknowledged. In some runs, most values expire.

use std::time::Duration;

use synod_check::Operation;
use synod_engine::{Engine, NodeId, Random, Without};
use synod_sim::{Mix, Plan, Run, Transport};
use synod_store_core::{
    Command, Config, Conflicts, DiskIncarnation, Keyspace, Layout, Level, Tuning,
};

use crate::cluster::{Cluster, Nodes, RECOVERY_TIMEOUT};
use crate::machine::ALWAYS_PPM;
use crate::{Client, shown, slow_member};

/// The mixes of faults that the store survives.
pub const MIXES: &[Mix] =
    &Mix::with_slow_links(&[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::STEPPING]);

pub const TRANSPORTS: &[Transport] = &[Transport::Sessions];

/// Coverage points that a set of runs must reach.
pub const POINTS: &[&str] = &[
    "write acknowledged",
    "siblings were read",
    "a write was left in doubt",
    "a batch was torn",
    "a node crashed in a slow sync",
    "a hint waited",
    "a deletion was forgotten",
    "a value was read before its deadline",
    "a disk was lost",
    "data moved",
    "partition",
    "message waited for a slow link",
    "send buffer full",
    "writes went around a slow owner",
];

const KEYSPACE: &str = "trial";

/// The run of the plan's seed.
pub fn run(plan: Plan, rules: Without) -> Run {
    // Nodes count on the order of their links.
    let plan = Plan { transport: Transport::Sessions, ..plan };
    if plan.mix.name == Mix::SLOW_MEMBER.name {
        return slow_member::run(plan, rules);
    }
    let seed = plan.seed;
    let mut random = Random::new(seed);
    let config = Config {
        tick_ms: random.between(80, 250),
        timeout_ms: random.between(500, 2_000),
        repair_ms: 1_000,
        round_ms: [0, 0, 3_000][random.below(3) as usize],
        partition_bits: random.between(0, 3) as u8,
        page_rows: random.between(1, 8) as usize,
        rules,
        ..Config::new(NodeId(0))
    };
    let (nodes, loses_disks) = (random.between(3, 6), random.chance(500_000));
    let least = if loses_disks { 3 } else { 1 };
    let clients = clients(&mut random, loses_disks);
    // A node misjudges deadlines until it notices that its clock has jumped. Scenarios test jumps.
    let use_expiry = seed % 3 == 1 && plan.mix.step.runs_ppm == 0;
    let mut cluster = Cluster::new(plan, config, nodes, random.between(3, nodes), clients);
    cluster.sim.workload_mut().use_expiry = use_expiry;
    cluster.world.borrow_mut().sync = Duration::from_micros(100 << random.below(8));
    cluster.world.borrow_mut().failing_ppm = [0, 5_000][random.below(2) as usize];
    let (churn_ppm, mut wiped) = ([0, 100_000, 400_000][random.below(3) as usize], None);
    let n = random.between(least as u64, least as u64 + 2) as u8;
    let create =
        Command::Create(Keyspace { name: KEYSPACE.into(), n, conflicts: Conflicts::Siblings });
    cluster.world.borrow_mut().early_ppm = match seed % 5 {
        3 => 0,
        4 => ALWAYS_PPM / 2,
        _ => ALWAYS_PPM,
    };
    for _ in 0..random.between(10, 30) {
        // The command is refused until the store has started, and is idempotent afterwards.
        cluster.world.borrow_mut().ring.obey(create.clone()).ok();
        cluster.sim.run_for(random.duration(Duration::ZERO, Duration::from_secs(1)));
        let node = NodeId(random.between(1, nodes));
        let holders = cluster.world.borrow().members.clone().unwrap_or_default().holders;
        if random.chance(churn_ppm) && (holders.len() > least || !holders.contains(&node)) {
            cluster.toggle(node);
        } else if loses_disks && random.chance(150_000) {
            wipe(&mut cluster, node, &mut wiped);
        } else if seed % 7 < 2 && random.chance(500_000) {
            crash_in_sync(&mut cluster, node);
        }
        let view = cluster.sim.engine(node).map(Engine::view);
        if view
            .iter()
            .flat_map(|view| &view.nodes)
            .any(|node| node.holdings.is_some_and(|holdings| holdings.hints > 0))
        {
            cluster.sim.reached("a hint waited");
        }
    }
    cluster.sim.workload_mut().have_stopped = true;
    conclude(&mut cluster);
    cluster.sim.check_history();
    cluster.sim.made()
}

fn clients(random: &mut Random, loses_disks: bool) -> Vec<Client> {
    let (one, quorum, all) = (Level::ONE, Level::Quorum, Level::All);
    let strict = [(quorum, quorum), (quorum, quorum), (all, one), (one, all)];
    let (w, r) = strict[random.below(if loses_disks { 3 } else { 4 }) as usize];
    let client = |number| {
        let mut client = Client::new(number, String::new());
        client.keyspace = KEYSPACE;
        client.strict = Tuning { w, r, is_sloppy: false };
        let w = if loses_disks { quorum } else { one };
        client.other = Tuning { w, r: one, is_sloppy: number > 0 };
        client
    };
    (0..3).map(client).collect()
}

/// Crashes a node whose new versions have spread, but are not on its disk. Random crashes rarely hit
/// that moment. The node then writes alone for a while, before repair can bring the versions back.
fn crash_in_sync(cluster: &mut Cluster, node: NodeId) {
    let time = Duration::from_millis(400);
    cluster.world.borrow_mut().exact_syncs.insert(node, time);
    cluster.sim.run_for(time);
    cluster.world.borrow_mut().exact_syncs.clear();
    cluster.sim.crash(node);
    cluster.sim.reached("a node crashed in a slow sync");

    cluster.sim.isolate(&[node]);
    cluster.sim.restart(node);
    cluster.sim.run_for(2 * time);
    cluster.sim.heal();
}

/// Destroys a node's disk, provided that the copies of the last `wiped` incarnation have been
/// rebuilt.
fn wipe(cluster: &mut Cluster, node: NodeId, wiped: &mut Option<DiskIncarnation>) {
    let ring = cluster.world.borrow().ring.clone();
    let is_restored = !ring.nodes.values().chain(ring.next.values()).any(|it| Some(*it) == *wiped);
    if is_restored && let Some(incarnation) = ring.incarnation(node) {
        *wiped = Some(incarnation);
        cluster.wipe(node);
        cluster.sim.reached("a disk was lost");
    }
}

/// Waits for the cluster to converge, then reads every key.
fn conclude(cluster: &mut Cluster) {
    cluster.settle();
    // Long-delayed calls may have left new hints.
    cluster.sim.still_missing(Duration::from_secs(2), |_| Some(String::new()));
    cluster.settle();
    let layout = Layout::of(cluster.world.borrow().ring.clone());
    let keys = 0..cluster.sim.workload().keys;
    cluster.sim.recover(RECOVERY_TIMEOUT, |sim| {
        keys.clone().find_map(|key| disagreement(sim, &layout, key))
    });
    let Some(node) = layout.ring.keyspace(KEYSPACE).and(layout.ring.nodes.keys().next()) else {
        return;
    };
    for key in keys {
        if !cluster.sim.verdict().is_sound() {
            return;
        }
        let ((call, input), asked) = (cluster.sim.workload().all[0].last(key), cluster.sim.now());
        let answer = match cluster.call(node.0, call) {
            Ok(answer) => answer,
            Err(error) => return cluster.sim.stuck(format!("key {key} cannot be read: {error}")),
        };
        let time = asked.as_nanos() as u64..=cluster.sim.now().as_nanos() as u64;
        let history = &mut cluster.sim.workload_mut().history;
        let mut reads =
            history.values().filter(|read| read.input.key == key).flat_map(|read| &read.returned);
        let was_there = reads.any(|read| !read.output.0.is_empty());
        history.insert(u64::MAX - key, Operation::returned(0, time, input, shown(&answer)));
        if was_there && !answer.entries[0].context.contains('.') {
            cluster.sim.reached("a deletion was forgotten");
        }
    }
}

/// Reports if the owners of a key hold different rows, or a non-owner in the ring holds one.
fn disagreement(sim: &Nodes, layout: &Layout, key: u64) -> Option<String> {
    let [owners, _] = layout.locate(KEYSPACE, key.to_string().into())?;
    let row = |node| sim.app(node)?.replica.as_ref()?.row_of(1, key.to_string().into()).ok()?;
    layout.ring.nodes.keys().find_map(|node| {
        let (has, due) = (row(*node), row(owners[0]).filter(|_| owners.contains(node)));
        (has != due).then(|| format!("of key {key}, {node} holds {has:?} and not {due:?}"))
    })
}
