//! Invariant checkers that observe the steps of all nodes.

use alloc::string::String;

use crate::{Effect, Engine, Instant, NodeId, SmallMap};

/// Checks a protocol's invariants. The checker observes every node and keeps the history it needs.
///
/// Checking a step must cost in proportion to the change, which the step's effects describe. Checks
/// of the whole state belong in [`checkpoint`](Self::checkpoint). Methods that are not overridden
/// check nothing. The same checker serves the simulator, the explorer, the lab and the merged
/// traces of real clusters.
pub trait Invariants<E: Engine> {
    /// Called after each step.
    ///
    /// # Errors
    /// The [`Violation`], if the step broke an invariant.
    fn stepped(
        &mut self,
        step: &Stepped<'_, E>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let _ = (step, sometimes);
        Ok(())
    }

    /// Called when an effect of an earlier step takes place: a record becomes durable, a message
    /// leaves the node, an event reaches the local user, or a task starts. Effects lost in a crash
    /// never take place. After a crash, only performed effects bind the node.
    ///
    /// # Errors
    /// The [`Violation`], if the effect should not have taken place.
    fn performed(&mut self, node: NodeId, effect: &Effect<E>) -> Result<(), Violation> {
        let _ = (node, effect);
        Ok(())
    }

    /// Called after a restart, when `engine` is rebuilt from its durable records but not yet
    /// started.
    ///
    /// # Errors
    /// The [`Violation`], if the node lost what it had promised.
    fn recovered(&mut self, node: NodeId, engine: &E) -> Result<(), Violation> {
        let _ = (node, engine);
        Ok(())
    }

    /// Called when a stopped node loses all its data, as when its directory is emptied. The node
    /// restarts as a new incarnation. Its promises no longer hold, and the checker must forget its
    /// history.
    fn wiped(&mut self, node: NodeId) {
        let _ = node;
    }

    /// Called periodically and at the end of a run. May check all state, at any cost.
    ///
    /// # Errors
    /// The [`Violation`], if the nodes contradict each other.
    fn checkpoint<'a>(
        &mut self,
        nodes: &mut dyn Iterator<Item = (NodeId, &'a E)>,
    ) -> Result<(), Violation>
    where
        E: 'a,
    {
        let _ = nodes;
        Ok(())
    }
}

/// A completed step of one node.
pub struct Stepped<'a, E: Engine> {
    /// The node that took the step.
    pub node: NodeId,
    /// The time of the step, on the node's own clock.
    pub now: Instant,
    /// The effects of the step.
    pub effects: &'a [Effect<E>],
    /// The engine after the step.
    pub after: &'a E,
}

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{invariant} is violated: {detail}")]
pub struct Violation {
    /// The invariant's name in the protocol's guide.
    pub invariant: &'static str,
    /// The nodes and values involved.
    pub detail: String,
}

/// Returns a violation of `invariant` unless `holds`. It is no part of the stable interface.
#[doc(hidden)]
pub fn ensure(
    holds: bool,
    invariant: &'static str,
    detail: impl FnOnce() -> String,
) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { invariant, detail: detail() }) }
}

/// Counters of coverage points. A batch of runs that never reached a point has not tested it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sometimes(SmallMap<&'static str, u64>);

impl Sometimes {
    /// Increments the count of `point`.
    pub fn reached(&mut self, point: &'static str) {
        *self.0.entry(point).or_default() += 1;
    }

    /// The number of times that `point` was reached.
    #[must_use]
    pub fn count(&self, point: &str) -> u64 {
        self.0.get(point).copied().unwrap_or(0)
    }

    /// All points reached, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.iter().map(|(point, count)| (*point, *count))
    }

    /// Adds the counts of another batch.
    pub fn merge(&mut self, other: &Self) {
        for (point, count) in other.iter() {
            *self.0.entry(point).or_default() += count;
        }
    }
}
