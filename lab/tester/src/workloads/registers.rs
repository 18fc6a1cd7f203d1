//! The workloads `lin-kv` and `retry-kv`, whose histories must be linearizable.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use synod_check::recorded::{Consistency, History};
use synod_check::registers::{Input, Output};
use synod_check::{DEFAULT_MAX_STEPS, Verdict};
use synod_engine::Random;

use super::keys::Keys;
use super::{Ending, Probe, Workload, expect, undecided};
use crate::history::{KEY_DOES_NOT_EXIST, Operation, PRECONDITION_FAILED};
use crate::message::kind;
use crate::options::{Options, WorkloadName};
use crate::problem::Problem;

/// The final reads cover this many of the newest keys.
const FINAL_KEYS: usize = 16;

pub(super) struct Registers {
    keys: Keys,
    /// Whether this is `retry-kv`, which appends text.
    appends: bool,
    /// The number of requests of each client.
    sequences: BTreeMap<usize, u64>,
}

impl Registers {
    pub(super) fn new(options: &Options) -> Self {
        let appends = options.workload != WorkloadName::LinKv;
        Self { keys: Keys::new(options), appends, sequences: BTreeMap::new() }
    }

    fn write(&self, key: u64, value: u64) -> Value {
        if self.appends {
            json!({"type": "append", "key": key, "value": format!("[{value}]")})
        } else {
            json!({"type": "write", "key": key, "value": value})
        }
    }

    fn read(&self, key: u64) -> Value {
        json!({"type": if self.appends { "get" } else { "read" }, "key": key})
    }
}

impl Workload for Registers {
    fn has_leader(&self) -> bool {
        true
    }

    fn retries(&self) -> bool {
        self.appends
    }

    /// `retry-kv` has a short timeout, so that retries overtake their originals.
    fn timeout_ms(&self) -> u64 {
        if self.appends { 200 } else { 1_000 }
    }

    fn probe(&self, key: u64, value: u64) -> Option<Probe> {
        Some(Probe { write: self.write(key, value), read: self.read(key) })
    }

    fn generate(&mut self, rng: &mut Random) -> Value {
        if rng.below(5) < 2 {
            return self.read(self.keys.for_read(rng).name);
        }
        let key = self.keys.for_write(rng);
        if self.appends || key.writes == 1 || rng.below(3) > 0 {
            return self.write(key.name, key.writes);
        }
        // The previous value is the most likely one to be there.
        json!({"type": "cas", "key": key.name, "from": key.writes - 1, "to": key.writes})
    }

    fn prepare(&mut self, client: usize, mut request: Value) -> Value {
        if self.appends {
            let sequence = self.sequences.entry(client).or_default();
            *sequence += 1;
            request["client"] = format!("c{}", client + 1).into();
            request["seq"] = (*sequence).into();
        }
        request
    }

    fn validate(&self, request: &Value, reply: &Value) -> Result<(), &'static str> {
        match kind(request) {
            "read" => expect(reply.get("value").is_some(), "the field `value`"),
            "get" => expect(reply["value"].is_string(), "a string in `value`"),
            _ => Ok(()),
        }
    }

    fn ending(&self, history: &[Operation]) -> Ending {
        // Key 0 is always read, so that even a run without requests must make progress.
        let used = history.iter().filter_map(|operation| operation.request["key"].as_u64());
        let keys: BTreeSet<_> = used.chain([0]).collect();
        Ending::AnyNode(keys.into_iter().rev().take(FINAL_KEYS).map(|key| self.read(key)).collect())
    }

    fn check(&self, history: &[Operation]) -> Result<(), Box<Problem>> {
        let converted = history.iter().enumerate();
        let (indexes, operations): (Vec<_>, Vec<_>) =
            converted.filter_map(|(index, operation)| Some((index, convert(operation)?))).unzip();
        match History::Registers(operations).prove(Consistency::Linearizable, DEFAULT_MAX_STEPS) {
            (Verdict::Ok, _) => Ok(()),
            (Verdict::Unknown { .. }, _) => Err(undecided()),
            (Verdict::Illegal(_), involved) => {
                let text =
                    "No order of these operations agrees with both their times and their answers.";
                let proof = involved.into_iter().map(|index| indexes[index]);
                let mut problem = Problem::violation("not linearizable", text, proof);
                add_refused_writes(&mut problem.operations, history);
                Err(problem)
            }
        }
    }

    fn promise(&self) -> String {
        let once = if self.appends { ", and no retry took effect twice" } else { "" };
        format!("the history is linearizable{once}")
    }
}

/// Adds to a proof each refused request whose value the proof shows. The checker leaves such a
/// request out, because it takes the refusal at its word.
fn add_refused_writes(proof: &mut Vec<(usize, String)>, history: &[Operation]) {
    let shows = |witness: &Operation, refused: &Operation| {
        let written = &refused.request[if refused.kind() == "cas" { "to" } else { "value" }];
        let Some(reply) = witness.success().filter(|_| !written.is_null()) else { return false };
        let seen = if witness.kind() == "cas" { &witness.request["from"] } else { &reply["value"] };
        let is_part =
            seen.as_str().zip(written.as_str()).is_some_and(|(all, part)| all.contains(part));
        witness.request["key"] == refused.request["key"] && (seen == written || is_part)
    };
    for (index, refused) in history.iter().enumerate().filter(|(_, each)| each.is_refused()) {
        if proof.iter().any(|(witness, _)| shows(&history[*witness], refused)) {
            proof.retain(|(listed, _)| *listed != index);
            proof.push((index, "refused, but its value was seen".into()));
        }
    }
    proof.sort();
}

/// Returns `None` for an operation that had no effect and shows nothing.
fn convert(operation: &Operation) -> Option<synod_check::Operation<Input, Output>> {
    let request = &operation.request;
    let key = request["key"].to_string().into();
    let json = |value: &Value| value.to_string().into();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned().into();
    let is_missing = operation.error_code() == Some(KEY_DOES_NOT_EXIST);
    let input = match operation.kind() {
        // This refusal says as much as a read that finds no key.
        "cas" if is_missing => Input::Get { key },
        "write" => Input::Put { key, value: json(&request["value"]) },
        "append" => Input::Append { key, value: text(&request["value"]) },
        "cas" => {
            Input::Cas { key, expect: Some(json(&request["from"])), value: json(&request["to"]) }
        }
        _ => Input::Get { key },
    };

    let client = operation.client as u64;
    let invoked = operation.invoked.step as u64;
    let found = |value| Output::Value { value, revision: None };
    let output = match (operation.kind(), operation.success()) {
        ("read", Some(reply)) => {
            found(Some(&reply["value"]).filter(|value| !value.is_null()).map(json))
        }
        ("get", Some(reply)) => found(Some(&reply["value"]).filter(|value| *value != "").map(text)),
        ("read" | "get" | "cas", None) if is_missing => found(None),
        ("cas", None) if operation.error_code() == Some(PRECONDITION_FAILED) => Output::Differs,
        (_, Some(_)) => Output::Written { revision: None },
        // Another attempt of a refused `append` may have taken effect.
        (kind, None) if kind != "append" && operation.is_refused() => return None,
        (_, None) => return Some(synod_check::Operation::unknown(client, invoked, input)),
    };
    let time = invoked..=operation.end_step() as u64;
    Some(synod_check::Operation::returned(client, time, input, output))
}
