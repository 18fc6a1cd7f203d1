//! The search for an order of one key's operations that explains every response.
//!
//! The search is depth first (Wing and Gong): append an operation that may come next, continue, and
//! backtrack when none fits. Two orders of the same operations that reach the same state are
//! equivalent (Lowe), so each pair of set and state is visited once.
//!
//! Two reductions lose no solution, because every valid order can be rearranged to satisfy them:
//!
//! - An operation that changes nothing and may come next is appended immediately.
//! - An operation with an unknown outcome directly precedes one that needs it. The branch is pruned
//!   if the next operation could equally come first, or cancels the unknown one. Such a step is
//!   memoized together with the previous state, which determines what may follow.
//!
//! If the values identify the write that each read observed, a write is placed only after all reads
//! of the version that it overwrites. Writes known to be consecutive are placed consecutively.
//!
//! Sets are memoized as the XOR of random labels of their members, and states by their hash: 192
//! bits in total. A collision can only hide an order. It could make a legal history look illegal,
//! but never the reverse.

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hash, Hasher};

use synod_engine::Random;

use crate::timeline::{Span, Timeline};
use crate::versions::{Seen, Version, Versions};
use crate::{Model, Operation};

pub(crate) enum Outcome {
    /// A valid order exists.
    Explained,
    /// No valid order exists.
    Stuck(Stuck),
    /// The step limit was reached before a decision.
    GaveUp,
}

/// The deepest point that a search reached, as indices into the key's history.
#[derive(Default)]
pub(crate) struct Stuck {
    /// The longest order that explains its own operations.
    pub(crate) order: Vec<usize>,
    /// The operations of which one would have to come next, and none can.
    pub(crate) candidates: Vec<usize>,
    /// The state after `order`, as the model prints it.
    pub(crate) state: String,
}

/// The search through one key's operations.
pub(crate) struct Search<'a, M: Model> {
    model: &'a M,
    operations: &'a [&'a Operation<M::Input, M::Output>],
    timeline: Timeline,
    places: Places,
    labels: Vec<(u64, u64)>,
    /// Operations that a heuristic allows only where the next operation needs them.
    scarce: Vec<bool>,
    taken: (u64, u64),
    been: HashSet<(u64, u64, u64), BuildHasherDefault<Mixed>>,
    readers: Readers,
    levels: Vec<Level<M::State>>,
    steps: u64,
    farthest: Stuck,
}

/// A frame of the search stack. Each frame adds one operation to the order.
struct Level<S> {
    state: S,
    candidates: Vec<usize>,
    /// Number of candidates tried. The last one tried is in the current order.
    tried: usize,
}

impl<S> Level<S> {
    /// The operation that leads on to the next level.
    fn chosen(&self) -> usize {
        self.candidates[self.tried - 1]
    }
}

/// The operations whose responses reveal their position in the order.
struct Places {
    ordered: Vec<usize>,
    has_place: Vec<bool>,
    next: usize,
}

