//! The read-only view of a node, for progress bars, status pages and traces.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::{Instant, NodeId};

use crate::coordinator::Coordinator;
use crate::{Attempt, Doing, Message, Phase, Task, Tasks};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum View {
    /// The coordinator.
    Job {
        maps: Tally,
        reduces: Tally,
        /// The live workers and their running attempts.
        workers: Vec<(NodeId, Option<Running>)>,
    },
    Worker(Doing),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    pub tasks: usize,
    /// Number of tasks with a result.
    pub done: usize,
    /// Bytes of input, as far as they are known.
    pub bytes: u64,
    /// Bytes of input processed so far.
    pub bytes_done: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Running {
    pub attempt: Attempt,
    /// The start time, by the coordinator's clock.
    pub since: Instant,
    /// Progress, in millionths.
    pub done: u32,
}

impl View {
    pub(crate) fn of(coordinator: &Coordinator) -> Self {
        let scheduler = &coordinator.scheduler;
        let running = |attempt| {
            let assignment = scheduler.running().get(&attempt)?;
            Some(Running { attempt, since: assignment.since, done: assignment.done })
        };
        let members = coordinator.members.iter();
        let workers = members.map(|(node, member)| (*node, member.attempt.and_then(running)));
        let [maps, reduces] = [Phase::Map, Phase::Reduce].map(|phase| scheduler.tally(phase));
        Self::Job { maps, reduces, workers: workers.collect() }
    }
}

impl Tally {
    /// The progress of a phase, counting finished tasks only.
    pub(crate) fn of(tasks: &Tasks, phase: Phase, size: impl Fn(Task) -> u64) -> Self {
        let mut tally =
            Self { tasks: tasks.len(phase), done: tasks.done(phase), ..Self::default() };
        for task in (0..tally.tasks as u32).map(|number| Task { phase, number }) {
            tally.bytes += size(task);
            tally.bytes_done += tasks.result(task).map_or(0, |_| size(task));
        }
        tally
    }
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
            Self::Worker(doing) => write!(f, "{}", Message::Report(0, doing.clone())),
        }
    }
}
