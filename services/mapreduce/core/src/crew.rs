//! Who works, at what, since when, and who is slow. All of it is forgotten with the coordinator.

use alloc::collections::BTreeMap;
use core::time::Duration;

use synod_engine::{Instant, NodeId};

use crate::{Attempt, Holder, Phase, Task};

/// How much longer than expected a task takes before a second copy pays.
const SLOW: u32 = 2;

/// A task must have been seen to move this often before its pace is believed: one that first waits, and then reads
/// all its input at once, says nothing by standing still.
const MOVES: u32 = 3;

/// A worker that was heard.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Member {
    pub(crate) life: u64,
    heard: Instant,
    /// What it was ordered to do, if that is not over.
    pub(crate) at: Option<At>,
    /// Whether it said last that it has nothing to do.
    is_free: bool,
}

/// An attempt under way.
#[derive(Clone, Hash, Debug)]
pub(crate) struct At {
    pub(crate) attempt: Attempt,
    pub(crate) since: Instant,
    /// Millionths.
    pub(crate) done: u32,
    moves: u32,
}

/// How long the tasks of a phase took so far.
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

    /// A worker was heard, or must be heard soon since it holds something.
    pub(crate) fn hear(&mut self, holder: Holder, now: Instant) {
        let Holder { node, life } = holder;
        let new = Member { life, heard: now, at: None, is_free: false };
        self.members.entry(node).or_insert(new).heard = now;
    }

    pub(crate) fn remove(&mut self, node: NodeId) -> Option<Member> {
        self.members.remove(&node)
    }

    /// Whoever was not heard for so long.
    pub(crate) fn silent(&self, now: Instant, silence: Duration) -> Option<NodeId> {
        let mut members = self.iter();
        members.find(|(_, member)| now.since(member.heard) > silence).map(|(node, _)| node)
    }

    /// Nobody could be heard: the coordinator itself stood still.
    pub(crate) fn excuse(&mut self, now: Instant) {
        self.members.values_mut().for_each(|member| member.heard = now);
    }

    pub(crate) fn set_free(&mut self, node: NodeId, is_free: bool) {
        if let Some(member) = self.members.get_mut(&node) {
            member.is_free = is_free;
        }
    }

    /// Somebody who has nothing to do.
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

    /// Who is at a task.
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

    /// A task of this size was done in this time.
    pub(crate) fn took(&mut self, phase: Phase, took: Duration, bytes: u64) {
        let pace = self.pace(phase);
        pace.count += 1;
        pace.total += took;
        pace.longest = pace.longest.max(took);
        pace.bytes += bytes;
    }

    /// The slowest task that would be done sooner if somebody began it anew. `after`: none is called slow before.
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
    /// How long an attempt at a task of this size will still take, or has taken too long, if it is slow; `None` if it
    /// is not, or nobody can tell.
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
