//! Reads histories in the formats of Jepsen, Knossos, Porcupine, elle-cli and compatible tools.
//!
//! Each operation is two events, an invocation and a completion, in one of several notations
//! (`events`). The order of the events serves as time, or their `:index` if all have one. After
//! `:info` or a missing completion, the outcome is unknown. Failed operations had no effect and are
//! dropped. The operation names select the model:
//!
//! | operations | model |
//! |---|---|
//! | `:read`, `:write`, `:cas`; also `:get`, `:put`, `:delete`, and `:append` of text | registers |
//! | `:append`, `:read` of lists | lists |
//! | `:acquire`, `:release` | a mutex: a register that is either set or empty |
//! | `:enqueue`, `:dequeue`, `:drain` | queues, if the caller declares them first in, first out |
//! | `:txn` with `[:append :x 1]`, `[:w :x 1]`, `[:r :x nil]` | transactions |
//! | `:add`, `:read` | sets |
//!
//! The key is the field `:key`, or the first element of a pair value (`jepsen.independent`).
//! Otherwise the history has a single key.

mod calls;
mod events;
mod models;
mod transactions;
mod written;

use std::collections::BTreeMap;
use std::io::Read;

use crate::Operation;
use crate::file::ReadError;
use crate::form::Notation;
use crate::recorded::{History, Kind};
use crate::recording::{Content, Place};
use crate::registers::{Input, Output};
use crate::source::Source;
use calls::Call;
use events::Event;

pub(crate) use written::{key, written};

/// A kind of operation that is tried this often must succeed once. A short history may well have
/// only compare-and-set operations that fail.
const MIN_ATTEMPTS: usize = 50;

pub(crate) struct Parsed {
    pub(crate) content: Content,
    /// The position of each operation in the text.
    pub(crate) places: Vec<Place>,
    /// Whether the operations name keys.
    pub(crate) has_keys: bool,
    /// Describes a kind of operation that never succeeded. `content` lacks failed operations.
    pub(crate) never_served: Option<String>,
}

/// Reads a whole history of registers.
pub fn read(from: impl Read) -> Result<Vec<Operation<Input, Output>>, ReadError> {
    let source = Source::read(from)?;
    let notation = Notation::of(source.text()).ok_or_else(ReadError::empty)?;
    match history(&source, notation, None)?.content {
        Content::History(History::Registers(history)) => Ok(history),
        _ => Err(ReadError::at(1, "this is a history, but not one of registers")),
    }
}

/// Reads a history of any model.
pub(crate) fn history(
    source: &Source,
    notation: Notation,
    kind: Option<Kind>,
) -> Result<Parsed, ReadError> {
    let events = events::read(source, notation)?;
    let never_served = never_served(&events);
    let mut calls = Call::all(source, events)?;
    if calls.is_empty() {
        return Err(ReadError::empty());
    }
    if calls.iter().all(|call| call.function == "txn" || events::is_transaction(&call.value)) {
        return match kind {
            None => {
                let (content, places) = transactions::transactions(source, &calls)?;
                Ok(Parsed { content, places, has_keys: false, never_served })
            }
            Some(kind) => {
                let why = format!("these are transactions, not a history of the model {kind}");
                Err(calls[0].refuse(source, why))
            }
        };
    }
    calls::divide(source, &mut calls)?;
    let (content, places) = models::history(source, &calls, kind)?;
    Ok(Parsed { content, places, has_keys: calls[0].key.is_some(), never_served })
}

fn never_served(events: &[Event<'_>]) -> Option<String> {
    let mut attempts = BTreeMap::<&str, usize>::new();
    for event in events.iter().filter(|event| event.kind == events::Kind::Invoke) {
        *attempts.entry(&event.function).or_default() += 1;
    }
    for event in events.iter().filter(|event| event.kind == events::Kind::Ok) {
        attempts.remove(event.function.as_str());
    }
    let (function, count) = attempts.into_iter().find(|(_, count)| *count >= MIN_ATTEMPTS)?;
    Some(format!("proves too little: none of its {count} :{function} operations succeeded"))
}
