//! Search heuristics for operations with an unknown outcome.
//!
//! Each such operation may have taken effect at any time or never, so even a few multiply the
//! orders to try. The responses usually help: assume that an unobserved operation did not happen,
//! and that an observed one happened before it was observed. An order found under such a guess is
//! valid. A failure under a guess proves nothing, so the final search makes no guess.

use std::collections::BTreeMap;

use crate::search::{Outcome, Search};
use crate::timeline::Span;
use crate::{Model, Operation};

/// An assumption about operations with an unknown outcome.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Guess {
    /// Observed operations took effect before they were observed. The others never did.
    SeenOnly,
    /// Like `SeenOnly`, but operations that leave no visible trace may also have taken effect.
    SeenOrSilent,
    /// Like `SeenOrSilent`, but the other unobserved operations may take effect where the next
    /// response needs them.
    SeenOrNeeded,
    /// Observed operations took effect before they were observed. The others are unconstrained.
    SeenBefore,
    /// No assumption.
    Nothing,
}

impl Guess {
    /// The guesses, from the strongest assumption to the weakest.
    const ALL: [Self; 4] =
        [Self::SeenOnly, Self::SeenOrSilent, Self::SeenOrNeeded, Self::SeenBefore];
}

/// The ordering constraint that a valid order must respect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// Real-time order across all clients.
    Time,
    /// Only each client's own order.
    Clients,
}

/// Step budget per operation in the first pass over the guesses.
const FIRST_BUDGET: u64 = 20;

/// Searches for an order of one key's operations, in at most `max_steps` steps for each guess.
pub(crate) fn search<M: Model>(
    model: &M,
    operations: &[&Operation<M::Input, M::Output>],
    order: Order,
    max_steps: u64,
) -> Outcome {
    let lanes = lanes(operations, order);
    if operations.iter().any(|operation| operation.returned.is_none()) {
        let observation =
            |operation: &&Operation<_, _>| first_observation(model, operation, operations);
        let seen: Vec<_> = operations.iter().map(observation).collect();
        // Observation times constrain the search only under real-time order.
        let is_observed: Vec<_> = seen.iter().map(Option::is_some).collect();
        let seen = if order == Order::Time { seen } else { vec![None; seen.len()] };
        let mut guesses = Guess::ALL.to_vec();
        for steps in [max_steps.min(FIRST_BUDGET * operations.len() as u64), max_steps] {
            let mut undecided = Vec::new();
            for guess in guesses {
                match search_with_guess(
                    model,
                    operations,
                    &lanes,
                    &seen,
                    &is_observed,
                    guess,
                    steps,
                ) {
                    Outcome::Explained => return Outcome::Explained,
                    Outcome::GaveUp => undecided.push(guess),
                    Outcome::Stuck(_) => {}
                }
            }
            guesses = undecided;
        }
    }
    let spans: Vec<_> = lanes.iter().map(|lane| span(lane, None, Guess::Nothing)).collect();
    match Search::new(model, operations, &spans).run(max_steps) {
        // Search again without pruning by pending reads, which gives a clearer counterexample.
        Outcome::Stuck(stuck) => {
            let steps = max_steps.min(FIRST_BUDGET * operations.len() as u64);
            match Search::new(model, operations, &spans).without_readers().run(steps) {
                Outcome::Stuck(plain) => Outcome::Stuck(plain),
                Outcome::Explained | Outcome::GaveUp => Outcome::Stuck(stuck),
            }
        }
        decided @ (Outcome::Explained | Outcome::GaveUp) => decided,
    }
}

/// Searches under a guess.
fn search_with_guess<M: Model>(
    model: &M,
    operations: &[&Operation<M::Input, M::Output>],
    lanes: &[Span],
    seen: &[Option<u64>],
    is_observed: &[bool],
    guess: Guess,
    max_steps: u64,
) -> Outcome {
    let silent = |n: usize| !model.leaves_signs(&operations[n].input);
    let is_observed = |n: usize| operations[n].returned.is_some() || is_observed[n];
    let kept = |n: &usize| match guess {
        Guess::SeenOnly => is_observed(*n),
        Guess::SeenOrSilent => is_observed(*n) || silent(*n),
        Guess::SeenOrNeeded | Guess::SeenBefore | Guess::Nothing => true,
    };
    let kept: Vec<_> = (0..operations.len()).filter(kept).collect();
    let scarce = |n: &usize| guess == Guess::SeenOrNeeded && !is_observed(*n) && !silent(*n);
    let scarce: Vec<_> = kept.iter().map(scarce).collect();
    let spans: Vec<_> = kept.iter().map(|n| span(&lanes[*n], seen[*n], guess)).collect();
    let kept: Vec<_> = kept.iter().map(|n| operations[*n]).collect();
    Search::new(model, &kept, &spans).with_scarce(scarce).run(max_steps)
}

/// Computes the interval of each operation, with no assumption about unknown outcomes.
pub(crate) fn lanes<I, O>(operations: &[&Operation<I, O>], order: Order) -> Vec<Span> {
    let mut lanes = BTreeMap::new();
    let span = |operation: &&Operation<I, O>| {
        let end = operation.returned.as_ref().map(|returned| returned.at);
        let unknown = end.is_none();
        match order {
            Order::Time => Span { lane: 0, begin: operation.invoked, end, unknown },
            Order::Clients => {
                let count = lanes.len();
                let lane = *lanes.entry(operation.client).or_insert(count);
                // At equal times, responses come first, then instantaneous operations, then
                // invocations.
                let at = |time: u64, share| time.saturating_mul(4).saturating_add(share);
                let (from, to) = if end == Some(operation.invoked) { (1, 2) } else { (3, 0) };
                let (begin, end) = (at(operation.invoked, from), end.map(|end| at(end, to)));
                Span { lane, begin, end, unknown }
            }
        }
    };
    operations.iter().map(span).collect()
}

fn span(lane: &Span, seen: Option<u64>, guess: Guess) -> Span {
    let end = match lane.end {
        None if guess != Guess::Nothing => seen,
        known => known,
    };
    Span { end, ..*lane }
}

/// Returns the earliest time at which a response showed the effect of the operation `unknown`.
fn first_observation<M: Model>(
    model: &M,
    unknown: &Operation<M::Input, M::Output>,
    operations: &[&Operation<M::Input, M::Output>],
) -> Option<u64> {
    if unknown.returned.is_some() {
        return None;
    }
    let observations = operations.iter().filter_map(|operation| {
        let returned = operation.returned.as_ref()?;
        let shown = returned.at >= unknown.invoked
            && model.shows(&unknown.input, &operation.input, &returned.output);
        shown.then_some(returned.at)
    });
    observations.min()
}
