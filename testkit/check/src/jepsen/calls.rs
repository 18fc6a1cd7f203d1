//! Pairs invocations with their completions and extracts their keys.

use std::collections::HashMap;

use super::events::{Event, Kind};
use crate::file::ReadError;
use crate::form::Form;
use crate::source::Source;
use crate::{Operation, Return};

/// An invocation with its result, if known. Failed operations had no effect and are dropped.
#[derive(Debug)]
pub(super) struct Call<'a> {
    pub(super) client: u64,
    pub(super) function: String,
    pub(super) key: Option<Form<'a>>,
    pub(super) value: Form<'a>,
    pub(super) found: Option<Form<'a>>,
    /// Logical start time, counted in events.
    begin: u64,
    end: u64,
    /// Byte offsets of the invocation and the completion.
    pub(super) places: (usize, Option<usize>),
}

impl<'a> Call<'a> {
    /// Pairs the events into calls, in invocation order.
    pub(super) fn all(source: &Source, events: Vec<Event<'a>>) -> Result<Vec<Self>, ReadError> {
        let mut open = HashMap::<u64, usize>::new();
        let mut calls = Vec::<Option<Self>>::new();
        // Time 0 is reserved for the initial writes.
        for (now, event) in (1..).zip(events) {
            let refuse = |why| Err(ReadError::at(source.line(event.place), why));
            if event.kind == Kind::Invoke {
                if let Some(other) = open.insert(event.client, calls.len()) {
                    let asked = calls[other].as_ref().map_or(0, |call| call.places.0);
                    let why = format!(
                        "this process still waits for its answer to line {}; let each ask one thing at a \
                         time, or write :info where no answer came",
                        source.line(asked)
                    );
                    return refuse(why);
                }
                calls.push(Some(Self {
                    client: event.client,
                    function: event.function,
                    key: event.key,
                    value: event.value,
                    found: None,
                    begin: now,
                    end: now,
                    places: (event.place, None),
                }));
                continue;
            }
            let Some(number) = open.remove(&event.client) else {
                // An `:info` event without an invocation reports no operation.
                if event.kind == Kind::Info {
                    continue;
                }
                return refuse(
                    "a response without a request of this process; is the invocation missing?"
                        .into(),
                );
            };
            let Some(call) = &mut calls[number] else { continue };
            if call.function != event.function {
                let why = format!(
                    "the answer is to :{}, and :{} was asked",
                    event.function, call.function
                );
                return refuse(why);
            }
            call.places.1 = Some(event.place);
            match event.kind {
                Kind::Ok => (call.found, call.end) = (Some(event.value), now),
                Kind::Fail => calls[number] = None,
                Kind::Info | Kind::Invoke => {}
            }
        }
        Ok(calls.into_iter().flatten().collect())
    }

    /// Converts the call to an operation of a model.
    pub(super) fn operation<I, O>(&self, input: I, output: Option<O>) -> Operation<I, O> {
        let returned = output.map(|output| Return { at: self.end, output });
        Operation { client: self.client, invoked: self.begin, input, returned }
    }

    pub(super) fn refuse(&self, source: &Source, why: impl std::fmt::Display) -> ReadError {
        ReadError::at(source.line(self.places.1.unwrap_or(self.places.0)), why)
    }
}

/// Splits values of the form `[key value]`, or `[key nil]` for a read, into key and value.
/// `jepsen.independent` uses this form to put many registers into one history.
pub(super) fn divide(source: &Source, calls: &mut [Call<'_>]) -> Result<(), ReadError> {
    if let Some(other) = calls.iter().find(|call| call.key.is_some())
        && let Some(call) = calls.iter().find(|call| call.key.is_none())
    {
        let why = format!(
            "an operation without :key, where others have one (line {})",
            source.line(other.places.0)
        );
        return Err(ReadError::at(source.line(call.places.0), why));
    }
    if calls.iter().any(|call| call.key.is_some()) {
        return Ok(());
    }
    let is_read = |call: &Call<'_>| matches!(&call.function[..], "read" | "get" | "dequeue");
    let has_key = |call: &Call<'_>| match call.value.pair() {
        Some((_, value)) if call.function == "cas" => value.pair().is_some(),
        pair => pair.is_some(),
    };
    // A read carries only a key, so reads distinguish keyed histories from pair values.
    let mut reads = calls.iter().filter(|call| is_read(call)).peekable();
    let is_divided = match reads.peek() {
        Some(read) => has_key(read),
        None => !calls.is_empty() && calls.iter().all(has_key),
    };
    let odd = reads.find(|read| match read.value.pair() {
        Some((_, value)) => !is_divided || *value != Form::Nil,
        None => is_divided,
    });
    if let Some(odd) = odd {
        return Err(ReadError::at(source.line(odd.places.0), UNEQUAL));
    }
    if !is_divided {
        return Ok(());
    }
    for call in calls {
        let place = call.places.0;
        let unequal = || ReadError::at(source.line(place), UNEQUAL);
        let (key, value) = call.value.pair().ok_or_else(unequal)?;
        let found = match &call.found {
            Some(found) if !matches!(found, Form::Nil) => match found.pair() {
                Some((found, value)) if found == key => Some(value.clone()),
                _ => {
                    let why = format!(
                        "{found} was found, which is not a pair of the key {key} and a value"
                    );
                    return Err(call.refuse(source, why));
                }
            },
            nothing => nothing.clone(),
        };
        (call.key, call.value, call.found) = (Some(key.clone()), value.clone(), found);
    }
    Ok(())
}

const UNEQUAL: &str = "some values are pairs of a key and a value, and others are not; write all as \
                       [key value], reads as [key nil], or give each operation a :key";
