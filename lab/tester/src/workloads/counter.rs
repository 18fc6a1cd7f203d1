//! The workloads `g-counter` and `pn-counter`: in the end, every node has the sum of all additions.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use synod_engine::Random;

use super::{Ending, Workload, expect};
use crate::history::{Operation, successes};
use crate::message::kind;
use crate::problem::Problem;

const MAX_DELTA: i64 = 5;
/// The proof lists the additions if there are at most this many.
const MAX_SHOWN: usize = 8;

pub(super) struct Counter {
    pub(super) min_delta: i64,
}

impl Workload for Counter {
    fn generate(&mut self, rng: &mut Random) -> Value {
        if rng.below(2) == 0 {
            return json!({"type": "read"});
        }
        let delta = self.min_delta + rng.between(0, MAX_DELTA.abs_diff(self.min_delta)) as i64;
        json!({"type": "add", "delta": delta})
    }

    fn validate(&self, request: &Value, reply: &Value) -> Result<(), &'static str> {
        expect(kind(request) != "read" || reply["value"].is_i64(), "an integer in `value`")
    }

    fn needs_recovery(&self) -> bool {
        true
    }

    fn ending(&self, _: &[Operation]) -> Ending {
        Ending::EveryNode(json!({"type": "read"}))
    }

    fn check(&self, history: &[Operation]) -> Result<(), Box<Problem>> {
        check_bounds(history)?;
        let counts =
            |index: &usize| history[*index].kind() == "add" && !history[*index].is_refused();
        let adds: Vec<_> = (0..history.len()).filter(counts).collect();

        // An addition without an answer may or may not count, so several sums can be right.
        let mut certain = 0_i64;
        let mut unanswered = BTreeMap::new();
        for add in adds.iter().map(|index| &history[*index]) {
            // The plan in an edited recording may have any number here.
            let delta = add.request["delta"].as_i64().unwrap_or_default();
            if add.success().is_some() {
                certain = certain.saturating_add(delta);
            } else {
                *unanswered.entry(delta).or_default() += 1;
            }
        }
        let uncertain = possible_sums(unanswered);

        for (index, read, reply) in successes(history, "read").filter(|(_, read, _)| read.is_final)
        {
            let value = reply["value"].as_i64().unwrap_or_default();
            if uncertain.contains(&value.saturating_sub(certain)) {
                continue;
            }
            let mut text = format!(
                "After the recovery time n{} has {value}, but the acknowledged additions make {certain}.",
                read.node
            );
            if uncertain.len() > 1 {
                text += " No choice of the additions without an answer explains the difference.";
            }
            let shown = if adds.len() <= MAX_SHOWN { &adds[..] } else { &[] };
            return Err(Problem::violation(
                "wrong sum",
                text,
                shown.iter().copied().chain([index]),
            ));
        }
        Ok(())
    }

    fn promise(&self) -> String {
        "every node has the right sum in the end".into()
    }
}

/// A read may miss any additions, but cannot show more than all that were requested by then.
fn check_bounds(history: &[Operation]) -> Result<(), Box<Problem>> {
    // The range after each addition. The history is in the order of the requests.
    let mut ranges = vec![(0, 0_i64..=0_i64)];
    for add in history.iter().filter(|add| add.kind() == "add" && !add.is_refused()) {
        let delta = add.request["delta"].as_i64().unwrap_or_default();
        let (low, high) = ranges[ranges.len() - 1].1.clone().into_inner();
        let range = low.saturating_add(delta.min(0))..=high.saturating_add(delta.max(0));
        ranges.push((add.invoked.step, range));
    }
    for (index, read, reply) in successes(history, "read").filter(|(_, read, _)| !read.is_final) {
        let (_, range) = &ranges[ranges.partition_point(|(step, _)| *step <= read.end_step()) - 1];
        let value = reply["value"].as_i64().unwrap_or_default();
        if !range.contains(&value) {
            let text = format!(
                "n{} has {value}, but the additions so far make only sums from {} to {}.",
                read.node,
                range.start(),
                range.end()
            );
            return Err(Problem::violation("wrong sum", text, [index]));
        }
    }
    Ok(())
}

/// The sums of all subsets of some additions, given the number of additions of each delta.
fn possible_sums(counts: BTreeMap<i64, i64>) -> BTreeSet<i64> {
    let mut sums = BTreeSet::from([0_i64]);
    for (delta, mut count) in counts {
        // Groups of 1, 2, 4 and so on combine to every number up to `count`, in few rounds.
        let mut group = 1;
        while count > 0 {
            let amount = delta.saturating_mul(group.min(count));
            sums.extend(sums.clone().into_iter().map(|sum| sum.saturating_add(amount)));
            count -= group;
            group *= 2;
        }
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_the_unanswered_additions_may_count() {
        let sums = |counts: &[(i64, i64)]| possible_sums(counts.iter().copied().collect());
        assert_eq!(sums(&[(-5, 1), (2, 2)]), BTreeSet::from([-5, -3, -1, 0, 2, 4]));
        assert_eq!(sums(&[(1, 20_000)]), (0..=20_000).collect());
        assert_eq!(sums(&[(i64::MAX, 3)]), BTreeSet::from([0, i64::MAX]));
    }
}
