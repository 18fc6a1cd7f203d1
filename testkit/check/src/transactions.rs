//! Transactions, which read, write and append to several keys atomically.
//!
//! A linearizable history of transactions is called *strictly serializable*. A sequentially
//! consistent one is called *strong session serializable*. Unique list elements [decide without a
//! search](order), as in Elle (Kingsbury and Alvaro, 2020). Registers that are written more than
//! once need a search.

mod order;

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use imbl::OrdMap;

use crate::check::evidence;
use crate::recorded::Size;
use crate::search::Outcome;
use crate::sequence::Sequence;
use crate::text::{Listed, Quoted};
use crate::unknown::{self, Order};
use crate::{Counterexample, Model, Operation, Progress, Verdict, check_with};

pub(crate) struct Transactions;

/// The steps of one transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Input(pub(crate) Vec<Step>);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    /// Adds to the end of a list.
    Append {
        key: Bytes,
        value: Bytes,
    },
    /// Replaces the key's contents.
    Write {
        key: Bytes,
        value: Bytes,
    },
    Read {
        key: Bytes,
    },
}

/// The result of each read. A register yields at most one value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Output(pub(crate) Vec<Vec<Bytes>>);

pub(crate) type Transaction = Operation<Input, Output>;

/// Counts the transactions, clients and keys.
pub(crate) fn size(history: &[Transaction]) -> Size {
    let clients: BTreeSet<_> = history.iter().map(|operation| operation.client).collect();
    let keys: BTreeSet<_> = history
        .iter()
        .flat_map(|it| it.input.reads().chain(it.input.writes().map(|it| it.0)))
        .collect();
    Size { operations: history.len(), clients: clients.len(), keys: keys.len() }
}

/// Checks transactions against real-time order or client order.
pub(crate) fn check(
    history: &[Transaction],
    kept: Order,
    max_steps: u64,
    progress: &mut dyn FnMut(Progress),
) -> Verdict {
    if let Some(verdict) = order::check(history, kept) {
        return verdict;
    }
    if kept == Order::Time {
        return check_with(&Transactions, history, max_steps, progress);
    }
    let all: Vec<_> = (0..history.len()).collect();
    let operations: Vec<_> = history.iter().collect();
    let about = "all keys".to_owned();
    match unknown::search(&Transactions, &operations, kept, max_steps) {
        Outcome::Explained => Verdict::Ok,
        Outcome::Stuck(stuck) => {
            Verdict::Illegal(Counterexample { about, evidence: evidence(stuck, &all) })
        }
        Outcome::GaveUp => {
            Verdict::Unknown { about, why: format!("take more than {max_steps} steps") }
        }
    }
}

/// The contents of all keys.
#[derive(Clone, Default)]
pub(crate) struct Database {
    keys: OrdMap<Bytes, Sequence>,
    hash: u64,
}

impl Database {
    fn at(&self, key: &Bytes) -> Sequence {
        self.keys.get(key).cloned().unwrap_or_default()
    }

    fn put(&mut self, key: &Bytes, held: Sequence) {
        self.hash ^= hash_of(key, &held);
        if let Some(before) = self.keys.insert(key.clone(), held) {
            self.hash ^= hash_of(key, &before);
        }
    }
}

fn hash_of(key: &Bytes, held: &Sequence) -> u64 {
    let mut hasher = DefaultHasher::new();
    (key, held).hash(&mut hasher);
    hasher.finish()
}

impl Model for Transactions {
    type Input = Input;
    type Output = Output;
    type State = Database;
    type Key = ();

    fn key(&self, _: &Input) {}

    fn initial(&self) -> Database {
        Database::default()
    }

    fn step(&self, state: &Database, input: &Input, output: Option<&Output>) -> Option<Database> {
        let mut after = state.clone();
        let mut found = output.map(|output| output.0.iter());
        for step in &input.0 {
            match step {
                Step::Append { key, value } => {
                    let mut held = after.at(key);
                    held.push(value.clone());
                    after.put(key, held);
                }
                Step::Write { key, value } => {
                    let mut held = Sequence::default();
                    held.push(value.clone());
                    after.put(key, held);
                }
                Step::Read { key } => {
                    if let Some(found) = &mut found
                        && !after.at(key).iter().eq(found.next()?)
                    {
                        return None;
                    }
                }
            }
        }
        Some(after)
    }

    fn changes(&self, input: &Input, _: Option<&Output>) -> bool {
        input.0.iter().any(|step| !matches!(step, Step::Read { .. }))
    }

    fn shows(&self, input: &Input, asked: &Input, answer: &Output) -> bool {
        self.may_be_due_to(asked, Some(answer), input)
    }

    fn leaves_signs(&self, input: &Input) -> bool {
        self.changes(input, None)
    }

    fn may_be_due_to(&self, asked: &Input, answer: Option<&Output>, write: &Input) -> bool {
        let found = answer.into_iter().flat_map(|answer| asked.reads().zip(&answer.0));
        let written: Vec<_> = write.writes().collect();
        found.into_iter().any(|(read, found)| {
            written.iter().any(|(key, value)| *key == read && found.contains(value))
        })
    }
}

impl Input {
    /// The keys read, in step order.
    fn reads(&self) -> impl Iterator<Item = &Bytes> {
        self.0.iter().filter_map(|step| match step {
            Step::Read { key } => Some(key),
            Step::Append { .. } | Step::Write { .. } => None,
        })
    }

    /// The keys and values written or appended, in step order.
    fn writes(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.0.iter().filter_map(|step| match step {
            Step::Append { key, value } | Step::Write { key, value } => Some((key, value)),
            Step::Read { .. } => None,
        })
    }
}

impl PartialEq for Database {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash && (self.keys.ptr_eq(&other.keys) || self.keys == other.keys)
    }
}

impl Hash for Database {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.hash.hash(hasher);
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys", self.keys.len())
    }
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, step) in self.0.iter().enumerate() {
            let comma = if index > 0 { ", " } else { "" };
            match step {
                Step::Append { key, value } => {
                    write!(f, "{comma}append {} {}", Quoted(key), Quoted(value))?;
                }
                Step::Write { key, value } => {
                    write!(f, "{comma}write {} {}", Quoted(key), Quoted(value))?;
                }
                Step::Read { key } => write!(f, "{comma}read {}", Quoted(key))?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, found) in self.0.iter().enumerate() {
            write!(f, "{}{}", if index > 0 { ", " } else { "" }, Listed(found))?;
        }
        if self.0.is_empty() { write!(f, "done") } else { Ok(()) }
    }
}
