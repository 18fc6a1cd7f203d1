//! The lab tests of MIT's course on distributed systems (6.824, now 6.5840), in virtual time and on
//! every replicated log.
//!
//! The course tests a student's Raft, and the service on it, with scenarios: cut off the leader,
//! crash all nodes, lose a tenth of the messages, and check that they agree again. These are the
//! same scenarios with the same assertions. A run takes milliseconds and is reproducible from its
//! seed. The log's own invariants are also checked after every step.
//!
//! [`SCENARIOS`] lists them all. `peers` is the harness for lab 2 and `service` for lab 3. The
//! scenarios are in modules named after their subject. `docs/reference/testing.md` lists the
//! differences from the originals.

mod agreement;
mod clerks;
mod elections;
mod ledger;
mod meter;
mod network;
mod nodes;
mod peers;
mod persistence;
pub mod report;
mod rounds;
mod service;
mod snapshots;
mod store;

use synod_engines::EngineName;
use synod_engines::settings::LogSettings;
use synod_harness::sim::{Injected, narrated};
use synod_sim::{Plan, Report, Transport, Verdict};

use network::Network;
use nodes::Nodes;
use peers::Peers;
use service::Service;

type Checked = Result<(), Verdict>;

pub struct Scenario {
    /// The test's name in the course.
    pub name: &'static str,
    /// The part of the lab that the scenario belongs to, as of 2021.
    pub part: &'static str,
    pub nodes: u64,
    network: Network,
    script: Script,
}

/// The body of a scenario, by the system that it tests.
enum Script {
    /// The replicated log.
    Log(fn(&mut Peers) -> Checked),
    /// The replicated log, with a snapshot after every ten entries.
    ShortLog(fn(&mut Peers) -> Checked),
    /// The key-value store, with this number of clerks.
    Store(usize, fn(&mut Service) -> Checked),
    /// Like `Store`, with a snapshot after every ten entries.
    SmallStore(usize, fn(&mut Service) -> Checked),
}

use Network::{Reliable, Unreliable};
use Script::{Log, ShortLog, SmallStore, Store};

/// Every scenario, in the order of the course.
pub const SCENARIOS: &[Scenario] = &[
    scenario("InitialElection", "2A", 3, Reliable, Log(elections::initial)),
    scenario("ReElection", "2A", 3, Reliable, Log(elections::after_failures)),
    scenario("ManyElections", "2A", 7, Reliable, Log(elections::many)),
    scenario("BasicAgree", "2B", 3, Reliable, Log(agreement::basic)),
    scenario("RPCBytes", "2B", 3, Reliable, Log(agreement::bytes)),
    scenario("FollowerFailure", "2B", 3, Reliable, Log(agreement::followers_fail)),
    scenario("LeaderFailure", "2B", 3, Reliable, Log(agreement::leaders_fail)),
    scenario("FailAgree", "2B", 3, Reliable, Log(agreement::a_follower_comes_back)),
    scenario("FailNoAgree", "2B", 5, Reliable, Log(agreement::too_many_are_away)),
    scenario("ConcurrentStarts", "2B", 3, Reliable, Log(agreement::at_one_moment)),
    scenario("Rejoin", "2B", 3, Reliable, Log(agreement::an_old_leader_comes_back)),
    scenario("Backup", "2B", 5, Reliable, Log(agreement::logs_that_parted)),
    scenario("Count", "2B", 3, Reliable, Log(agreement::few_messages)),
    scenario("Persist1", "2C", 3, Reliable, Log(persistence::restarts)),
    scenario("Persist2", "2C", 5, Reliable, Log(persistence::changing_majorities)),
    scenario("Persist3", "2C", 3, Reliable, Log(persistence::a_majority_crashes)),
    scenario("Figure8", "2C", 5, Reliable, Log(persistence::figure_8)),
    scenario("Figure8Unreliable", "2C", 5, Unreliable, Log(persistence::figure_8_unreliable)),
    scenario("UnreliableAgree", "2C", 5, Unreliable, Log(persistence::unreliable)),
    scenario("ReliableChurn", "2C", 5, Reliable, Log(persistence::churn)),
    scenario("UnreliableChurn", "2C", 5, Unreliable, Log(persistence::churn)),
    scenario("SnapshotBasic", "2D", 3, Reliable, ShortLog(snapshots::basic)),
    scenario("SnapshotInstall", "2D", 3, Reliable, ShortLog(snapshots::after_a_cut)),
    scenario("SnapshotInstallUnreliable", "2D", 3, Unreliable, ShortLog(snapshots::after_a_cut)),
    scenario("SnapshotInstallCrash", "2D", 3, Reliable, ShortLog(snapshots::after_a_crash)),
    scenario("SnapshotInstallUnCrash", "2D", 3, Unreliable, ShortLog(snapshots::after_a_crash)),
    scenario("SnapshotAllCrash", "2D", 3, Unreliable, ShortLog(snapshots::all_crash)),
    scenario("SnapshotInit", "2D", 3, Unreliable, ShortLog(snapshots::all_crash_twice)),
    scenario("Basic", "3A", 5, Reliable, Store(1, rounds::calm)),
    scenario("Speed", "3A", 3, Reliable, Store(1, store::speed)),
    scenario("Concurrent", "3A", 5, Reliable, Store(5, rounds::calm)),
    scenario("Unreliable", "3A", 5, Unreliable, Store(5, rounds::calm)),
    scenario("UnreliableOneKey", "3A", 3, Unreliable, Store(5, store::one_key)),
    scenario("OnePartition", "3A", 5, Reliable, Store(3, store::one_partition)),
    scenario("ManyPartitionsOneClient", "3A", 5, Reliable, Store(1, rounds::parted)),
    scenario("ManyPartitionsManyClients", "3A", 5, Reliable, Store(5, rounds::parted)),
    scenario("PersistOneClient", "3A", 5, Reliable, Store(1, rounds::crashed)),
    scenario("PersistConcurrent", "3A", 5, Reliable, Store(5, rounds::crashed)),
    scenario("PersistConcurrentUnreliable", "3A", 5, Unreliable, Store(5, rounds::crashed)),
    scenario("PersistPartition", "3A", 5, Reliable, Store(5, rounds::parted_and_crashed)),
    scenario(
        "PersistPartitionUnreliable",
        "3A",
        5,
        Unreliable,
        Store(5, rounds::parted_and_crashed),
    ),
    scenario(
        "PersistPartitionUnreliableLinearizable",
        "3A",
        7,
        Unreliable,
        Store(15, rounds::on_shared_keys),
    ),
    scenario("SnapshotRPC", "3B", 3, Reliable, SmallStore(3, store::behind_a_snapshot)),
    scenario("SnapshotSize", "3B", 3, Reliable, SmallStore(1, store::small_snapshots)),
    scenario("SnapshotSpeed", "3B", 3, Reliable, SmallStore(1, store::speed)),
    scenario("SnapshotRecover", "3B", 5, Reliable, SmallStore(1, rounds::crashed)),
    scenario("SnapshotRecoverManyClients", "3B", 5, Reliable, SmallStore(20, rounds::crashed)),
    scenario("SnapshotUnreliable", "3B", 5, Unreliable, SmallStore(5, rounds::calm)),
    scenario("SnapshotUnreliableRecover", "3B", 5, Unreliable, SmallStore(5, rounds::crashed)),
    scenario(
        "SnapshotUnreliableRecoverConcurrentPartition",
        "3B",
        5,
        Unreliable,
        SmallStore(5, rounds::parted_and_crashed),
    ),
    scenario(
        "SnapshotUnreliableRecoverConcurrentPartitionLinearizable",
        "3B",
        7,
        Unreliable,
        SmallStore(15, rounds::on_shared_keys),
    ),
];

