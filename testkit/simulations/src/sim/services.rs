//! Services besides the store, each on every replicated log. To add one: [`Simulated`], and a line in [`TRIALS`].

use synod_consensus::Scripted;
use synod_sim::{Plan, Run, Transport};
use synod_trials::Trial;
use synod_workload::queue::Tasks;

use super::callers::{Callers, Serving, Simulated};
use super::subject::{MIXES, TRANSPORTS};
use super::{finish, serve};
use crate::engines::{MultiPaxos, Raft, Sound, Wired, Without, Zab};

/// The trials of all these services.
pub(super) const TRIALS: &[Trial] = &[
    on::<Raft<Without>, Tasks>("queue", "The work queue on Raft"),
    on::<MultiPaxos<Without>, Tasks>("queue-paxos", "The work queue on Multi-Paxos"),
    on::<Zab<Without>, Tasks>("queue-zab", "The work queue on ZAB"),
    Trial {
        name: "store",
        about: "The tunable store, with nodes that come, go and lose their disks",
        rules: synod_store_sim::RULES,
        meanings: synod_store_sim::MEANINGS,
        mixes: synod_store_sim::MIXES,
        transports: &[Transport::Sessions],
        points: synod_store_sim::POINTS,
        sound: |plan, Sound| synod_store_sim::run(plan, Without::default()),
        without: synod_store_sim::run,
    },
];

/// Builds the trial of a service on a log. Sound runs also use the log type with removable rules,
/// because each further instantiation doubles the compile time.
const fn on<L, W>(name: &'static str, about: &'static str) -> Trial
where
    L: Wired + Scripted<Rules = Without>,
    W: Simulated,
{
    Trial {
        name,
        about,
        rules: L::RULES,
        meanings: L::MEANINGS,
        mixes: MIXES,
        transports: TRANSPORTS,
        points: W::POINTS,
        sound: |plan, Sound| run::<L, W>(plan, Without::default()),
        without: run::<L, W>,
    }
}

fn run<L, W>(plan: Plan, rules: Without) -> Run
where
    L: Wired + Scripted<Rules = Without>,
    W: Simulated,
{
    let workload = W::under(&plan);
    let state = workload.state();
    let callers = |settings| Callers::new(workload, settings);
    finish(&mut serve::<L, _, Serving<W>, _>(plan, rules, state, callers))
}
