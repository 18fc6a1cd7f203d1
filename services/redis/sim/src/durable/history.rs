//! A job queue as a workload, and its specification.
//!
//! Jobs enter the list `waiting`, a script moves them to `running`, and a blocking pop takes them
//! from there. Each job has a unique number, so a write that is lost or runs twice shows.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use synod_check::{Model, Operation};
use synod_sim::Rng;

/// The lifetime of a lock. Longer than a failover, so that a lost lock is granted too early.
const LOCK_MS: u64 = 3_000;
/// The server counts time in whole milliseconds, so a lock may end this much early.
const ROUNDING_MS: u64 = 2;

const MOVE: &str = "local job = redis.call('lpop', KEYS[1]) \
    if job then redis.call('rpush', KEYS[2], job) end return job";

/// An operation on one queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Appends a job to `waiting`.
    Push(u64),
    /// Appends a job to both lists, in a transaction.
    PushBoth(u64),
    /// Moves a job to `running`, in a script.
    Move,
    /// Takes a job from `running`, and waits briefly for one.
    Pop,
    /// Reads both lists, in a transaction.
    Read,
    /// Reads the length of `waiting`.
    Count,
    /// Takes the queue's lock, which only expiry releases.
    Lock,
    /// Reads whether the lock is held.
    Peek,
}

/// A client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Call {
    pub queue: u64,
    pub step: Step,
}

/// The numbers in a reply. `OK` counts as 1.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Answer(pub(super) Vec<u64>);

impl Call {
    /// Chooses a call. `job` must be unique. Pops outnumber pushes, which keeps the lists short.
    pub fn draw(random: &mut Rng, queues: u64, job: u64) -> Self {
        let step = match random.below(24) {
            0..3 => Step::Push(job),
            3 => Step::PushBoth(job),
            4..9 => Step::Move,
            9..16 => Step::Pop,
            16..19 => Step::Read,
            19..23 => Step::Count,
            _ => Step::Lock,
        };
        Self { queue: random.below(queues), step }
    }

    pub fn is_read(&self) -> bool {
        matches!(self.step, Step::Read | Step::Count | Step::Peek)
    }

    /// The call's commands. Several form a transaction.
    pub fn commands(&self, prefix: &str) -> Vec<Vec<String>> {
        let [waiting, running, lock] =
            &["waiting", "running", "lock"].map(|name| format!("{prefix}{}/{name}", self.queue));
        let command = |words: &[&str]| Vec::from_iter(words.iter().map(ToString::to_string));
        let push = |list, job: u64| command(&["RPUSH", list, &job.to_string()]);
        let read = |list| command(&["LRANGE", list, "0", "-1"]);
        match self.step {
            Step::Push(job) => vec![push(waiting, job)],
            Step::PushBoth(job) => vec![push(waiting, job), push(running, job)],
            Step::Move => vec![command(&["EVAL", MOVE, "2", waiting, running])],
            Step::Pop => vec![command(&["BLPOP", running, "0.1"])],
            Step::Read => vec![command(&["LLEN", waiting]), read(waiting), read(running)],
            Step::Count => vec![command(&["LLEN", waiting])],
            Step::Lock => vec![command(&["SET", lock, "held", "NX", "PX", &LOCK_MS.to_string()])],
            Step::Peek => vec![command(&["EXISTS", lock])],
        }
    }
}

impl Answer {
    /// Decodes a reply in RESP2.
    pub fn of(reply: &[u8]) -> Self {
        let number = |line: &str| match line {
            "+OK" => Some(1),
            // No correct answer has this number.
            _ if line.starts_with('-') => Some(u64::MAX),
            _ => line.trim_start_matches(':').parse().ok(),
        };
        Self(String::from_utf8_lossy(reply).lines().filter_map(number).collect())
    }
}

/// The sequential specification of the queues. [`check_locks`] covers the locks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Queues;

impl Model for Queues {
    type Input = Call;
    type Output = Answer;
    type State = [Vec<u64>; 2];
    type Key = u64;

    fn key(&self, call: &Call) -> u64 {
        call.queue
    }

    fn initial(&self) -> Self::State {
        Default::default()
    }

