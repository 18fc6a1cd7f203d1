//! The durable state of a job, built from its facts.
//!
//! The state is deterministic and has no clock. A file carries the facts on one machine, and the
//! replicated log in a cluster.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::{Corrupt, NodeId, Record};

use crate::{Attempt, Counters, Failure, Output, Phase, Source, Task};

/// The worker incarnation that holds a map's output.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Holder {
    pub node: NodeId,
    /// The worker's incarnation: a random number that it chooses at each start.
    pub life: u64,
}

/// A durable record of the coordinator.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Fact {
    /// A coordinator began; the attempts that it issues have an epoch of their own.
    Begun,
    /// An attempt produced the result of its task.
    Done {
        attempt: Attempt,
        /// The worker that holds the output, if the output is lost with it.
        holder: Option<Holder>,
        output: Output,
    },
    /// The output of this map attempt is lost.
    Lost(Attempt),
    Failed(Attempt, Failure),
    Ended(End),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum End {
    /// Every task has its result.
    Done,
    /// The job failed because of this attempt.
    Failed(Attempt, Failure),
    Cancelled,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
struct Done {
    source: Source,
    output: Output,
}

/// The state built from a job's facts.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Tasks {
    maps: Vec<Option<Done>>,
    reduces: Vec<Option<Done>>,
    done_maps: usize,
    done_reduces: usize,
    /// The input size of each reduce, summed over the maps that have a result.
    partition_bytes: Vec<u64>,
    /// The last result of each map that was lost and has no new one.
    lost: BTreeMap<Task, Done>,
    epoch: u32,
    failures: BTreeMap<Task, Vec<(Attempt, Failure)>>,
    end: Option<End>,
}

impl Tasks {
    pub fn new(maps: usize, reduces: u32) -> Self {
        Self {
            maps: vec![None; maps],
            reduces: vec![None; reduces as usize],
            done_maps: 0,
            done_reduces: 0,
            partition_bytes: vec![0; reduces as usize],
            lost: BTreeMap::new(),
            epoch: 0,
            failures: BTreeMap::new(),
            end: None,
        }
    }

    /// Applies a fact.
    ///
    /// # Errors
    /// [`Corrupt`] if the fact cannot follow the earlier ones. The state is then unchanged.
    pub fn apply(&mut self, fact: Fact) -> Result<(), Corrupt> {
        match fact {
            Fact::Begun => self.epoch += 1,
            Fact::Done { attempt, holder, output } => {
                match self.slot(attempt.task)?.take() {
                    Some(old) => self.add_sizes(attempt.task, &old.output, u64::wrapping_sub),
                    None => *self.count(attempt.task.phase) += 1,
                }
                self.add_sizes(attempt.task, &output, u64::wrapping_add);
                self.lost.remove(&attempt.task);
                *self.slot(attempt.task)? =
                    Some(Done { source: Source { attempt, holder }, output });
            }
            Fact::Lost(attempt) => {
                let slot = self.slot(attempt.task)?;
                let Some(lost) = slot.take_if(|done| done.source.attempt == attempt) else {
                    return Err(Corrupt(format!(
                        "{attempt} is recorded as lost but has no result"
                    )));
                };
                self.add_sizes(attempt.task, &lost.output, u64::wrapping_sub);
                self.lost.insert(attempt.task, lost);
                *self.count(attempt.task.phase) -= 1;
            }
            Fact::Failed(attempt, failure) => {
                self.slot(attempt.task)?;
                self.failures.entry(attempt.task).or_default().push((attempt, failure));
            }
            Fact::Ended(end) => self.end = Some(end),
        }
        Ok(())
    }

    /// The facts that make the lost results of maps count again.
    pub(crate) fn revivals(&self) -> Vec<Fact> {
        let revive = |Done { source, output }: &Done| Fact::Done {
            attempt: source.attempt,
            holder: source.holder,
            output: output.clone(),
        };
        self.lost.values().map(revive).collect()
    }

    /// Forgets the end and the failures, so that a failed job can continue.
    pub(crate) fn reopen(&mut self) {
        self.end = None;
        self.failures.clear();
    }

