//! Helpers for an election that is stepped by hand.

use synod_election::Elects;
use synod_stage::Stepper;

/// A node that has replayed `records` and has not started. All its messages and events must be held,
/// because an epoch is a promise.
pub(crate) fn recover<E: Elects>(
    config: E::Config,
    records: impl IntoIterator<Item = E::Record>,
) -> Stepper<E> {
    Stepper::recover(config, records).with_held_effects()
}

/// The node's leader and epoch.
pub(crate) fn leader_of<E: Elects>(node: &Stepper<E>) -> Option<(u64, u64)> {
    node.engine.leadership().map(|leadership| (leadership.leader.0, leadership.epoch.0))
}
