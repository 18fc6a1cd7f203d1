//! The workload `echo`: each reply repeats the payload of its request.

use serde_json::{Value, json};
use synod_engine::Random;

use super::{Workload, expect};
use crate::history::{Operation, successes};
use crate::problem::Problem;

pub(super) struct Echo;

impl Workload for Echo {
    fn generate(&mut self, rng: &mut Random) -> Value {
        // Some payloads are changed by a program that trims, cuts, escapes or re-encodes text.
        let number = rng.below(1_000);
        let payload = match rng.below(12) {
            0 => format!(" Hello,\t\"{number}\" \\ \n"),
            1 => format!("grüße 你好 🙂 {number}"),
            2 => format!("{number} ").repeat(300),
            3 => number.to_string(),
            4 => String::new(),
            _ => format!("hello {number}"),
        };
        json!({"type": "echo", "echo": payload})
    }

    fn validate(&self, _: &Value, reply: &Value) -> Result<(), &'static str> {
        expect(reply.get("echo").is_some(), "the field `echo`")
    }

    fn check(&self, history: &[Operation]) -> Result<(), Box<Problem>> {
        for (index, operation, reply) in successes(history, "echo") {
            if reply["echo"] != operation.request["echo"] {
                let text = "The reply does not repeat the payload of the request.";
                return Err(Problem::violation("wrong echo", text, [index]));
            }
        }
        Ok(())
    }

    fn promise(&self) -> String {
        "every reply repeats its request".into()
    }
}
