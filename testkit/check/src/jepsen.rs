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

use std::io::Read;

use crate::Operation;
use crate::file::ReadError;
use crate::form::Notation;
use crate::recorded::{History, Kind};
use crate::recording::{Content, Place};
use crate::registers::{Input, Output};
use crate::source::Source;
use calls::Call;

pub(crate) use written::{key, written};

/// Reads a whole history of registers.
///
/// # Errors
/// [`ReadError`], with the number of the line.
pub fn read(from: impl Read) -> Result<Vec<Operation<Input, Output>>, ReadError> {
    let source = Source::read(from)?;
    let notation = Notation::of(source.text()).ok_or_else(ReadError::empty)?;
    match history(&source, notation, None)?.0 {
        Content::History(History::Registers(history)) => Ok(history),
        _ => Err(ReadError::at(1, "this is a history, but not one of registers")),
    }
}

/// Reads a history of any model. Also returns the operations' positions and whether they name keys.
pub(crate) fn history(
    source: &Source,
    notation: Notation,
    kind: Option<Kind>,
) -> Result<(Content, Vec<Place>, bool), ReadError> {
    let events = events::read(source, notation)?;
    let mut calls = Call::all(source, events)?;
    if calls.is_empty() {
        return Err(ReadError::empty());
    }
    if calls.iter().all(|call| call.function == "txn" || events::is_transaction(&call.value)) {
        return match kind {
            None => {
                let (content, places) = transactions::transactions(source, &calls)?;
                Ok((content, places, false))
            }
            Some(kind) => {
                let why = format!("these are transactions, not a history of the model {kind}");
                Err(calls[0].refuse(source, why))
            }
        };
    }
    calls::divide(source, &mut calls)?;
    let (content, places) = models::history(source, &calls, kind)?;
    Ok((content, places, calls[0].key.is_some()))
}
