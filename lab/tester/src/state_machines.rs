//! Compares the state machines that nodes report, in the exercises that ask for Raft.
//!
//! Nodes that have applied the same entries must be in the same state. Clients see only the state of
//! a leader, so a follower's wrong state could otherwise stay hidden for a whole run.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::problem::clip;
use crate::workloads::observed::{Checked, broken};

/// Limit on each name and value in a report of a difference.
const MAX_CHARS: usize = 80;

struct Report {
    node: usize,
    step: usize,
    machine: Value,
}

#[derive(Default)]
pub(crate) struct StateMachines {
    /// The first report for each value of `lastApplied`.
    first: BTreeMap<u64, Report>,
}

impl StateMachines {
    /// Checks the state of a node at the end of a step that changed it.
    pub(crate) fn observe(
        &mut self,
        node: usize,
        step: usize,
        state: &Map<String, Value>,
    ) -> Checked {
        // `commitIndex` cannot replace `lastApplied`, because a node may apply entries in a later step.
        let index = state.get("lastApplied").and_then(Value::as_u64);
        let machine = state.get("stateMachine").filter(|machine| !machine.is_null());
        let (Some(index), Some(machine)) = (index, machine) else { return Ok(()) };

        let report = || Report { node, step, machine: machine.clone() };
        let first = self.first.entry(index).or_insert_with(report);
        if first.machine == *machine {
            return Ok(());
        }

        let (path, [expected, actual]) = first_difference(&first.machine, machine);
        let describe = |node: usize, part: Option<&Value>| {
            let part =
                part.map_or_else(|| "absent".into(), |part| clip(&part.to_string(), MAX_CHARS));
            format!("n{node} has applied index {index}, and its {path} is {part}")
        };
        broken(
            "state machines differ",
            "The same entries must give the same state. Apply each entry once, and let no later \
             entry change a snapshot.",
            [(first.step, describe(first.node, expected)), (step, describe(node, actual))],
        )
    }
}

/// The path of the first field in which two unequal values differ, and that field in each of them.
fn first_difference<'a>(left: &'a Value, right: &'a Value) -> (String, [Option<&'a Value>; 2]) {
    let mut path = vec!["stateMachine".to_owned()];
    let mut parts = [Some(left), Some(right)];
    while let [Some(Value::Object(left)), Some(Value::Object(right))] = parts {
        let mut names = left.keys().chain(right.keys());
        let name = names.find(|name| left.get(*name) != right.get(*name));
        let name = name.expect("unequal objects differ in a field");
        path.push(clip(name, MAX_CHARS));
        parts = [left.get(name), right.get(name)];
    }
    (path.join("."), parts)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Gives each state to another node, and returns the text of the first problem.
    fn problem(states: &[Value]) -> Option<String> {
        let mut machines = StateMachines::default();
        states.iter().enumerate().find_map(|(node, state)| {
            let checked = machines.observe(node, node + 1, state.as_object().unwrap());
            checked.err().map(|problem| problem.text)
        })
    }

    fn applied(index: u64, values: &Value) -> Value {
        json!({"lastApplied": index, "stateMachine": {"sessions": {}, "values": values}})
    }

    #[test]
    fn a_difference_at_an_earlier_index_is_reported_with_its_field() {
        let first = applied(1, &json!({"7": "x"}));
        let later = applied(2, &json!({"7": "xy"}));
        assert_eq!(problem(&[first.clone(), later.clone(), first.clone()]), None);

        let text = problem(&[first.clone(), later, applied(1, &json!({"7": "xx"}))]).unwrap();
        let story = "n0 has applied index 1, and its stateMachine.values.7 is \"x\". Later, n2 has \
                     applied index 1, and its stateMachine.values.7 is \"xx\".";
        assert!(text.starts_with(story), "{text}");

        let text = problem(&[applied(1, &json!({})), first]).unwrap();
        assert!(text.contains("stateMachine.values.7 is absent"), "{text}");
    }

    #[test]
    fn a_state_without_both_fields_is_not_compared() {
        let states = [
            json!({"lastApplied": 1, "stateMachine": "a"}),
            json!({"commitIndex": 1, "stateMachine": "b"}),
            json!({"lastApplied": 1, "stateMachine": null}),
            json!({"lastApplied": 1}),
        ];
        assert_eq!(problem(&states), None);
    }
}
