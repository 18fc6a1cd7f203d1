//! The workload `election`: clients ask nodes for their term and its leader.
//!
//! No two answers may name different leaders of one term. In the end the leader is killed, so that
//! a program that always names the same node fails.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use synod_engine::Random;

use super::{Ending, Workload, expect};
use crate::history::{Operation, successes};
use crate::problem::Problem;

pub(super) struct Election {
    pub(super) nodes: usize,
}

impl Election {
    fn leader(&self, reply: &Value) -> Option<usize> {
        (0..self.nodes).find(|node| reply["leader"] == format!("n{node}"))
    }
}

impl Workload for Election {
    fn has_leader(&self) -> bool {
        true
    }

    fn timeout_ms(&self) -> u64 {
        1_000
    }

    fn generate(&mut self, _: &mut Random) -> Value {
        json!({"type": "leader"})
    }

    fn validate(&self, _: &Value, reply: &Value) -> Result<(), &'static str> {
        let has_leader = reply["leader"].is_null() || self.leader(reply).is_some();
        expect(
            has_leader && reply["term"].is_u64(),
            "a number in `term`, and a node or null in `leader`",
        )
    }

    fn ending(&self, _: &[Operation]) -> Ending {
        Ending::ReplaceLeader
    }

    fn check(&self, history: &[Operation]) -> Result<(), Box<Problem>> {
        let mut leaders = BTreeMap::new();
        for (index, _, reply) in successes(history, "leader") {
            let (Some(term), Some(leader)) = (reply["term"].as_u64(), self.leader(reply)) else {
                continue;
            };
            let (other, first) = *leaders.entry(term).or_insert((leader, index));
            if other != leader {
                // A node may name a leader that never won this term, so only the answers are certain.
                let text = format!(
                    "n{} names n{other} as the leader of term {term}, and n{} names n{leader}. A \
                     term has at most one leader, and a node must forget its leader in a new term.",
                    history[first].node, history[index].node
                );
                return Err(Problem::violation("two leaders in one term", text, [first, index]));
            }
        }
        Ok(())
    }

    fn promise(&self) -> String {
        "no term had two leaders, and a killed leader was replaced".into()
    }
}
