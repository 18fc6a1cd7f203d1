//! Detects the model of a Jepsen history and converts its calls to that model's operations.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::calls::Call;
use super::transactions;
use crate::file::ReadError;
use crate::form::Form;
use crate::recorded::{History, Kind};
use crate::recording::{Content, Place};
use crate::source::Source;
use crate::{Operation, lists, queues, registers};

type Read = Result<(Content, Vec<Place>), ReadError>;

/// Operation names of each model.
const REGISTERS: &[&str] = &["read", "get", "write", "put", "cas", "append", "delete"];
const QUEUES: &[&str] = &["enqueue", "dequeue", "drain"];
const MUTEXES: &[&str] = &["acquire", "release", "lock", "unlock"];
const SETS: &[&str] = &["add", "read"];

/// Detects the model from the operation names and converts the calls. The model must match `kind`.
pub(super) fn history(source: &Source, calls: &[Call<'_>], kind: Option<Kind>) -> Read {
    let function = |call: &Call<'_>, family: &[&str]| family.contains(&&call.function[..]);
    let has_adds = calls.iter().any(|call| call.function == "add");
    let families = if has_adds { [SETS, QUEUES, MUTEXES] } else { [REGISTERS, QUEUES, MUTEXES] };
    let family = families.into_iter().find(|family| function(&calls[0], family));
    let family = family.unwrap_or_default();
    if let Some(odd) = calls.iter().find(|call| !function(call, family)) {
        let why = format!(
            ":{} is not a supported operation{}; there are registers ({}), queues ({}), mutexes \
             ({}), sets ({}) and transactions (txn)",
            odd.function,
            if family.is_empty() { "" } else { " together with those before it" },
            REGISTERS.join(", "),
            QUEUES.join(", "),
            MUTEXES.join(", "),
            SETS.join(", "),
        );
        return Err(ReadError::at(source.line(odd.places.0), why));
    }
    let has_lists = calls.iter().any(|call| matches!(call.found, Some(Form::List(_))))
        && calls.iter().any(|call| call.function == "append");
    if family == SETS {
        return match kind {
            None => transactions::sets(source, calls),
            Some(kind) => Err(calls[0]
                .refuse(source, format!("this is a set, not a history of the model {kind}"))),
        };
    }
    let (found, read) = match family {
        family if family == MUTEXES => (Kind::Cas, mutexes as fn(&Source, &[Call<'_>]) -> Read),
        family if family == QUEUES => (Kind::Queue, queues as _),
        _ if has_lists || kind == Some(Kind::Append) => (Kind::Append, lists as _),
        _ => (Kind::Cas, registers as _),
    };
    match kind {
        None if found == Kind::Queue => {
            let why = "a queue that may return its values in any order cannot be checked; if this one is first \
                       in, first out, pass --model queue";
            Err(calls[0].refuse(source, why))
        }
        Some(Kind::Register | Kind::Cas | Kind::Kv) if found == Kind::Cas => read(source, calls),
        Some(kind) if kind != found => {
            let why = format!(":{} is not an operation of the model {kind}", calls[0].function);
            Err(calls[0].refuse(source, why))
        }
        _ => read(source, calls),
    }
}

/// Encodes values as bytes. Strings are quoted only if a non-string value could look the same.
pub(super) struct Spelling {
    is_quoted: bool,
}

impl Spelling {
    pub(super) fn of<'a, 'b: 'a>(values: impl Iterator<Item = &'a Form<'b>>) -> Self {
        let (mut has_text, mut has_others) = (false, false);
        for value in values {
            match value {
                Form::Nil => {}
                Form::Text(_) => has_text = true,
                _ => has_others = true,
            }
        }
        Self { is_quoted: has_text && has_others }
    }

    pub(super) fn bytes(&self, value: &Form<'_>) -> Bytes {
        match value {
            Form::Text(text) if !self.is_quoted => Bytes::copy_from_slice(text.as_bytes()),
            other => other.to_string().into(),
        }
    }

    pub(super) fn keys(calls: &[Call<'_>]) -> impl Fn(&Call<'_>) -> Bytes {
        let spelling = Self::of(calls.iter().filter_map(|call| call.key.as_ref()));
        move |call| match &call.key {
            Some(key) => spelling.bytes(key),
            None => Bytes::from_static(b"register"),
        }
    }
}

pub(super) fn places(calls: &[Call<'_>]) -> Vec<Place> {
    calls.iter().map(|call| Place::at(call.places.0, call.places.1)).collect()
}

/// The value of a register before any write.
struct Initial {
    /// The result of a read of an unwritten key: `nil`, or `""` if the store returns only strings.
    nothing: Form<'static>,
    /// Whether a write or delete also produces this value, which makes it an ordinary value.
    is_written: bool,
}

impl Initial {
    fn of(calls: &[Call<'_>]) -> Self {
        let found = || calls.iter().filter_map(|call| call.found.as_ref().map(|it| (call, it)));
        let is_read = |call: &Call<'_>| matches!(&call.function[..], "read" | "get");
        let written = |nothing: &Form<'_>| {
            calls.iter().any(|call| match (&call.function[..], call.value.pair()) {
                ("write" | "put", _) => call.value == *nothing,
                ("cas", Some((_, value))) => value == nothing,
                (function, _) => function == "delete",
            })
        };
        let empty = Form::Text("".into());
        let mut reads = found().filter(|(call, _)| is_read(call)).peekable();
        let knows_only_text =
            reads.peek().is_some() && reads.all(|(_, found)| matches!(found, Form::Text(_)));
        let has_appends = calls.iter().any(|call| call.function == "append");
        let nothing = if knows_only_text && has_appends { empty } else { Form::Nil };
        Self { is_written: written(&nothing), nothing }
    }

    /// Encodes a read or expected value. Returns `None` if it means that the key is absent.
    fn found(&self, spelling: &Spelling, value: &Form<'_>) -> Option<Bytes> {
        let exists = self.is_written || *value != self.nothing;
        exists.then(|| spelling.bytes(value))
    }
}

fn registers(source: &Source, calls: &[Call<'_>]) -> Read {
    use registers::{Input, Output};
    let initial = Initial::of(calls);
    let all = calls.iter().flat_map(|call| match (&call.function[..], call.value.pair()) {
        ("cas", Some((expect, value))) => vec![expect, value],
        ("read" | "get", _) => call.found.iter().collect(),
        _ => vec![&call.value],
    });
    let mut spelling = Spelling::of(all);
    spelling.is_quoted |= initial.is_written && initial.nothing == Form::Nil;
    let key = Spelling::keys(calls);
    let mut history = Vec::new();
    if initial.is_written {
        let keys: BTreeSet<_> = calls.iter().map(&key).collect();
        for key in keys {
            let input = Input::Put { key, value: spelling.bytes(&initial.nothing) };
            let written = Output::Written { revision: None };
            history.push(Operation::returned(u64::MAX, 0..=0, input, written));
        }
    }
    let before = vec![Place::BEFORE; history.len()];
    for call in calls {
        let key = key(call);
        let refuse = |why: &str| {
            Err(call.refuse(source, format!(":{} {}: {why}", call.function, call.value)))
        };
        let input = match (&call.function[..], &call.value) {
            ("read" | "get", _) => Input::Get { key },
            ("delete", _) => Input::Put { key, value: spelling.bytes(&initial.nothing) },
            ("append", Form::Text(_)) if !spelling.is_quoted => {
                Input::Append { key, value: spelling.bytes(&call.value) }
            }
            ("append", _) => {
                return refuse(
                    "text is appended to text where nothing is deleted, or values to lists that reads find \
                     whole",
                );
            }
            ("cas", value) => match value.pair() {
                Some((expect, value)) if initial.found(&spelling, value).is_some() => {
                    let expect = initial.found(&spelling, expect);
                    Input::Cas { key, expect, value: spelling.bytes(value) }
                }
                _ => return refuse("a compare-and-swap has two values, [expected new]"),
            },
            (_, value) => Input::Put { key, value: spelling.bytes(value) },
        };
        let output = call.found.as_ref().map(|found| match input {
            Input::Get { .. } => {
                Output::Value { value: initial.found(&spelling, found), revision: None }
            }
            _ => Output::Written { revision: None },
        });
        history.push(call.operation(input, output));
    }
    Ok((Content::History(History::Registers(history)), [before, places(calls)].concat()))
}

/// Models an acquire as a compare-and-swap on an absent key, and a release as a delete.
fn mutexes(_: &Source, calls: &[Call<'_>]) -> Read {
    use registers::{Input, Output};
    let key = Spelling::keys(calls);
    let operation = |call: &Call<'_>| {
        let key = key(call);
        let input = match &call.function[..] {
            "acquire" | "lock" => Input::Cas { key, expect: None, value: "held".into() },
            _ => Input::Delete { key },
        };
        call.operation(input, call.found.as_ref().map(|_| Output::Written { revision: None }))
    };
    let history = History::Registers(calls.iter().map(operation).collect());
    Ok((Content::History(history), places(calls)))
}

fn lists(source: &Source, calls: &[Call<'_>]) -> Read {
    use lists::{Input, Output};
    let all = calls.iter().flat_map(|call| match &call.found {
        Some(Form::List(list)) => &list[..],
        _ => std::slice::from_ref(&call.value),
    });
    let (spelling, key) = (Spelling::of(all), Spelling::keys(calls));
    let mut history = Vec::new();
    for call in calls {
        let key = key(call);
        let (input, output) = match (&call.function[..], &call.found) {
            ("append", found) => {
                let input = Input::Append { key, element: spelling.bytes(&call.value) };
                (input, found.as_ref().map(|_| Output::Appended))
            }
            ("read" | "get", None) => (Input::Read { key }, None),
            ("read" | "get", Some(Form::Nil)) => {
                (Input::Read { key }, Some(Output::List(Vec::new())))
            }
            ("read" | "get", Some(Form::List(list))) => {
                let list = list.iter().map(|element| spelling.bytes(element)).collect();
                (Input::Read { key }, Some(Output::List(list)))
            }
            (function, _) => {
                let why =
                    format!(":{function} is not supported for lists, which have :append and :read");
                return Err(call.refuse(source, why));
            }
        };
        history.push(call.operation(input, output));
    }
    Ok((Content::History(History::Lists(history)), places(calls)))
}

fn queues(source: &Source, calls: &[Call<'_>]) -> Read {
    use queues::{Input, Output};
    let all = calls.iter().flat_map(|call| match &call.found {
        Some(Form::List(drained)) if call.function == "drain" => drained.iter().collect(),
        found => found.iter().chain([&call.value]).collect::<Vec<_>>(),
    });
    let (spelling, key) = (Spelling::of(all), Spelling::keys(calls));
    let mut history = Vec::new();
    let mut places = Vec::new();
    for call in calls {
        let key = key(call);
        let taken = |value: &Form<'_>| match value {
            Form::Nil => Output::Empty,
            value => Output::Dequeued(spelling.bytes(value)),
        };
        let before = history.len();
        match (&call.function[..], &call.found) {
            ("enqueue", found) => {
                let input = Input::Enqueue { key, value: spelling.bytes(&call.value) };
                history.push(call.operation(input, found.as_ref().map(|_| Output::Enqueued)));
            }
            ("dequeue", found) => {
                history.push(call.operation(Input::Dequeue { key }, found.as_ref().map(taken)));
            }
            // A drain is one dequeue per value.
            (_, Some(Form::List(drained))) => {
                let one = |it| call.operation(Input::Dequeue { key: key.clone() }, Some(taken(it)));
                history.extend(drained.iter().map(one));
            }
            (_, Some(Form::Nil)) => {}
            _ => {
                let why = "a :drain without a response has removed an unknown number of values";
                return Err(call.refuse(source, why));
            }
        }
        let place = Place::at(call.places.0, call.places.1);
        places.extend(std::iter::repeat_n(place, history.len() - before));
    }
    Ok((Content::History(History::Queues(history)), places))
}