impl<'a, M: Model> Search<'a, M> {
    /// A search in which each operation takes effect within its span.
    pub(crate) fn new(
        model: &'a M,
        operations: &'a [&'a Operation<M::Input, M::Output>],
        spans: &[Span],
    ) -> Self {
        let mut random = Random::new(operations.len() as u64);
        let mut search = Self {
            model,
            operations,
            timeline: Timeline::new(spans),
            places: Places::new(model, operations),
            labels: operations.iter().map(|_| (random.bits(), random.bits())).collect(),
            scarce: vec![false; operations.len()],
            taken: (0, 0),
            been: HashSet::default(),
            readers: Readers::new(model, operations),
            levels: Vec::new(),
            steps: 0,
            farthest: Stuck::default(),
        };
        search.descend(model.initial());
        search
    }

    /// Allows the `scarce` operations only where the next operation is impossible without them.
    pub(crate) fn with_scarce(self, scarce: Vec<bool>) -> Self {
        Self { scarce, ..self }
    }

    /// Disables the pruning that is based on pending reads.
    pub(crate) fn without_readers(self) -> Self {
        Self { readers: Readers::default(), ..self }
    }

    pub(crate) fn run(mut self, max_steps: u64) -> Outcome {
        while !self.timeline.is_explained() {
            if self.steps >= max_steps {
                return Outcome::GaveUp;
            }
            let Some(level) = self.levels.last_mut() else { return Outcome::Stuck(self.farthest) };
            let Some(&operation) = level.candidates.get(level.tried) else {
                self.step_back();
                continue;
            };
            level.tried += 1;
            if !self.places.may_come(operation) || !self.readers.may_come(operation) {
                continue;
            }
            self.steps += 1;
            let asked = self.operations[operation];
            let state = self.model.step(&level.state, &asked.input, asked.output());
            if let Some(state) = state
                && !self.is_dead_end(operation, &state)
            {
                self.enter(operation, state);
            }
        }
        Outcome::Explained
    }

    /// Appends `operation` to the order, unless the resulting set and state were already visited.
    fn enter(&mut self, operation: usize, state: M::State) {
        let mut hasher = StateHasher::default();
        state.hash(&mut hasher);
        if let Some(level) = self.levels.last()
            && self.is_unknown(operation)
        {
            (operation, &level.state).hash(&mut hasher);
        }
        let taken = self.with(operation);
        if self.been.insert((taken.0, taken.1, hasher.finish())) {
            self.taken = taken;
            self.timeline.take(operation);
            self.places.take(operation);
            self.readers.take(operation);
            self.descend(state);
        }
    }

    /// Whether the operation before `next` has an unknown outcome and is redundant there. It is
    /// redundant if `state`, the state after both, is also reachable without it or with it placed
    /// later.
    fn is_dead_end(&self, next: usize, state: &M::State) -> bool {
        let [.., before, _] = &self.levels[..] else { return false };
        let unknown = before.chosen();
        if !self.is_unknown(unknown) {
            return false;
        }
        let step = |state, operation: usize| {
            let asked = self.operations[operation];
            self.model.step(state, &asked.input, asked.output())
        };
        let Some(without) = step(&before.state, next) else { return false };
        if self.scarce[unknown] {
            return true;
        }
        // Two interchangeable operations with unknown outcomes keep their history order.
        let may_change_places = !self.is_unknown(next) || next < unknown;
        self.model.covers(&without, state)
            || may_change_places
                && step(&without, unknown).is_some_and(|later| self.model.covers(&later, state))
    }

    fn is_unknown(&self, operation: usize) -> bool {
        self.operations[operation].returned.is_none()
    }

    /// Opens the next level.
    fn descend(&mut self, state: M::State) {
        let mut candidates = self.timeline.candidates();
        if let Some(&free) = candidates.iter().find(|operation| self.is_free(&state, **operation)) {
            candidates = vec![free];
        }
        self.levels.push(Level { state, candidates, tried: 0 });
    }

    /// Whether `operation` would be answered like this in `state`, and changes nothing in any.
    fn is_free(&self, state: &M::State, operation: usize) -> bool {
        let asked = self.operations[operation];
        !self.model.changes(&asked.input, asked.output())
            && self.places.may_come(operation)
            && self.model.step(state, &asked.input, asked.output()).as_ref() == Some(state)
    }

    /// Backtracks from the deepest level, where no candidate fits.
    fn step_back(&mut self) {
        let Some(left) = self.levels.pop() else { return };
        let depth = self.levels.len();
        if depth > self.farthest.order.len() || self.farthest.candidates.is_empty() {
            self.farthest = Stuck {
                order: self.levels.iter().map(Level::chosen).collect(),
                candidates: left.candidates,
                state: format!("{:?}", left.state),
            };
        }
        if let Some(operation) = self.levels.last().map(Level::chosen) {
            self.taken = self.with(operation);
            self.timeline.put_back(operation);
            self.places.put_back(operation);
            self.readers.put_back(operation);
        }
    }

    /// Returns the label of the current set with `operation` toggled.
    fn with(&self, operation: usize) -> (u64, u64) {
        let label = self.labels[operation];
        (self.taken.0 ^ label.0, self.taken.1 ^ label.1)
    }
}

