//! Shrinks a counterexample to a small set of operations that no order explains.
//!
//! Removing an unobserved operation from a legal history leaves it legal. A subset is therefore
//! evidence by itself if it contains every write that its responses may depend on. Writes that were
//! certainly overwritten may be omitted, but the last one is kept to show the origin of the
//! response. Growing subsets are tried around the point where the search failed. The first illegal
//! one is reduced by delta debugging (Zeller and Hildebrandt, *Simplifying and isolating
//! failure-inducing input*, 2002).

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashMap};

use crate::check::{check_key, evidence};
use crate::search::{Outcome, Stuck};
use crate::{Counterexample, Evidence, Model, Operation};

/// Limit on the total size of all subsets tried, in operations. `STEPS_PER_OPERATION` is the step budget per
/// operation.
const EFFORT: usize = 200_000;
const STEPS_PER_OPERATION: u64 = 500;

/// Shrinks the evidence of a history that is not linearizable. Returns the remaining operations in
/// invocation order.
pub(crate) fn shrink<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    found: &mut Counterexample,
) -> Vec<usize> {
    let mut involved = found.evidence.operations();
    if let Evidence::Stuck { order, candidates, .. } = &found.evidence
        && let Some(first) = involved.first()
    {
        let key = Key::of(model, history, &model.key(&history[*first].input));
        if let Some((kept, stuck)) = key.smallest(order, candidates) {
            involved = kept.iter().map(|own| key.indexes[*own]).collect();
            found.evidence = evidence(stuck, &involved);
        }
    }
    involved.sort_by_key(|index| (history[*index].invoked, *index));
    involved
}

/// The operations of one key, named by their numbers.
struct Key<'a, M: Model> {
    model: &'a M,
    indexes: Vec<usize>,
    operations: Vec<&'a Operation<M::Input, M::Output>>,
    /// By operation, the writes to which its answer may be due.
    sources: Vec<OnceCell<Vec<usize>>>,
}

type Kept = BTreeSet<usize>;

impl<'a, M: Model> Key<'a, M> {
    fn of(model: &'a M, history: &'a [Operation<M::Input, M::Output>], key: &M::Key) -> Self {
        let is_evidence = |operation: &Operation<M::Input, M::Output>| {
            operation.returned.is_some() || model.changes(&operation.input, None)
        };
        let indexes = (0..history.len()).filter(|index| {
            is_evidence(&history[*index]) && model.key(&history[*index].input) == *key
        });
        let indexes: Vec<_> = indexes.collect();
        let operations: Vec<_> = indexes.iter().map(|index| &history[*index]).collect();
        let sources = operations.iter().map(|_| OnceCell::new()).collect();
        Self { model, indexes, operations, sources }
    }

    fn smallest(&self, order: &[usize], candidates: &[usize]) -> Option<(Kept, Stuck)> {
        // An operation without a response is needed only if another response depends on it.
        let own = |index: &usize| self.indexes.binary_search(index).ok();
        let answered = |own: &usize| self.operations[*own].returned.is_some();
        let answered = |indexes: &[usize]| -> Vec<_> {
            indexes.iter().filter_map(own).filter(answered).collect()
        };
        let (order, next) = (answered(order), answered(candidates));
        let mut effort = EFFORT;
        let mut size = 1;
        let (core, mut found) = loop {
            let is_all = size > 2 * order.len();
            let last = &order[order.len().saturating_sub(size)..];
            let core: Kept = match is_all {
                false => next.iter().chain(last).copied().collect(),
                true => answered(&self.indexes).into_iter().collect(),
            };
            if let Some(found) = self.check_subset(&core, &mut effort) {
                break (core, found);
            }
            if is_all {
                return None;
            }
            size *= 2;
        };
        // A small core can pull in many dependencies. Reduce the core first, then the full set.
        self.reduce(core, &mut found, &mut effort, usize::le);
        self.reduce(found.0.clone(), &mut found, &mut effort, usize::lt);
        Some(found)
    }

    /// Removes ever smaller chunks from `core`, keeping each result that `improves` on `found`.
    fn reduce(
        &self,
        mut core: Kept,
        found: &mut (Kept, Stuck),
        effort: &mut usize,
        improves: fn(&usize, &usize) -> bool,
    ) {
        let mut share = core.len().div_ceil(2);
        loop {
            let before = core.len();
            let all: Vec<_> = core.iter().copied().collect();
            for part in all.chunks(share) {
                let rest = core.iter().copied().filter(|own| !part.contains(own)).collect();
                if let Some(fewer) = self.check_subset(&rest, effort)
                    && improves(&fewer.0.len(), &found.0.len())
                {
                    (core, *found) = (rest, fewer);
                }
            }
            if share == 1 && core.len() == before {
                break;
            }
            share = share.min(core.len()).div_ceil(2).max(1);
        }
    }

    /// Checks `core` plus its dependencies. Returns that set and the failure if no order explains
    /// it.
    fn check_subset(&self, core: &Kept, effort: &mut usize) -> Option<(Kept, Stuck)> {
        let kept = self.closed(core);
        *effort = effort.checked_sub(kept.len())?;
        let few: Vec<_> = kept.iter().map(|own| self.operations[*own]).collect();
        match check_key(self.model, &few, STEPS_PER_OPERATION * (few.len() as u64 + 10)) {
            Outcome::Stuck(stuck) => Some((kept, stuck)),
            Outcome::Explained | Outcome::GaveUp => None,
        }
    }

    /// Returns `core` plus all writes that its responses may depend on, transitively.
    fn closed(&self, core: &Kept) -> Kept {
        let mut kept = core.clone();
        // An operation without a response took effect before its effect was observed.
        let mut until = HashMap::<usize, u64>::new();
        let mut left: Vec<_> = core.iter().map(|own| (*own, self.end(*own))).collect();
        while let Some((own, end)) = left.pop() {
            if until.get(&own).is_some_and(|known| *known >= end) {
                continue;
            }
            until.insert(own, end);
            let begin = |source: &usize| self.operations[*source].invoked;
            let sources = self.sources(own).iter().filter(|source| begin(source) <= end);
            let last = sources.clone().max_by_key(|source| begin(source));
            let has_one = sources.clone().any(|source| kept.contains(source));
            for source in sources {
                let is_needed =
                    !has_one && Some(source) == last || !self.is_overwritten(*source, own, &kept);
                if is_needed {
                    kept.insert(*source);
                    left.push((*source, end.min(self.end(*source))));
                }
            }
        }
        kept
    }

    fn sources(&self, own: usize) -> &[usize] {
        self.sources[own].get_or_init(|| {
            let asked = self.operations[own];
            let is_source = |other: &usize| {
                let write = self.operations[*other];
                *other != own
                    && write.invoked <= self.end(own)
                    && self.model.changes(&write.input, write.output())
                    && self.model.may_be_due_to(&asked.input, asked.output(), &write.input)
            };
            (0..self.operations.len()).filter(is_source).collect()
        })
    }

    /// Whether an operation in `kept` certainly overwrote `write` before `reader` began.
    fn is_overwritten(&self, write: usize, reader: usize, kept: &Kept) -> bool {
        let begin = |own: usize| self.operations[own].invoked;
        kept.iter().any(|own| {
            let between = self.operations[*own];
            self.end(write) < begin(*own)
                && self.end(*own) < begin(reader)
                && between.output().is_some_and(|it| self.model.replaces(&between.input, it))
        })
    }

    fn end(&self, own: usize) -> u64 {
        self.operations[own].returned.as_ref().map_or(u64::MAX, |returned| returned.at)
    }
}
