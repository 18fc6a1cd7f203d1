//! The model of queues: first in, first out; each key is a queue of its own.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::sequence::Sequence;
use crate::text::{Key, Quoted};
use crate::versions::{Unclear, Versions};
use crate::{Model, Operation, text};

/// The FIFO queue model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Queues;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Input {
    Enqueue {
        #[serde(default, with = "text")]
        key: Bytes,
        #[serde(with = "text")]
        value: Bytes,
    },
    /// Removes and returns the front value.
    Dequeue {
        #[serde(default, with = "text")]
        key: Bytes,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Output {
    Enqueued,
    Dequeued(#[serde(with = "text")] Bytes),
    Empty,
}

impl Model for Queues {
    type Input = Input;
    type Output = Output;
    type State = Sequence;
    type Key = Key;

    fn key(&self, input: &Input) -> Key {
        Key(input.key().clone())
    }

    fn initial(&self) -> Sequence {
        Sequence::default()
    }

    fn step(&self, state: &Sequence, input: &Input, output: Option<&Output>) -> Option<Sequence> {
        let mut after = state.clone();
        match (input, output) {
            (Input::Enqueue { value, .. }, None | Some(Output::Enqueued)) => {
                after.push(value.clone());
                Some(after)
            }
            (Input::Dequeue { .. }, None) => {
                after.pop();
                Some(after)
            }
            (Input::Dequeue { .. }, Some(Output::Dequeued(value))) => {
                (after.pop().as_ref() == Some(value)).then_some(after)
            }
            (Input::Dequeue { .. }, Some(Output::Empty)) => {
                after.first().is_none().then_some(after)
            }
            (Input::Enqueue { .. }, Some(Output::Dequeued(_) | Output::Empty))
            | (Input::Dequeue { .. }, Some(Output::Enqueued)) => None,
        }
    }

    fn changes(&self, _: &Input, output: Option<&Output>) -> bool {
        output != Some(&Output::Empty)
    }

    fn shows(&self, input: &Input, _: &Input, answer: &Output) -> bool {
        matches!((input, answer), (Input::Enqueue { value, .. }, Output::Dequeued(taken)) if value == taken)
    }

    fn leaves_signs(&self, input: &Input) -> bool {
        matches!(input, Input::Enqueue { .. })
    }

    fn versions(&self, operations: &[&Operation<Input, Output>]) -> Result<Versions, Unclear> {
        let lifetimes = Lifetimes::of(operations)?;
        match lifetimes.never_taken(operations).or_else(|| lifetimes.overtaken(operations)) {
            Some(involved) => Err(Unclear::Impossible(involved)),
            None => Err(Unclear::Ambiguous("is a queue, which has no versions".into())),
        }
    }
}

/// The enqueue and dequeue of each value, if no value was enqueued twice. Henzinger, Sezgin and
/// Vafeiadis list the possible violations (*Aspect-oriented linearizability proofs*, 2013). Only
/// some are detected here, because the search makes the final decision.
struct Lifetimes {
    /// By value: the enqueue, and the dequeue if there was one.
    of: BTreeMap<Bytes, (usize, Option<usize>)>,
    /// Whether a dequeue with an unknown outcome may have removed a value.
    is_open: bool,
}

impl Lifetimes {
    fn of(operations: &[&Operation<Input, Output>]) -> Result<Self, Unclear> {
        let mut lifetimes = Self { of: BTreeMap::new(), is_open: false };
        for (index, operation) in operations.iter().enumerate() {
            if let Input::Enqueue { value, .. } = &operation.input
                && lifetimes.of.insert(value.clone(), (index, None)).is_some()
            {
                return Err(Unclear::Ambiguous(format!("has {} twice", Quoted(value))));
            }
        }
        for (index, operation) in operations.iter().enumerate() {
            match (&operation.input, operation.output()) {
                (Input::Dequeue { .. }, Some(Output::Dequeued(value))) => {
                    let Some((enqueue, taken)) = lifetimes.of.get_mut(value) else {
                        return Err(Unclear::Impossible(vec![index]));
                    };
                    if let Some(other) = taken.replace(index) {
                        return Err(Unclear::Impossible(vec![*enqueue, other, index]));
                    }
                }
                (Input::Dequeue { .. }, None) => lifetimes.is_open = true,
                (Input::Enqueue { .. }, _)
                | (Input::Dequeue { .. }, Some(Output::Empty | Output::Enqueued)) => {}
            }
        }
        Ok(lifetimes)
    }

    /// Finds a value that was certainly queued while a dequeue found the queue empty. Returns the
    /// operations that prove it.
    fn never_taken(&self, operations: &[&Operation<Input, Output>]) -> Option<Vec<usize>> {
        let empty = |index: &usize| operations[*index].output() == Some(&Output::Empty);
        self.find(operations, (0..operations.len()).filter(empty).map(|index| (index, index)))
    }

    /// Finds a value that was enqueued before another, but dequeued after it or never.
    fn overtaken(&self, operations: &[&Operation<Input, Output>]) -> Option<Vec<usize>> {
        self.find(operations, self.of.values().filter_map(|(from, to)| Some((*from, (*to)?))))
    }

    /// Finds a value enqueued before the first operation of a pair began and not dequeued until the
    /// second ended.
    fn find(
        &self,
        operations: &[&Operation<Input, Output>],
        pairs: impl Iterator<Item = (usize, usize)>,
    ) -> Option<Vec<usize>> {
        let begin = |index: usize| operations[index].invoked;
        let end = |index: usize| {
            operations[index].returned.as_ref().map_or(u64::MAX, |returned| returned.at)
        };
        let mut pairs: Vec<_> = pairs.collect();
        pairs.sort_by_key(|(first, _)| begin(*first));
        let mut lifetimes: Vec<_> = self.of.values().collect();
        lifetimes.sort_by_key(|(enqueue, _)| end(*enqueue));
        let mut lifetimes = lifetimes.into_iter().peekable();
        // The value that stays queued longest among those enqueued so far.
        let mut longest: Option<(u64, usize, Option<usize>)> = None;
        for (first, second) in pairs {
            while let Some((enqueue, taken)) = lifetimes.next_if(|(it, _)| end(*it) < begin(first))
            {
                let until = match taken {
                    Some(dequeue) => begin(*dequeue),
                    None if self.is_open => continue,
                    None => u64::MAX,
                };
                if longest.is_none_or(|(known, ..)| known < until) {
                    longest = Some((until, *enqueue, *taken));
                }
            }
            if let Some((until, enqueue, taken)) = longest
                && end(second) < until
            {
                let mut involved: Vec<_> =
                    [enqueue, first, second].into_iter().chain(taken).collect();
                involved.sort_unstable();
                involved.dedup();
                return Some(involved);
            }
        }
        None
    }
}

impl Input {
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Enqueue { key, .. } | Self::Dequeue { key } => key,
        }
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enqueue { key, value } => write!(f, "enqueue {} {}", Quoted(key), Quoted(value)),
            Self::Dequeue { key } => write!(f, "dequeue {}", Quoted(key)),
        }
    }
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enqueued => write!(f, "enqueued"),
            Self::Dequeued(value) => write!(f, "{}", Quoted(value)),
            Self::Empty => write!(f, "empty"),
        }
    }
}
