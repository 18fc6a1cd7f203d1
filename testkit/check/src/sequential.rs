//! Sequential consistency: a single order of all operations preserves each client's order and
//! explains every response (Lamport, 1979). Real time between clients is ignored.
//!
//! Unlike linearizability, it cannot be checked key by key, and it stays NP-complete even if no
//! value is written twice (Gibbons and Korach, 1997). With unique values, `saturation` usually
//! decides. It adds precedence edges until it reaches a fixed point, and finds either a cycle or an
//! order, which is replayed on the model. The search runs only if it finds neither.

mod saturation;

use std::fmt::Display;

use crate::check::evidence;
use crate::search::Outcome;
use crate::unknown::{self, Order};
use crate::whole::Whole;
use crate::{Counterexample, Model, Operation, Verdict};

/// Whether `history` is sequentially consistent, in at most `max_steps` steps for each search.
pub fn check<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    max_steps: u64,
) -> Verdict
where
    M::Input: Display,
    M::Output: Display,
{
    if let Some(verdict) = saturation::check(model, history) {
        return verdict;
    }
    let is_evidence = |operation: &Operation<M::Input, M::Output>| {
        operation.returned.is_some() || model.changes(&operation.input, None)
    };
    let indexes: Vec<_> =
        (0..history.len()).filter(|index| is_evidence(&history[*index])).collect();
    let operations: Vec<_> = indexes.iter().map(|index| &history[*index]).collect();
    let about = "all keys".to_owned();
    match unknown::search(&Whole(model), &operations, Order::Clients, max_steps) {
        Outcome::Explained => Verdict::Ok,
        Outcome::Stuck(stuck) => {
            Verdict::Illegal(Counterexample { about, evidence: evidence(stuck, &indexes) })
        }
        Outcome::GaveUp => {
            Verdict::Unknown { about, why: format!("take more than {max_steps} steps") }
        }
    }
}
