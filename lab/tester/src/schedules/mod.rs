//! Directed schedules: runs that steer a program into situations that chance rarely finds.
//!
//! A schedule knows nothing of a program's messages. It waits for answers, reported states and
//! traffic, and measures time in the program's own timeout. It uses only faults that a correct
//! program must survive, and demands progress only of a majority whose links are healthy.

mod elections;
mod leaderless;
mod logs;
mod map_reduce;
mod paxos;
mod progress;
mod snapshots;

use crate::options::WorkloadName;
use crate::problem::Stop;
use crate::run::Director;
pub(crate) use elections::{
    LATE_RIVALS, LATE_VOTES, NO_MAJORITY, RIVALS, STALE_CANDIDATE, STALE_LEADER, STEP_DOWN,
};
pub(crate) use leaderless::{BURSTS, MANY_IDS, OUTAGE};
pub(crate) use logs::{
    DIVERGENT_LOGS, EMPTY_FOLLOWER, FIGURE_8, LAGGARD, OLD_PROGRESS, OLD_REPLIES, OLD_REQUESTS,
    POWER_CUT, RETRIES,
};
pub(crate) use map_reduce::MAP_REDUCE;
pub(crate) use paxos::PAXOS;
pub(crate) use progress::{HEALTHY, MINORITY, TIMEOUTS};
pub(crate) use snapshots::SNAPSHOTS;

pub(crate) struct Schedule {
    /// Recordings refer to the schedule by this name.
    pub(crate) name: &'static str,
    /// The situation that the schedule creates, as a clause for the report.
    pub(crate) situation: &'static str,
    /// The numbers of nodes to run it with. Without any, it has the test's number.
    pub(crate) sizes: &'static [usize],
    /// The number of runs for each size.
    pub(crate) rounds: u64,
    /// Returns `Stop::Missed` if the run did not reach the situation.
    pub(crate) script: fn(&mut Director<'_, '_>) -> Result<(), Stop>,
}

pub(crate) fn named(name: &str) -> Option<&'static Schedule> {
    let of_exercises = crate::exercises::EXERCISES.iter().flat_map(|each| each.rules.schedules);
    let mut all = of_exercises.copied().flatten().copied().chain([&TIMEOUTS]);
    all.find(|schedule| schedule.name == name)
}

/// Whether a schedule can run with this workload. Some read what their own workload has observed.
pub(crate) fn suits(schedule: &Schedule, workload: WorkloadName) -> bool {
    let groups = [(MAP_REDUCE, WorkloadName::MapReduce), (PAXOS, WorkloadName::Paxos)];
    let has_it = |group: &[&Schedule]| group.iter().any(|each| each.name == schedule.name);
    groups.into_iter().all(|(group, own)| own == workload || !has_it(group))
}

/// The schedules for any program with a leader.
pub(crate) const PROGRESS: &[&Schedule] = &[&HEALTHY, &MINORITY];
/// The schedules for Raft's elections.
pub(crate) const ELECTIONS: &[&Schedule] = &[
    &RIVALS,
    &LATE_VOTES,
    &NO_MAJORITY,
    &STALE_LEADER,
    &STEP_DOWN,
    &LATE_RIVALS,
    &STALE_CANDIDATE,
];
/// The schedules for Raft's log.
pub(crate) const LOGS: &[&Schedule] = &[
    &FIGURE_8,
    &LAGGARD,
    &DIVERGENT_LOGS,
    &OLD_REPLIES,
    &OLD_PROGRESS,
    &OLD_REQUESTS,
    &EMPTY_FOLLOWER,
];
