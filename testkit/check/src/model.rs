//! The trait for specifications that histories are checked against.

use std::fmt::Debug;
use std::hash::Hash;

use crate::Operation;
use crate::versions::{Unclear, Versions};

/// The sequential specification of a service.
pub trait Model {
    /// A request.
    type Input;
    /// A response.
    type Output;
    /// The part of the service that operations of one key can see.
    type State: Clone + PartialEq + Hash + Debug;
    /// Operations of different keys neither see nor change each other's state.
    type Key: Clone + Ord + Hash + Debug;

    fn key(&self, input: &Self::Input) -> Self::Key;

    /// The state of a key before all operations.
    fn initial(&self) -> Self::State;

    /// Returns the state after `input` was executed with the response `output`, or `None` if a
    /// correct service would not respond this way. An unknown response matches any response.
    fn step(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State>;

    /// Whether the operation can have changed the state, given this response. Return `false` only
    /// if it changes no state at all: for reads, and for writes that report no effect.
    fn changes(&self, _input: &Self::Input, _output: Option<&Self::Output>) -> bool {
        true
    }

    /// Whether every response that is possible from `narrow` on is also possible from `wide` on.
    /// Return `true` only if certain, because the search uses this to prune.
    fn covers(&self, wide: &Self::State, narrow: &Self::State) -> bool {
        wide == narrow
    }

    /// Whether this response suggests that `input` took effect earlier. This is only a search hint
    /// for operations with an unknown outcome. The verdict does not depend on it.
    fn shows(&self, _input: &Self::Input, _asked: &Self::Input, _answer: &Self::Output) -> bool {
        false
    }

    /// Whether later responses can be expected to [show](Self::shows) that `input` took effect.
    /// This is only a search hint.
    fn leaves_signs(&self, _input: &Self::Input) -> bool {
        false
    }

    /// Whether `answer` to `asked` may depend on `write`, so that a counterexample needs both.
    /// Without a response, whether the effect of `asked` may depend on `write`. Return `false` only
    /// if certain. It allows smaller counterexamples.
    fn may_be_due_to(
        &self,
        _asked: &Self::Input,
        _answer: Option<&Self::Output>,
        _write: &Self::Input,
    ) -> bool {
        true
    }

    /// Whether the operation completely overwrote the previous state, given this response. Return
    /// `true` only if certain. It allows smaller counterexamples.
    fn replaces(&self, _input: &Self::Input, _output: &Self::Output) -> bool {
        false
    }

    /// The operation's position in its key's order, if the response reveals one, such as a
    /// revision. Operations that have a position took effect in that order.
    fn place(&self, _input: &Self::Input, _output: &Self::Output) -> Option<u64> {
        None
    }

    /// Determines the version that each operation of one key read and wrote. Requires that no value
    /// was written twice.
    /// Fails with [`Unclear`] if the values do not determine the versions. The default always fails.
    fn versions(
        &self,
        _operations: &[&Operation<Self::Input, Self::Output>],
    ) -> Result<Versions, Unclear> {
        Err(Unclear::Ambiguous("has no versions in this model".into()))
    }
}
