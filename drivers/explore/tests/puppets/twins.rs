//! Tests that the explorer detects a fingerprint that omits relevant state.

use synod_engine::NodeId;
use synod_explore::{Budget, Exploration, Scope};

use crate::puppet::{Order, puppets};

fn taker(is_notified: bool) -> Exploration {
    Exploration::from(Scope {
        nodes: vec![(NodeId(1), is_notified)],
        budget: Budget { timeouts: 1, ..Budget::NONE },
        ..puppets(1, &[Order::Take(1), Order::Take(2)])
    })
}

#[test]
fn state_missing_from_a_fingerprint_is_detected() {
    assert_eq!(taker(true).twins(100), None);
    let twins = taker(false).twins(100).expect("the last of two is the first of the other");
    assert_eq!(twins, [["take(1)", "take(2)"], ["take(2)", "take(1)"]]);
}