    fn add_sizes(&mut self, task: Task, output: &Output, add: fn(u64, u64) -> u64) {
        if task.phase == Phase::Map {
            let pairs = self.partition_bytes.iter_mut().zip(&output.sizes);
            pairs.for_each(|(sum, size)| *sum = add(*sum, *size));
        }
    }

    fn slot(&mut self, task: Task) -> Result<&mut Option<Done>, Corrupt> {
        let slots = match task.phase {
            Phase::Map => &mut self.maps,
            Phase::Reduce => &mut self.reduces,
        };
        slots.get_mut(task.number as usize).ok_or_else(|| Corrupt(format!("there is no {task}")))
    }

    fn count(&mut self, phase: Phase) -> &mut usize {
        match phase {
            Phase::Map => &mut self.done_maps,
            Phase::Reduce => &mut self.done_reduces,
        }
    }

    fn slots(&self, phase: Phase) -> &[Option<Done>] {
        match phase {
            Phase::Map => &self.maps,
            Phase::Reduce => &self.reduces,
        }
    }

    /// The number of coordinator starts.
    pub fn epoch(&self) -> u32 {
        self.epoch
    }

    pub fn end(&self) -> Option<&End> {
        self.end.as_ref()
    }

    pub fn len(&self, phase: Phase) -> usize {
        self.slots(phase).len()
    }

    /// The number of tasks in a phase that have a result.
    pub fn done(&self, phase: Phase) -> usize {
        match phase {
            Phase::Map => self.done_maps,
            Phase::Reduce => self.done_reduces,
        }
    }

    /// Whether every task of a phase has a result.
    pub fn is_done(&self, phase: Phase) -> bool {
        self.done(phase) == self.len(phase)
    }

    /// The result of a task: its source and its output.
    pub fn result(&self, task: Task) -> Option<(Source, &Output)> {
        let done = self.slots(task.phase).get(task.number as usize)?.as_ref()?;
        Some((done.source, &done.output))
    }

    /// The results of a phase, by task.
    pub fn results(&self, phase: Phase) -> impl Iterator<Item = (Source, &Output)> {
        self.slots(phase).iter().flatten().map(|done| (done.source, &done.output))
    }

    /// The tasks of a phase without a result.
    pub fn missing(&self, phase: Phase) -> impl Iterator<Item = Task> {
        let slots = self.slots(phase).iter().zip(0..);
        slots.filter(|(slot, _)| slot.is_none()).map(move |(_, number)| Task { phase, number })
    }

    /// The map outputs that the reduces read.
    pub fn sources(&self) -> Arc<[Source]> {
        self.results(Phase::Map).map(|(source, _)| source).collect()
    }

    /// The input size of a reduce, in bytes.
    pub fn partition_bytes(&self, number: u32) -> u64 {
        self.partition_bytes.get(number as usize).copied().unwrap_or(0)
    }

    pub fn failures(&self, task: Task) -> &[(Attempt, Failure)] {
        self.failures.get(&task).map_or(&[], Vec::as_slice)
    }

    pub fn all_failures(&self) -> impl Iterator<Item = &(Attempt, Failure)> {
        self.failures.values().flatten()
    }

    /// The sum of all results' counters. Each task counts once, however often it ran.
    pub fn counters(&self) -> Counters {
        let mut sum = Counters::new();
        let outputs = self.results(Phase::Map).chain(self.results(Phase::Reduce));
        for (name, count) in outputs.flat_map(|(_, output)| &output.counters) {
            match sum.get_mut(name) {
                Some(sum) => *sum = u64::saturating_add(*sum, *count),
                None => drop(sum.insert(String::clone(name), *count)),
            }
        }
        sum
    }
}

impl Record for Fact {}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::Failed(attempt, failure) => write!(f, "{attempt} failed: {failure}"),
            Self::Cancelled => f.write_str("cancelled"),
        }
    }
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Begun => f.write_str("a coordinator started"),
            Self::Done { attempt, .. } => write!(f, "{attempt} is done"),
            Self::Lost(attempt) => write!(f, "the output of {attempt} is lost"),
            Self::Failed(attempt, failure) => write!(f, "{attempt} failed: {failure}"),
            Self::Ended(end) => write!(f, "the job is over: {end}"),
        }
    }
}
