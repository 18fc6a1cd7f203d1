//! The linearizability checker, which checks each key separately.

use std::collections::BTreeMap;
use std::fmt::Debug;

use crate::search::{Outcome, Stuck};
use crate::unknown::Order;
use crate::verdict::Evidence;
use crate::{Counterexample, Model, Operation, Verdict, eras, unknown};

/// Default step limit of one search. The worst case costs a few seconds and a few hundred MB.
pub const DEFAULT_MAX_STEPS: u64 = 5_000_000;

/// Step budget per operation of a key in the first round. Each later round multiplies it by
/// `BUDGET_GROWTH`.
const FIRST_BUDGET: u64 = 40;
const BUDGET_GROWTH: u64 = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// Total number of keys.
    pub keys: usize,
    /// Number of keys decided so far.
    pub decided: usize,
}

/// Checks whether `history` is linearizable, key by key, against `model`.
///
/// No search is needed where the values determine the order. A search takes at most `max_steps`
/// steps of the model. There is one search per key, and four more for a key that has operations
/// with an unknown outcome. The order of the operations in `history` does not matter.
pub fn check<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    max_steps: u64,
) -> Verdict {
    check_with(model, history, max_steps, &mut |_| ())
}

/// Like `check`, but also reports progress.
///
/// Every key gets a small step budget before any key gets a large one, so a hard key does not delay
/// an obvious violation.
pub fn check_with<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    max_steps: u64,
    progress: &mut dyn FnMut(Progress),
) -> Verdict {
    let mut open: Vec<_> = by_key(model, history).into_iter().collect();
    let mut now = Progress { keys: open.len(), decided: 0 };
    let mut steps_per_operation = FIRST_BUDGET;
    loop {
        let mut undecided = Vec::new();
        let mut is_last = true;
        for (key, indexes) in open {
            progress(now);
            let operations: Vec<_> = indexes.iter().map(|index| &history[*index]).collect();
            let steps = max_steps.min(steps_per_operation.saturating_mul(indexes.len() as u64));
            match check_key(model, &operations, steps) {
                Outcome::Explained => now.decided += 1,
                Outcome::Stuck(stuck) => {
                    let evidence = evidence(stuck, &indexes);
                    return Verdict::Illegal(Counterexample { about: about(&key), evidence });
                }
                Outcome::GaveUp => {
                    is_last &= steps == max_steps;
                    undecided.push((key, indexes));
                }
            }
        }
        match undecided.first() {
            None => return Verdict::Ok,
            Some((key, _)) if is_last => {
                let why = format!("takes more than {max_steps} steps");
                return Verdict::Unknown { about: about(key), why };
            }
            Some(_) => {
                (open, steps_per_operation) =
                    (undecided, steps_per_operation.saturating_mul(BUDGET_GROWTH));
            }
        }
    }
}

fn about(key: &impl Debug) -> String {
    format!("key {key:?}")
}

/// Converts a failed search into evidence. `indexes` maps the search's indices to history indices.
pub(crate) fn evidence(stuck: Stuck, indexes: &[usize]) -> Evidence {
    let in_history = |own: Vec<usize>| own.iter().map(|n| indexes[*n]).collect();
    Evidence::Stuck {
        order: in_history(stuck.order),
        candidates: in_history(stuck.candidates),
        state: stuck.state,
    }
}

/// Groups operation indices by key. Skips reads without a response, which prove nothing.
pub(crate) fn by_key<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
) -> BTreeMap<M::Key, Vec<usize>> {
    let mut keys = BTreeMap::<M::Key, Vec<usize>>::new();
    for (index, operation) in history.iter().enumerate() {
        if operation.returned.is_some() || model.changes(&operation.input, None) {
            keys.entry(model.key(&operation.input)).or_default().push(index);
        }
    }
    keys
}

/// Checks one key: from its values if they suffice, otherwise by a search.
pub(crate) fn check_key<M: Model>(
    model: &M,
    operations: &[&Operation<M::Input, M::Output>],
    max_steps: u64,
) -> Outcome {
    match eras::guess(model, operations) {
        eras::Guess::Explained => return Outcome::Explained,
        eras::Guess::Guilty(involved) => {
            let few: Vec<_> = involved.iter().map(|n| operations[*n]).collect();
            if let Outcome::Stuck(mut stuck) = unknown::search(model, &few, Order::Time, max_steps)
            {
                let indexes = stuck.order.iter_mut().chain(&mut stuck.candidates);
                indexes.for_each(|index| *index = involved[*index]);
                return Outcome::Stuck(stuck);
            }
        }
        eras::Guess::Nothing => {}
    }
    unknown::search(model, operations, Order::Time, max_steps)
}
