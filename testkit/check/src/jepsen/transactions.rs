//! Reads transactions in Elle's format, and sets, which are modeled as transactions.
//!
//! ```text
//! {:process 0, :type :ok, :f :txn, :value [[:append :x 1] [:r :y [1 2]]]}
//! {:process 1, :type :ok, :f :txn, :value [[:w :x 1] [:r :y nil]]}
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;

use super::calls::Call;
use super::models::{Spelling, places};
use crate::file::ReadError;
use crate::form::Form;
use crate::recording::{Content, Place};
use crate::source::Source;
use crate::transactions::{Input, Output, Step};

/// Limit on reads times members of a set history, because each read checks each member.
const MAX_STEPS: usize = 20_000_000;

/// Splits a step such as `[:append :x 1]`. A read may omit its value.
fn parts<'a, 'b>(step: &'a Form<'b>) -> Option<(&'a str, &'a Form<'b>, &'a Form<'b>)> {
    match step {
        Form::List(parts) => match &parts[..] {
            [function, key, value] => Some((function.word()?, key, value)),
            [function, key] if matches!(function.word(), Some("r" | "read")) => {
                Some((function.word()?, key, &Form::Nil))
            }
            _ => None,
        },
        _ => None,
    }
}

fn steps<'a, 'b>(value: &'a Form<'b>) -> &'a [Form<'b>] {
    match value {
        Form::List(steps) => steps,
        _ => &[],
    }
}

/// Returns the result of a read as a slice of zero or more values.
fn found<'a, 'b>(value: &'a Form<'b>) -> &'a [Form<'b>] {
    match value {
        Form::Nil => &[],
        Form::List(list) => list,
        one => std::slice::from_ref(one),
    }
}

pub(super) fn transactions(
    source: &Source,
    calls: &[Call<'_>],
) -> Result<(Content, Vec<Place>), ReadError> {
    let all = || calls.iter().flat_map(|call| [Some(&call.value), call.found.as_ref()]).flatten();
    let all = || all().flat_map(steps).filter_map(parts);
    let keys = Spelling::of(all().map(|(_, key, _)| key));
    let values = Spelling::of(all().flat_map(|(_, _, value)| found(value)));
    let mut history = Vec::new();
    for call in calls {
        let mut input = Vec::new();
        for step in steps(&call.value) {
            let Some((function, key, value)) = parts(step) else {
                let why = format!("{step} is not a transaction step such as [:append :x 1]");
                return Err(call.refuse(source, why));
            };
            let (key, value) = (keys.bytes(key), values.bytes(value));
            input.push(match function {
                "append" => Step::Append { key, value },
                "w" | "write" => Step::Write { key, value },
                "r" | "read" => Step::Read { key },
                other => {
                    let why =
                        format!("{other} is not a transaction step; the steps are append, w and r");
                    return Err(call.refuse(source, why));
                }
            });
        }
        let output = match &call.found {
            None => None,
            Some(response) => {
                let response = steps(response);
                if response.len() != input.len() {
                    let why = "the response and the request have different numbers of steps";
                    return Err(call.refuse(source, why));
                }
                let response = response.iter().filter_map(parts);
                let reads = response.filter(|(function, ..)| matches!(*function, "r" | "read"));
                let list = |value| found(value).iter().map(|it| values.bytes(it)).collect();
                Some(Output(reads.map(|(_, _, value)| list(value)).collect()))
            }
        };
        history.push(call.operation(Input(input), output));
    }
    Ok((Content::Transactions(history), places(calls)))
}

/// Returns the member that a call added, or the members that it read.
fn members<'a, 'b>(call: &'a Call<'b>) -> &'a [Form<'b>] {
    match &call.found {
        _ if call.function == "add" => std::slice::from_ref(&call.value),
        Some(Form::List(found) | Form::Set(found)) => found,
        _ => &[],
    }
}

/// Models a set as one list per member, each with at most one element. An add appends to one list.
/// A read reads all lists atomically.
pub(super) fn sets(
    source: &Source,
    calls: &[Call<'_>],
) -> Result<(Content, Vec<Place>), ReadError> {
    let is_add = |call: &&Call<'_>| call.function == "add";
    let all: Vec<_> = calls.iter().flat_map(members).collect();
    let (values, keys) = (Spelling::of(all.iter().copied()), Spelling::keys(calls));
    // For each set, maps each member to the key of its list.
    let mut sets = BTreeMap::<Bytes, BTreeMap<Bytes, Bytes>>::new();
    for call in calls {
        let set = keys(call);
        for member in members(call) {
            let value = values.bytes(member);
            let name = [&set[..], b" ", &value].concat().into();
            sets.entry(set.clone()).or_default().insert(value, name);
        }
    }
    let reads = calls.iter().filter(|call| call.function == "read").count();
    if reads.saturating_mul(all.len()) > MAX_STEPS {
        let why = format!(
            "{reads} reads of a set this large cannot be checked; record fewer, or several sets"
        );
        return Err(calls[0].refuse(source, why));
    }
    let mut history = Vec::new();
    for call in calls {
        let set = sets.get(&keys(call)).into_iter().flatten();
        if is_add(&call) {
            let value = values.bytes(&call.value);
            let steps = set.filter(|(member, _)| **member == value);
            let steps =
                steps.map(|(_, key)| Step::Append { key: key.clone(), value: value.clone() });
            let output = call.found.as_ref().map(|_| Output(Vec::new()));
            history.push(call.operation(Input(steps.collect()), output));
            continue;
        }
        if let Some(other) = &call.found
            && !matches!(other, Form::Nil | Form::List(_) | Form::Set(_))
        {
            let why = format!(
                "a read of a set returns its members, but {other} is not a collection; counters cannot be checked"
            );
            return Err(call.refuse(source, why));
        }
        let found: Vec<_> = members(call).iter().map(|member| values.bytes(member)).collect();
        let (steps, lists) = set
            .map(|(member, key)| {
                let times = found.iter().filter(|it| *it == member).count();
                (Step::Read { key: key.clone() }, vec![member.clone(); times])
            })
            .unzip();
        history.push(call.operation(Input(steps), call.found.as_ref().map(|_| Output(lists))));
    }
    Ok((Content::Transactions(history), places(calls)))
}
