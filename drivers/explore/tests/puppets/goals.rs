//! Tests that the explorer finds histories that never reach their goal.

use std::num::NonZeroUsize;
use std::time::Duration;

use synod_engine::NodeId;
use synod_explore::{End, Exploration, Goal, Limits, Scope};

use crate::puppet::{Order, Puppet, Word, puppets};

/// The failure of the shortest history that never reaches the goal.
fn end(orders: &[Order], is_reached: fn(&[(NodeId, &Puppet)]) -> bool) -> Option<End> {
    let goal = Some(Goal { is_reached, of: 1 });
    let scope = Scope { goal, ..puppets(2, orders) };
    let time = Duration::from_secs(60);
    let limits = Limits { jobs: NonZeroUsize::MIN, states: 1000, time };
    let found = Exploration::from(scope).explore(limits, &mut |_| {});
    found.broken.map(|trail| trail.end)
}

#[test]
fn a_cluster_that_never_goes_idle_is_checked_for_its_goal() {
    assert_eq!(end(&[Order::Send(Word::Hello)], |_| true), None);
    assert_eq!(end(&[Order::Send(Word::Ball)], |_| true), Some(End::Stuck));
}

#[test]
fn a_missing_timer_makes_the_goal_unreachable() {
    let is_reached = |nodes: &[(NodeId, &Puppet)]| nodes.iter().all(|node| node.1.shown.is_some());
    assert_eq!(end(&[Order::Wind], is_reached), None);
    // Both orders lead to the same engines: one of them would hide the other.
    for orders in [[Order::Wind, Order::Unwind], [Order::Unwind, Order::Wind]] {
        assert_eq!(end(&orders, is_reached), Some(End::Stuck), "{orders:?}");
    }
}
