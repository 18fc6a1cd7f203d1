//! The simulations of services other than the key-value store. To add one, add a line to [`TRIALS`]:
//! `on` for a state machine that implements [`Simulated`], `trial!` for a service with a `sim` crate.

use synod_consensus::Scripted;
use synod_mapreduce_sim::cluster as job_cluster;
use synod_sim::{Plan, Run};
use synod_trials::Trial;
use synod_workload::queue::Tasks;

use super::callers::{Callers, Serving, Simulated};
use super::subject::{MIXES, TRANSPORTS};
use super::{finish, serve};
use crate::engines::{MultiPaxos, Raft, Sound, Wired, Without, Zab};

/// Builds the trial of a service from its `sim` crate.
macro_rules! trial {
    ($name:literal, $about:literal, $sim:ident) => {
        Trial {
            name: $name,
            about: $about,
            rules: $sim::RULES,
            meanings: $sim::MEANINGS,
            mixes: $sim::MIXES,
            transports: $sim::TRANSPORTS,
            points: $sim::POINTS,
            sound: |plan, Sound| $sim::run(plan, Without::default()),
            without: $sim::run,
        }
    };
}

/// The trials of all these services.
pub(super) const TRIALS: &[Trial] = &[
    on::<Raft<Without>, Tasks>("queue", "The work queue on Raft"),
    on::<MultiPaxos<Without>, Tasks>("queue-paxos", "The work queue on Multi-Paxos"),
    on::<Zab<Without>, Tasks>("queue-zab", "The work queue on ZAB"),
    trial!(
        "store",
        "The tunable store, with nodes that join, leave and lose their disks",
        synod_store_sim
    ),
    trial!("cache", "The cache: failovers, replication and moves of slots", synod_cache_sim),
    trial!("fs", "The file system: master, chunk servers and clients", synod_fs_sim),
    trial!("tasks", "The cluster manager: masters, agents and frameworks", synod_tasks_sim),
    trial!("job", "MapReduce: a replicated coordinator, workers and their shuffle", job_cluster),
    trial!("job-local", "MapReduce on one machine", synod_mapreduce_sim),
    trial!("vm", "The virtual machine: primary, backups and relay", synod_vm_sim),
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