impl Places {
    fn new<M: Model>(model: &M, operations: &[&Operation<M::Input, M::Output>]) -> Self {
        let places: Vec<_> = operations
            .iter()
            .map(|operation| model.place(&operation.input, operation.output()?))
            .collect();
        let has_place: Vec<_> = places.iter().map(Option::is_some).collect();
        let mut ordered: Vec<_> = (0..operations.len()).filter(|n| has_place[*n]).collect();
        ordered.sort_by_key(|n| places[*n]);
        Self { ordered, has_place, next: 0 }
    }

    fn may_come(&self, operation: usize) -> bool {
        !self.has_place[operation] || self.ordered.get(self.next) == Some(&operation)
    }

    fn take(&mut self, operation: usize) {
        self.next += usize::from(self.has_place[operation]);
    }

    fn put_back(&mut self, operation: usize) {
        self.next -= usize::from(self.has_place[operation]);
    }
}

/// Counts the pending reads of each version. Empty if the versions are unknown.
#[derive(Default)]
struct Readers {
    /// Pending reads by version: first one entry per operation, then one per key's initial version.
    left: Vec<u32>,
    /// By operation.
    seen: Vec<Known>,
    /// By key, the versions so far.
    past: Vec<Vec<usize>>,
}

/// The versions that an operation read and wrote.
#[derive(Clone, Copy)]
struct Known {
    key: usize,
    /// The version read.
    reads: Option<usize>,
    /// Whether the operation wrote a version. `after` is the directly preceding version, if known.
    writes: bool,
    after: Option<usize>,
}

impl Readers {
    fn new<M: Model>(model: &M, operations: &[&Operation<M::Input, M::Output>]) -> Self {
        let Ok(Versions { seen, .. }) = model.versions(operations) else { return Self::default() };
        let keys = seen.iter().map(|seen| seen.key + 1).max().unwrap_or_default();
        let initial = |key: usize| seen.len() + key;
        let number = |key: usize, version| match version {
            Version::Initial => initial(key),
            Version::Of(write) => write,
        };
        let known = |(n, seen): (usize, &Seen)| Known {
            key: seen.key,
            // An operation without a response may not have happened.
            reads: seen
                .reads
                .filter(|_| operations[n].returned.is_some())
                .map(|version| number(seen.key, version)),
            writes: seen.writes,
            after: seen.after.map(|version| number(seen.key, version)),
        };
        let past = (0..keys).map(|key| vec![initial(key)]).collect();
        let mut left = vec![0; seen.len() + keys];
        let seen: Vec<_> = seen.iter().enumerate().map(known).collect();
        seen.iter().filter_map(|known| known.reads).for_each(|version| left[version] += 1);
        Self { left, seen, past }
    }

    fn may_come(&self, operation: usize) -> bool {
        let Some(Known { key, reads, writes: true, after }) = self.seen.get(operation) else {
            return true;
        };
        let now = self.past[*key].last().copied();
        now.is_none_or(|now| self.left[now] == u32::from(*reads == Some(now)))
            && after.is_none_or(|after| now == Some(after))
    }

    fn take(&mut self, operation: usize) {
        let Some(&Known { key, reads, writes, .. }) = self.seen.get(operation) else { return };
        reads.iter().for_each(|version| self.left[*version] -= 1);
        if writes {
            self.past[key].push(operation);
        }
    }

    fn put_back(&mut self, operation: usize) {
        let Some(&Known { key, reads, writes, .. }) = self.seen.get(operation) else { return };
        reads.iter().for_each(|version| self.left[*version] += 1);
        if writes {
            self.past[key].pop();
        }
    }
}

/// A hasher that only XORs its input, because the memoized labels are already random.
#[derive(Default)]
struct Mixed(u64);

impl Hasher for Mixed {
    fn write(&mut self, _: &[u8]) {
        unreachable!("only labels are hashed");
    }

    fn write_u64(&mut self, label: u64) {
        self.0 ^= label;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Default)]
struct StateHasher(synod_codec::Hash);

impl Hasher for StateHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        self.0.finish()
    }
}
