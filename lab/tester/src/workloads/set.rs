//! The workloads `broadcast` and `g-set`: every acknowledged value ends up on every node.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use synod_engine::Random;

use super::{Ending, Workload, elements, expect};
use crate::history::{Operation, successes};
use crate::message::kind;
use crate::problem::{Problem, clip};

/// The two workloads differ only in their names.
pub(super) struct Set {
    add: &'static str,
    element: &'static str,
    members: &'static str,
    expected: &'static str,
    generated: u64,
}

impl Set {
    pub(super) fn broadcast() -> Self {
        let expected = "a list in `messages`";
        Self { add: "broadcast", element: "message", members: "messages", expected, generated: 0 }
    }

    pub(super) fn grow_only() -> Self {
        let expected = "a list in `value`";
        Self { add: "add", element: "element", members: "value", expected, generated: 0 }
    }

    /// The values of a read, sorted.
    fn values(&self, reply: &Value) -> Vec<u64> {
        let mut values: Vec<_> =
            elements(&reply[self.members]).iter().filter_map(Value::as_u64).collect();
        values.sort_unstable();
        values
    }

    fn acknowledged<'a>(
        &'a self,
        history: &'a [Operation],
    ) -> impl Iterator<Item = (usize, &'a Operation, u64)> {
        successes(history, self.add)
            .filter_map(|(index, add, _)| Some((index, add, add.request[self.element].as_u64()?)))
    }
}

impl Workload for Set {
    fn generate(&mut self, rng: &mut Random) -> Value {
        if rng.below(2) == 0 {
            return json!({"type": "read"});
        }
        self.generated += 1;
        json!({"type": self.add, self.element: self.generated})
    }

    fn validate(&self, request: &Value, reply: &Value) -> Result<(), &'static str> {
        let is_list = reply.get(self.members).is_some_and(|list| list.is_array() || list.is_null());
        expect(kind(request) != "read" || is_list, self.expected)
    }

    fn needs_recovery(&self) -> bool {
        true
    }

    fn ending(&self, _: &[Operation]) -> Ending {
        Ending::EveryNode(json!({"type": "read"}))
    }

    fn check(&self, history: &[Operation]) -> Result<(), Box<Problem>> {
        let adds = history.iter().enumerate().filter(|(_, add)| add.kind() == self.add);
        let adds: BTreeMap<_, _> = adds
            .filter_map(|(index, add)| Some((add.request[self.element].as_u64()?, index)))
            .collect();
        for (index, read, reply) in successes(history, "read") {
            for value in elements(&reply[self.members]) {
                let add = value.as_u64().and_then(|value| adds.get(&value)).copied();
                if add.is_none_or(|add| history[add].is_refused()) {
                    let value = clip(&value.to_string(), 60);
                    let text = format!("n{} has {value}, but no request added it.", read.node);
                    let proof = add.into_iter().chain([index]);
                    return Err(Problem::violation("unexpected value", text, proof));
                }
            }
            if !read.is_final {
                continue;
            }
            let values = self.values(reply);
            let mut lost = self
                .acknowledged(history)
                .filter(|(_, _, value)| values.binary_search(value).is_err());
            if let Some((add, _, value)) = lost.next() {
                let text = format!(
                    "The value {value} was acknowledged, but n{} still lacks it after the recovery \
                     time. Values missing there: {}.",
                    read.node,
                    lost.count() + 1
                );
                return Err(Problem::violation("lost value", text, [add, index]));
            }
        }
        Ok(())
    }

    /// A value has spread when the last read that misses it begins. Maelstrom calls this stable latency.
    fn spread_us(&self, history: &[Operation]) -> Vec<u64> {
        let reads = successes(history, "read");
        let reads: Vec<_> =
            reads.map(|(_, read, reply)| (read.invoked.time_us, self.values(reply))).collect();
        let spread = |(_, add, value): (usize, &Operation, u64)| {
            let missed = reads.iter().rfind(|(_, values)| values.binary_search(&value).is_err());
            missed.map_or(0, |(time_us, _)| time_us.saturating_sub(add.invoked.time_us))
        };
        self.acknowledged(history).map(spread).collect()
    }

    fn promise(&self) -> String {
        "every acknowledged value reached every node".into()
    }
}
