//! The run of one seed.

use synod_consensus::Scripted;
use synod_engine::Without;
use synod_engines::{EngineName, Wired, with_engine};
use synod_harness::sim::{LogService, Subject, finish, serve};
use synod_kv_core::Store;
use synod_sim::replicated::Replica;
use synod_sim::{Plan, Run, Sim};

use crate::{Clients, leases};

/// Coverage points that a batch on any log must reach at least once.
const POINTS: &[&str] = &[
    "write acknowledged",
    "leader elected",
    "snapshot installed",
    "crash between write and sync",
    "torn tail",
    "partition of the leader",
    "one-way partition",
    "chained partition",
    "quorum-loss partition",
    "constrained partition",
    "pause of the leader",
    "swizzled clogging",
    "clock jumps ahead",
    "disk of the leader full",
    "write refused by a full disk",
    "message dropped by a full disk",
    "duplicate client command",
    "session expired",
    "write of unknown fate",
    "read answered by a follower",
    "read answered by a learner",
    "stale read answered",
    "forwarded write committed",
    "transaction over several keys",
    "watch told of events",
    "watch resumed at another node",
    "watch told compacted",
    "partition follows the leaders",
    "members changed",
    "change is pending",
    "change of unknown fate",
    "learner has not caught up",
    "learner promoted",
    "removed leader steps down",
    "leadership moved",
    "promise of a stranger dropped",
    "voter wiped",
    "founder emptied",
    "emptied founder refused",
    "wiped node votes again",
    "a core works alone",
];

static STORE: LogService = LogService {
    title: "The key-value store",
    rules: synod_kv_core::rules::RULES,
    meanings: synod_kv_core::rules::MEANINGS,
    points: &[POINTS, leases::POINTS],
    own_mix: leases::MIX,
    uses_own_mix: leases::is_turn_of,
    run,
};

/// The store on each replicated log.
pub static SUBJECTS: &[Subject] =
    &[subject(EngineName::Raft), subject(EngineName::Paxos), subject(EngineName::Zab)];

pub const fn subject(engine: EngineName) -> Subject {
    Subject::Log(engine, &STORE)
}

/// A simulated cluster: the log `L` and the store.
pub type Cluster<L> = Sim<L, Replica<Store>, <L as Scripted>::Invariants, Clients>;

/// The cluster that `plan.seed` stands for, its log keeping `rules`, the stores theirs.
pub fn cluster<L: Wired<Rules: Copy>>(
    plan: Plan,
    rules: L::Rules,
    of_stores: Without,
) -> Cluster<L> {
    serve(plan, rules, Store::new().with_rules(of_stores), Clients::new)
}

/// Sound runs use the same types, because a second instantiation doubles the build time.
fn run(engine: EngineName, plan: Plan, log: Without, store: Without) -> Run {
    if plan.mix.name == leases::MIX.name {
        with_engine!(engine, without Log => finish(&mut leases::cluster::<Log>(plan, log, store)))
    } else {
        with_engine!(engine, without Log => finish(&mut cluster::<Log>(plan, log, store)))
    }
}
