//! The coordinator's table of workers, their running attempts, and straggler detection. This state
//! is not durable.

use alloc::collections::BTreeMap;
use core::time::Duration;

use synod_engine::{Instant, NodeId};

use crate::{Attempt, Holder, Phase, Task};

/// The factor by which a task must exceed its expected time to get a backup attempt.
const SLOW: u32 = 2;

/// Number of progress increases before a task's rate is trusted. A task may wait and then read all
/// its input at once, so a lack of progress proves nothing.
const MOVES: u32 = 3;

/// A known worker.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Member {
    pub(crate) life: u64,
    heard: Instant,
    /// The attempt assigned to the worker, if any.
    pub(crate) at: Option<At>,
    /// Whether the worker last reported that it is idle.
    is_free: bool,
}

/// A running attempt.
#[derive(Clone, Hash, Debug)]
pub(crate) struct At {
    pub(crate) attempt: Attempt,
    pub(crate) since: Instant,
    /// Progress, in millionths.
    pub(crate) done: u32,
    moves: u32,
}

/// Running-time statistics of a phase's finished tasks.
#[derive(Clone, Copy, Hash, Debug, Default)]
struct Pace {
    count: u32,
    total: Duration,
    longest: Duration,
    bytes: u64,
}

/// All workers.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Crew {
    members: BTreeMap<NodeId, Member>,
    maps: Pace,
    reduces: Pace,
}

impl Crew {
    pub(crate) fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.get(&node)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.members.iter().map(|(node, member)| (*node, member))
    }

    /// Adds a worker or resets its timeout. Also used after a restart for workers that hold map
    /// output.
    pub(crate) fn hear(&mut self, holder: Holder, now: Instant) {
        let Holder { node, life } = holder;
        let new = Member { life, heard: now, at: None, is_free: false };
        self.members.entry(node).or_insert(new).heard = now;
    }

    pub(crate) fn remove(&mut self, node: NodeId) -> Option<Member> {
        self.members.remove(&node)
    }

    /// A worker that has been silent for longer than `silence`, if any.
    pub(crate) fn silent(&self, now: Instant, silence: Duration) -> Option<NodeId> {
        let mut members = self.iter();
        members.find(|(_, member)| now.since(member.heard) > silence).map(|(node, _)| node)
    }

    /// Resets all timeouts after the coordinator itself was paused.
    pub(crate) fn excuse(&mut self, now: Instant) {
        self.members.values_mut().for_each(|member| member.heard = now);
    }

    pub(crate) fn set_free(&mut self, node: NodeId, is_free: bool) {
        if let Some(member) = self.members.get_mut(&node) {
            member.is_free = is_free;
        }
    }

    /// An idle worker, if any.
    pub(crate) fn free(&self) -> Option<NodeId> {
        let mut members = self.iter();
        members.find(|(_, member)| member.is_free && member.at.is_none()).map(|(node, _)| node)
    }

    pub(crate) fn begin(&mut self, node: NodeId, attempt: Attempt, now: Instant) {
        if let Some(member) = self.members.get_mut(&node) {
            member.at = Some(At { attempt, since: now, done: 0, moves: 0 });
        }
    }

    /// Takes a worker off its attempt.
    pub(crate) fn end(&mut self, node: NodeId) -> Option<At> {
        self.members.get_mut(&node)?.at.take()
    }

    pub(crate) fn is_at(&self, node: NodeId, attempt: Attempt) -> bool {
        let at = self.member(node).and_then(|member| member.at.as_ref());
        at.is_some_and(|at| at.attempt == attempt)
    }

    pub(crate) fn progress(&mut self, node: NodeId, done: u32) {
        if let Some(at) = self.members.get_mut(&node).and_then(|member| member.at.as_mut()) {
            at.moves += u32::from(done > at.done);
            at.done = done;
        }
    }

    /// The workers that run a task, with their attempts.
    pub(crate) fn at_task(&self, task: Task) -> impl Iterator<Item = (NodeId, &At)> {
        let at = self.iter().filter_map(|(node, member)| Some((node, member.at.as_ref()?)));
        at.filter(move |(_, at)| at.attempt.task == task)
    }

    fn pace(&mut self, phase: Phase) -> &mut Pace {
        match phase {
            Phase::Map => &mut self.maps,
            Phase::Reduce => &mut self.reduces,
        }
    }

    /// Records the running time and input size of a finished task.
    pub(crate) fn took(&mut self, phase: Phase, took: Duration, bytes: u64) {
        let pace = self.pace(phase);
        pace.count += 1;
        pace.total += took;
        pace.longest = pace.longest.max(took);
        pace.bytes += bytes;
    }

    /// The slowest task that would finish sooner if it were restarted. Only tasks running for at
    /// least `after` count.
    pub(crate) fn slowest(
        &self,
        now: Instant,
        after: Duration,
        size: impl Fn(Task) -> u64,
    ) -> Option<Task> {
        let under_way = self.iter().filter_map(|(_, member)| member.at.as_ref());
        let slow = under_way.filter_map(|at| {
            let task = at.attempt.task;
            let pace = if task.phase == Phase::Map { self.maps } else { self.reduces };
            let elapsed = now.since(at.since);
            let late = pace.lateness(at, elapsed, size(task))?;
            let is_alone = self.at_task(task).count() == 1;
            (elapsed >= after && is_alone).then_some((late, task))
        });
        slow.max().map(|(_, task)| task)
    }
}

impl Pace {
    /// For a slow attempt, its estimated remaining time or else its elapsed time. `None` if it is
    /// not slow, or if no task has finished yet.
    fn lateness(&self, at: &At, elapsed: Duration, bytes: u64) -> Option<Duration> {
        let mean = self.total.checked_div(self.count)?;
        let by_size = self.total.as_nanos() * u128::from(bytes) / u128::from(self.bytes.max(1));
        let expected = mean.max(Duration::from_nanos(u64::try_from(by_size).unwrap_or(u64::MAX)));
        if at.moves >= MOVES && at.done > 0 && elapsed * 4 > expected {
            let left = elapsed.as_nanos() * u128::from(1_000_000_u32.saturating_sub(at.done));
            let left = u64::try_from(left / u128::from(at.done)).unwrap_or(u64::MAX);
            let left = Duration::from_nanos(left);
            if left > expected * SLOW {
                return Some(left);
            }
        }
        (elapsed > expected.max(self.longest) * SLOW).then_some(elapsed)
    }
}
