//! The workload `unique-ids`: no id is generated twice.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use synod_engine::Random;

use super::{Ending, Workload, expect};
use crate::history::{Operation, successes};
use crate::problem::Problem;

pub(super) struct UniqueIds;

impl Workload for UniqueIds {
    fn generate(&mut self, _: &mut Random) -> Value {
        json!({"type": "generate"})
    }

    fn validate(&self, _: &Value, reply: &Value) -> Result<(), &'static str> {
        expect(reply.get("id").is_some(), "the field `id`")
    }

    /// A client that waits for a killed node may send nothing more before the time limit. The final
    /// request makes sure that every node generates an id after its last restart.
    fn ending(&self, _: &[Operation]) -> Ending {
        Ending::EveryNode(json!({"type": "generate"}))
    }

    fn check(&self, history: &[Operation]) -> Result<(), Box<Problem>> {
        let mut seen = BTreeMap::new();
        for (index, _, reply) in successes(history, "generate") {
            if let Some(first) = seen.insert(reply["id"].to_string(), index) {
                let text = "Two requests got the same id.";
                return Err(Problem::violation("duplicate id", text, [first, index]));
            }
        }
        Ok(())
    }

    fn promise(&self) -> String {
        "all ids differ".into()
    }
}