const fn scenario(
    name: &'static str,
    part: &'static str,
    nodes: u64,
    network: Network,
    script: Script,
) -> Scenario {
    Scenario { name, part, nodes, network, script }
}

/// A run of a scenario.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    pub engine: EngineName,
    pub injected: Injected,
    pub seed: u64,
    pub trace: bool,
}

impl Scenario {
    /// The scenario of this name, however it is capitalised.
    pub fn named(name: &str) -> Option<&'static Self> {
        SCENARIOS.iter().find(|scenario| scenario.name.eq_ignore_ascii_case(name))
    }

    /// Runs the scenario once. Returns the report, and the trace if requested.
    pub fn run(&self, setting: Setting) -> (Report, Option<String>) {
        self.run_plan(setting, self.plan(setting))
    }

    /// Like `run`, with a narration in place of the trace.
    pub fn narrate(&self, setting: Setting) -> (Report, Option<String>) {
        let (report, narration) =
            narrated(self.plan(setting), |plan| self.run_plan(setting, plan).0);
        (report, Some(narration))
    }

    fn plan(&self, setting: Setting) -> Plan {
        Plan {
            seed: setting.seed,
            mix: self.network.mix(self.name),
            transport: Transport::Datagrams,
            trace: setting.trace,
            ..Plan::default()
        }
    }

    fn run_plan(&self, setting: Setting, plan: Plan) -> (Report, Option<String>) {
        let (count, default_log, short) = (self.nodes, LogSettings::default(), short_log());
        match self.script {
            Log(script) => run_script(Peers::new(setting, plan, count, &default_log), script),
            ShortLog(script) => run_script(Peers::new(setting, plan, count, &short), script),
            Store(clerks, script) => {
                run_script(Service::new(setting, plan, count, &default_log, clerks), script)
            }
            SmallStore(clerks, script) => {
                run_script(Service::new(setting, plan, count, &short, clerks), script)
            }
        }
    }
}

/// A snapshot after every ten entries, and nothing kept before it.
fn short_log() -> LogSettings {
    LogSettings {
        snapshot_every: Some(10),
        keep_log_bytes: Some(0),
        max_cached_log_bytes: Some(0),
        ..LogSettings::default()
    }
}

/// Runs a scenario. A violation of the log's invariants takes precedence over the scenario's own
/// failure.
fn run_script<P: AsMut<dyn Nodes>>(
    mut of: P,
    script: fn(&mut P) -> Checked,
) -> (Report, Option<String>) {
    let result = Verdict::guard(|| script(&mut of)).and_then(|result| result);
    let nodes = of.as_mut();
    nodes.check_history();
    let mut report = nodes.report();
    if let (true, Err(verdict)) = (report.verdict.is_sound(), result) {
        report.verdict = verdict;
    }
    (report, nodes.trace())
}
