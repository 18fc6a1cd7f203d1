//! The coordinator's table of workers, their running attempts, and straggler detection. This state
//! is not durable.

use alloc::collections::BTreeMap;
use core::time::Duration;

use synod_engine::{Instant, NodeId};

use crate::{Attempt, Holder, Phase, Task};

/// The factor by which a task must exceed its expected time to get a backup attempt.
const SLOW_FACTOR: u32 = 2;

/// Number of progress increases before a task's rate is trusted. A task may wait and then read all
/// its input at once, so a lack of progress proves nothing.
const MIN_PROGRESS_REPORTS: u32 = 3;

/// A known worker.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Member {
    pub(crate) incarnation: u64,
    last_report: Instant,
    /// The attempt assigned to the worker, if any.
    pub(crate) assignment: Option<Assignment>,
    /// Whether the worker last reported that it is idle.
    is_free: bool,
}

/// A running attempt.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Assignment {
    pub(crate) attempt: Attempt,
    pub(crate) since: Instant,
    /// Progress, in millionths.
    pub(crate) done: u32,
    progress_reports: u32,
}

/// Running-time statistics of a phase's finished tasks.
#[derive(Clone, Copy, Hash, Debug, Default)]
struct PhaseStats {
    count: u32,
    total: Duration,
    longest: Duration,
    bytes: u64,
}

/// All workers.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct WorkerTable {
    members: BTreeMap<NodeId, Member>,
    maps: PhaseStats,
    reduces: PhaseStats,
}

impl WorkerTable {
    pub(crate) fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.get(&node)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.members.iter().map(|(node, member)| (*node, member))
    }

    /// Adds a worker or resets its timeout. Also used after a restart for workers that hold map
    /// output.
    pub(crate) fn register(&mut self, holder: Holder, now: Instant) {
        let (node, incarnation) = (holder.node, holder.life);
        let new = Member { incarnation, last_report: now, assignment: None, is_free: false };
        self.members.entry(node).or_insert(new).last_report = now;
    }

    pub(crate) fn remove(&mut self, node: NodeId) -> Option<Member> {
        self.members.remove(&node)
    }

    /// A worker that has been silent for longer than `silence`, if any.
    pub(crate) fn silent(&self, now: Instant, silence: Duration) -> Option<NodeId> {
        let mut members = self.iter();
        members.find(|(_, member)| now.since(member.last_report) > silence).map(|(node, _)| node)
    }

    /// Resets all timeouts after the coordinator itself was paused.
    pub(crate) fn reset_timeouts(&mut self, now: Instant) {
        self.members.values_mut().for_each(|member| member.last_report = now);
    }

    pub(crate) fn set_free(&mut self, node: NodeId, is_free: bool) {
        if let Some(member) = self.members.get_mut(&node) {
            member.is_free = is_free;
        }
    }

    /// An idle worker, if any.
    pub(crate) fn free(&self) -> Option<NodeId> {
        let mut members = self.iter();
        members
            .find(|(_, member)| member.is_free && member.assignment.is_none())
            .map(|(node, _)| node)
    }

    pub(crate) fn assign(&mut self, node: NodeId, attempt: Attempt, now: Instant) {
        if let Some(member) = self.members.get_mut(&node) {
            assert!(member.assignment.is_none(), "{node} is assigned a second attempt");
            member.assignment =
                Some(Assignment { attempt, since: now, done: 0, progress_reports: 0 });
        }
    }

    /// Takes a worker off its attempt.
    pub(crate) fn unassign(&mut self, node: NodeId) -> Option<Assignment> {
        self.members.get_mut(&node)?.assignment.take()
    }

    pub(crate) fn is_assigned(&self, node: NodeId, attempt: Attempt) -> bool {
        let assignment = self.member(node).and_then(|member| member.assignment.as_ref());
        assignment.is_some_and(|assignment| assignment.attempt == attempt)
    }

    pub(crate) fn progress(&mut self, node: NodeId, done: u32) {
        if let Some(assignment) =
            self.members.get_mut(&node).and_then(|member| member.assignment.as_mut())
        {
            assignment.progress_reports += u32::from(done > assignment.done);
            assignment.done = done;
        }
    }

    /// The workers that run a task, with their attempts.
    pub(crate) fn assigned_to(&self, task: Task) -> impl Iterator<Item = (NodeId, &Assignment)> {
        let assignment =
            self.iter().filter_map(|(node, member)| Some((node, member.assignment.as_ref()?)));
        assignment.filter(move |(_, assignment)| assignment.attempt.task == task)
    }

    fn stats(&mut self, phase: Phase) -> &mut PhaseStats {
        match phase {
            Phase::Map => &mut self.maps,
            Phase::Reduce => &mut self.reduces,
        }
    }

    /// Records the running time and input size of a finished task.
    pub(crate) fn record_duration(&mut self, phase: Phase, duration: Duration, bytes: u64) {
        let stats = self.stats(phase);
        stats.count += 1;
        stats.total += duration;
        stats.longest = stats.longest.max(duration);
        stats.bytes += bytes;
    }

    /// The slowest task that would finish sooner if it were restarted. Only tasks running for at
    /// least `after` count.
    pub(crate) fn slowest(
        &self,
        now: Instant,
        after: Duration,
        size: impl Fn(Task) -> u64,
    ) -> Option<Task> {
        let running = self.iter().filter_map(|(_, member)| member.assignment.as_ref());
        let slow = running.filter_map(|assignment| {
            let task = assignment.attempt.task;
            let stats = if task.phase == Phase::Map { self.maps } else { self.reduces };
            let elapsed = now.since(assignment.since);
            let slowness = stats.slowness(assignment, elapsed, size(task))?;
            let is_alone = self.assigned_to(task).count() == 1;
            (elapsed >= after && is_alone).then_some((slowness, task))
        });
        slow.max().map(|(_, task)| task)
    }
}

impl PhaseStats {
    /// For a slow attempt, its estimated remaining time or else its elapsed time. `None` if it is
    /// not slow, or if no task has finished yet.
    fn slowness(&self, assignment: &Assignment, elapsed: Duration, bytes: u64) -> Option<Duration> {
        let mean = self.total.checked_div(self.count)?;
        let by_size = self.total.as_nanos() * u128::from(bytes) / u128::from(self.bytes.max(1));
        let expected = mean.max(Duration::from_nanos(u64::try_from(by_size).unwrap_or(u64::MAX)));
        if assignment.progress_reports >= MIN_PROGRESS_REPORTS
            && assignment.done > 0
            && elapsed * 4 > expected
        {
            let left =
                elapsed.as_nanos() * u128::from(1_000_000_u32.saturating_sub(assignment.done));
            let left = u64::try_from(left / u128::from(assignment.done)).unwrap_or(u64::MAX);
            let left = Duration::from_nanos(left);
            if left > expected * SLOW_FACTOR {
                return Some(left);
            }
        }
        (elapsed > expected.max(self.longest) * SLOW_FACTOR).then_some(elapsed)
    }
}
