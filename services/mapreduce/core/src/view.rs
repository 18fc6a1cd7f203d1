//! The read-only view of a node, for progress bars, status pages and traces.

use alloc::vec::Vec;
use core::fmt;

use synod_engine::{Instant, NodeId};

use crate::coordinator::Coordinator;
use crate::rules::Rules;
use crate::{Attempt, Doing, Phase, Task};

/// A node at one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum View {
    /// The coordinator.
    Job {
        /// The map tasks.
        maps: Tally,
        /// The reduce tasks.
        reduces: Tally,
        /// The live workers and their running attempts.
        workers: Vec<(NodeId, Option<Running>)>,
    },
    /// The view of a worker: its current activity.
    Worker(Doing),
}

/// The progress of a phase.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tally {
    /// Number of tasks.
    pub tasks: usize,
    /// Number of tasks with a result.
    pub done: usize,
    /// Bytes of input, as far as they are known.
    pub bytes: u64,
    /// Bytes of input processed so far.
    pub bytes_done: u64,
}

/// A running attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Running {
    /// The attempt's id.
    pub attempt: Attempt,
    /// The start time, by the coordinator's clock.
    pub since: Instant,
    /// Progress, in millionths.
    pub done: u32,
}

impl View {
    pub(crate) fn of<R: Rules>(coordinator: &Coordinator<R>) -> Self {
        let workers = coordinator.workers.iter().map(|(node, member)| {
            let running = member.assignment.as_ref().map(|assignment| Running {
                attempt: assignment.attempt,
                since: assignment.since,
                done: assignment.done,
            });
            (node, running)
        });
        let workers: Vec<_> = workers.collect();
        let [maps, reduces] =
            [Phase::Map, Phase::Reduce].map(|phase| tally(coordinator, phase, &workers));
        Self::Job { maps, reduces, workers }
    }
}

fn tally<R: Rules>(
    coordinator: &Coordinator<R>,
    phase: Phase,
    workers: &[(NodeId, Option<Running>)],
) -> Tally {
    let tasks = &coordinator.tasks;
    let mut tally = Tally { tasks: tasks.len(phase), done: tasks.done(phase), ..Tally::default() };
    for number in 0..tally.tasks as u32 {
        let task = Task { phase, number };
        let size = coordinator.size(task);
        tally.bytes += size;
        if tasks.result(task).is_some() {
            tally.bytes_done += size;
        } else {
            let running = workers.iter().filter_map(|(_, running)| running.as_ref());
            let copies = running.filter(|running| running.attempt.task == task);
            let done = copies.map(|running| running.done).max().unwrap_or(0);
            tally.bytes_done += (u128::from(size) * u128::from(done) / 1_000_000) as u64;
        }
    }
    tally
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Job { maps, reduces, workers } => write!(
                f,
                "{}/{} maps, {}/{} reduces, {} workers",
                maps.done,
                maps.tasks,
                reduces.done,
                reduces.tasks,
                workers.len()
            ),
            Self::Worker(doing) => write!(f, "{doing:?}"),
        }
    }
}
