//! The workloads `txn-list-append` and `txn-rw-register`, checked for an isolation level.

use serde_json::{Value, json};
use synod_check::DEFAULT_MAX_STEPS;
use synod_check::isolation::{self, End, Finding, Level, Step, Transaction};
use synod_engine::Random;

use super::keys::Keys;
use super::{Workload, elements, expect, undecided};
use crate::history::{Operation, successes};
use crate::options::{Isolation, Options, WorkloadName, name_of};
use crate::problem::Problem;

pub(super) struct Transactions {
    keys: Keys,
    has_lists: bool,
    max_length: u64,
    isolation: Isolation,
}

impl Transactions {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            keys: Keys::new(options),
            has_lists: options.workload == WorkloadName::TxnListAppend,
            max_length: options.max_txn_length,
            isolation: options.isolation,
        }
    }

    /// The values that a read returned, or `None` if its result has the wrong type.
    fn values(&self, result: &Value) -> Option<Vec<i64>> {
        match result {
            Value::Null => Some(Vec::new()),
            Value::Array(list) if self.has_lists => list.iter().map(Value::as_i64).collect(),
            // Many programs in Go answer 0 for a missing key, and Maelstrom accepts that. No
            // transaction writes 0.
            Value::Number(number) if !self.has_lists => {
                number.as_i64().map(|value| if value == 0 { vec![] } else { vec![value] })
            }
            _ => None,
        }
    }

    fn convert(&self, operation: &Operation) -> Transaction {
        let body = operation.success().unwrap_or(&operation.request);
        let steps = elements(&body["txn"]).iter().map(|step| {
            let key = step[1].as_i64().unwrap_or_default();
            let value = step[2].as_i64().unwrap_or_default();
            match step[0].as_str() {
                Some("append") => Step::Append(key, value),
                Some("w") => Step::Write(key, value),
                _ => Step::Read(key, self.values(&step[2]).unwrap_or_default()),
            }
        });
        let client = operation.client as u64;
        let invoked = operation.invoked.step as u64;
        let end = match operation.success() {
            Some(_) => End::Committed,
            None if operation.is_refused() => End::Aborted,
            None => return Transaction::unknown(client, invoked, steps.collect()),
        };
        Transaction::returned(client, invoked..=operation.end_step() as u64, steps.collect(), end)
    }
}

impl Workload for Transactions {
    fn generate(&mut self, rng: &mut Random) -> Value {
        let steps = (0..rng.between(1, self.max_length)).map(|_| {
            if rng.below(2) == 0 {
                return json!(["r", self.keys.for_read(rng).name, null]);
            }
            let key = self.keys.for_write(rng);
            json!([if self.has_lists { "append" } else { "w" }, key.name, key.writes])
        });
        json!({"type": "txn", "txn": steps.collect::<Vec<_>>()})
    }

    fn validate(&self, request: &Value, reply: &Value) -> Result<(), &'static str> {
        let (asked, answered) = (elements(&request["txn"]), elements(&reply["txn"]));
        let agrees = |(asked, answered): (&Value, &Value)| match asked[0] == "r" {
            true => {
                answered[0] == "r" && answered[1] == asked[1] && self.values(&answered[2]).is_some()
            }
            false => asked == answered,
        };
        let is_valid = asked.len() == answered.len() && asked.iter().zip(answered).all(agrees);
        expect(is_valid, "the steps of the request in `txn`, with the result of each read")
    }

    /// The weak levels allow every read to find nothing, so a store that keeps nothing violates none.
    fn situations(&self, history: &[Operation]) -> Vec<(&'static str, bool)> {
        let reads_another = |steps: &[Value]| {
            let is_written =
                |key: &Value| steps.iter().any(|step| step[0] != "r" && step[1] == *key);
            let has_value = |step: &Value| self.values(&step[2]).is_some_and(|all| !all.is_empty());
            steps.iter().any(|step| step[0] == "r" && has_value(step) && !is_written(&step[1]))
        };
        let is_reached =
            successes(history, "txn").any(|(_, _, reply)| reads_another(elements(&reply["txn"])));
        vec![("a transaction reads what another one wrote", is_reached)]
    }

    fn check(&self, history: &[Operation]) -> Result<(), Box<Problem>> {
        let level = match self.isolation {
            Isolation::ReadUncommitted => Level::ReadUncommitted,
            Isolation::ReadCommitted => Level::ReadCommitted,
            Isolation::Serializable => Level::Serializable,
            Isolation::StrictSerializable => Level::StrictSerializable,
        };
        let transactions: Vec<_> =
            history.iter().map(|operation| self.convert(operation)).collect();
        match isolation::check(&transactions, level, DEFAULT_MAX_STEPS) {
            Finding::Nothing => Ok(()),
            Finding::Undecided => Err(undecided()),
            Finding::Anomaly { name, proof } => {
                let text = format!("These transactions are not {}.", name_of(&self.isolation));
                let mut problem = Problem::violation(name, text, []);
                problem.operations = proof;
                Err(problem)
            }
        }
    }

    fn promise(&self) -> String {
        format!("no anomaly that {} forbids was found", name_of(&self.isolation))
    }
}