    fn step(
        &self,
        state: &Self::State,
        call: &Call,
        answer: Option<&Answer>,
    ) -> Option<Self::State> {
        let [mut waiting, mut running] = state.clone();
        let push = |list: &mut Vec<u64>, job| {
            list.push(job);
            list.len() as u64
        };
        let pop = |list: &mut Vec<u64>| Vec::from_iter(list.drain(..list.len().min(1)));
        let expected = match call.step {
            Step::Push(job) => vec![push(&mut waiting, job)],
            Step::PushBoth(job) => vec![push(&mut waiting, job), push(&mut running, job)],
            Step::Move => {
                let moved = pop(&mut waiting);
                running.extend(&moved);
                moved
            }
            Step::Pop => pop(&mut running),
            Step::Read => [&[waiting.len() as u64], &waiting[..], &running].concat(),
            Step::Count => vec![waiting.len() as u64],
            Step::Lock | Step::Peek => return Some([waiting, running]),
        };
        answer.is_none_or(|answer| answer.0 == expected).then_some([waiting, running])
    }

    fn changes(&self, call: &Call, answer: Option<&Answer>) -> bool {
        !call.is_read()
            && call.step != Step::Lock
            && answer.is_none_or(|answer| !answer.0.is_empty())
    }

    fn shows(&self, call: &Call, _: &Call, answer: &Answer) -> bool {
        matches!(call.step, Step::Push(job) | Step::PushBoth(job) if answer.0.contains(&job))
    }

    fn leaves_signs(&self, call: &Call) -> bool {
        matches!(call.step, Step::Push(_) | Step::PushBoth(_))
    }
}

/// Removes moves and pops of unknown outcome that cannot matter, because each doubles the search.
/// No more of them have an effect than there are jobs, and the earliest can stand for any others.
pub(super) fn drop_spare_calls(history: &mut Vec<Operation<Call, Answer>>) {
    let mut jobs = BTreeMap::<u64, [u64; 2]>::new();
    for Operation { input, .. } in history.iter() {
        let [movable, poppable] = jobs.entry(input.queue).or_default();
        match input.step {
            Step::Push(_) => (*movable, *poppable) = (*movable + 1, *poppable + 1),
            Step::PushBoth(_) => (*movable, *poppable) = (*movable + 1, *poppable + 2),
            _ => {}
        }
    }
    history.retain(|call| {
        let [movable, poppable] = jobs.entry(call.input.queue).or_default();
        let left = match call.input.step {
            Step::Move if call.returned.is_none() => movable,
            Step::Pop if call.returned.is_none() => poppable,
            _ => return true,
        };
        left.checked_sub(1).map(|rest| *left = rest).is_some()
    });
}

/// Checks that no lock was granted twice within its lifetime. Times are in nanoseconds.
/// Errors: a description of the two grants.
pub fn check_locks(history: &[Operation<Call, Answer>]) -> Result<(), String> {
    let mut grants = BTreeMap::<_, Vec<_>>::new();
    for call in history.iter().filter(|call| call.input.step == Step::Lock) {
        if let Some(returned) = call.returned.as_ref().filter(|returned| returned.output.0 == [1]) {
            grants.entry(call.input.queue).or_default().push((call.invoked, returned.at));
        }
    }
    for (queue, mut grants) in grants {
        grants.sort_unstable();
        for (first, second) in grants.iter().zip(&grants[1..]) {
            let span_ms = (first.1.max(second.1) - first.0) / 1_000_000;
            if span_ms + ROUNDING_MS < LOCK_MS {
                return Err(format!(
                    "lock {queue} was granted twice within {span_ms} ms, from {} on",
                    first.0
                ));
            }
        }
    }
    Ok(())
}

/// Checks that a lock which was seen to be free is not seen again without a grant. All locks must
/// belong to one queue.
pub(super) fn check_expiry(history: &[Operation<Call, Answer>]) -> Result<(), String> {
    // A call of unknown outcome may have had any result, at any later time.
    let spans = |step: Step, output: u64| {
        let calls = history.iter().filter(|call| call.input.step == step);
        Vec::from_iter(calls.filter_map(|call| match &call.returned {
            Some(returned) => (returned.output.0 == [output]).then_some(call.invoked..returned.at),
            None => (step == Step::Lock).then_some(call.invoked..u64::MAX),
        }))
    };
    let grants = spans(Step::Lock, 1);
    let misses = spans(Step::Peek, 0);

    for hit in spans(Step::Peek, 1) {
        let Some(miss) = misses.iter().rfind(|miss| miss.end < hit.start) else { continue };
        if !grants.iter().any(|grant| grant.end >= miss.start && grant.start <= hit.end) {
            return Err(format!("the lock was free at {}, and held at {}", miss.end, hit.start));
        }
    }
    Ok(())
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "queue {}: {:?}", self.queue, self.step)
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}
