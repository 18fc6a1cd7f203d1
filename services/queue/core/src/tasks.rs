//! The tasks of all queues. Every change passes through [`Tasks::insert`] and [`Tasks::remove`], which
//! keep the indexes and the sums.

use alloc::sync::Arc;
use core::num::NonZeroU32;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{Name, State};

/// The memory of a task beside its texts.
const TASK_BYTES: usize = 192;
/// The memory of a named queue without tasks.
pub(crate) const QUEUE_BYTES: usize = 4_096;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Task {
    pub(crate) work: Arc<str>,
    /// Number of counted failures since the push or the last retry.
    pub(crate) failures: u32,
    pub(crate) reason: Option<Arc<str>>,
    /// The attempt of a taken task, or the delay of a delayed one. Unused in other states.
    pub(crate) timeout: Timeout,
}

/// A period that the leader measures.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Timeout {
    /// The number of the attempt or the delay. It is never reused.
    pub(crate) number: u64,
    pub(crate) duration_ms: u64,
    /// The replicated clock at the start. A snapshot lists it apart, because older formats lack it.
    #[serde(skip)]
    pub(crate) start_s: u64,
}

impl Task {
    pub(crate) fn new(work: Arc<str>) -> Self {
        Self { work, failures: 0, reason: None, timeout: Timeout::default() }
    }

    /// The texts count twice, because a snapshot is built in memory.
    pub(crate) fn memory_bytes(&self) -> usize {
        TASK_BYTES + 2 * (self.work.len() + self.reason.as_deref().map_or(0, str::len))
    }
}

/// A queue, which exists while it has tasks or a limit.
#[derive(Clone, Default)]
pub(crate) struct Queue {
    pub(crate) max_attempts: Option<NonZeroU32>,
    /// The tasks by state and number.
    pub(crate) tasks: OrdMap<(State, u64), Task>,
    pub(crate) counts: [u64; State::ALL.len()],
}

impl Queue {
    /// The tasks in `state` whose numbers are at least `first`, oldest first.
    pub(crate) fn range(&self, state: State, first: u64) -> impl Iterator<Item = (u64, &Task)> {
        let tasks = self.tasks.range((state, first)..=(state, u64::MAX));
        tasks.map(|((_, number), task)| (*number, task))
    }
}

/// The queue and the number of a task.
pub(crate) type Address = (Name, u64);

/// The maps are persistent, so a clone takes constant time.
#[derive(Clone, Default)]
pub(crate) struct Tasks {
    queues: OrdMap<Name, Queue>,
    /// The taken tasks, by attempt.
    attempts: OrdMap<u64, Address>,
    /// The delayed tasks, by the number of their delay.
    delays: OrdMap<u64, Address>,
    counts: [u64; State::ALL.len()],
    tasks_bytes: usize,
}

impl Tasks {
    pub(crate) fn queues(&self) -> &OrdMap<Name, Queue> {
        &self.queues
    }

    pub(crate) fn attempts(&self) -> &OrdMap<u64, Address> {
        &self.attempts
    }

    pub(crate) fn delays(&self) -> &OrdMap<u64, Address> {
        &self.delays
    }

    pub(crate) fn count(&self, state: State) -> u64 {
        self.counts[state as usize]
    }

    pub(crate) fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The number of queues other than the default one.
    pub(crate) fn named_queues(&self) -> usize {
        self.queues.len() - usize::from(self.queues.contains_key(&Name::default()))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.tasks_bytes + QUEUE_BYTES * self.queues.len()
    }

    /// The task at an address of [`attempts`](Self::attempts) or [`delays`](Self::delays).
    pub(crate) fn indexed(&self, (name, number): &Address, state: State) -> &Task {
        let task = self.queues.get(name).and_then(|queue| queue.tasks.get(&(state, *number)));
        task.expect("the indexes name only tasks that exist")
    }

    pub(crate) fn insert(&mut self, (name, number): Address, state: State, task: Task) {
        if let Some(index) = self.index_of(state) {
            index.insert(task.timeout.number, (name.clone(), number));
        }
        self.counts[state as usize] += 1;
        self.tasks_bytes += task.memory_bytes();

        let queue = self.queues.entry(name).or_default();
        queue.counts[state as usize] += 1;
        queue.tasks.insert((state, number), task);
    }

    /// Removes a task, which must be in `state`.
    pub(crate) fn remove(&mut self, (name, number): &Address, state: State) -> Task {
        let queue = self.queues.get_mut(name).expect("the caller has found the task");
        let task = queue.tasks.remove(&(state, *number)).expect("the caller has found the task");
        queue.counts[state as usize] -= 1;
        self.remove_if_unused(name);

        if let Some(index) = self.index_of(state) {
            index.remove(&task.timeout.number);
        }
        self.counts[state as usize] -= 1;
        self.tasks_bytes -= task.memory_bytes();
        task
    }

    pub(crate) fn set_limit(&mut self, name: &Name, max_attempts: Option<NonZeroU32>) {
        self.queues.entry(name.clone()).or_default().max_attempts = max_attempts;
        self.remove_if_unused(name);
    }

    fn remove_if_unused(&mut self, name: &Name) {
        let is_unused = |queue: &Queue| queue.tasks.is_empty() && queue.max_attempts.is_none();
        if self.queues.get(name).is_some_and(is_unused) {
            self.queues.remove(name);
        }
    }

    fn index_of(&mut self, state: State) -> Option<&mut OrdMap<u64, Address>> {
        match state {
            State::Taken => Some(&mut self.attempts),
            State::Delayed => Some(&mut self.delays),
            State::Waiting | State::Dead => None,
        }
    }
}
