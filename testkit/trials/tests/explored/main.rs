//! Explores small clusters of every protocol. Each must pass with all rules, and fail when a rule
//! is disabled.

mod history;
mod narration;

use std::num::NonZeroUsize;
use std::time::Duration;

use synod_engine::Without;
use synod_explore::{Budget, End, Findings, Limits};
use synod_lab::Lab;
use synod_trials::models::{MODELS, Model, Size};

/// A rule, where it is missed soon, and what breaks without it.
struct Injected {
    protocol: &'static str,
    rule: &'static str,
    invariant: &'static str,
    /// An index into the protocol's [sizes](Model::sizes).
    size: usize,
}

const fn injected(
    protocol: &'static str,
    rule: &'static str,
    invariant: &'static str,
    size: usize,
) -> Injected {
    Injected { protocol, rule, invariant, size }
}

const INJECTED: [Injected; 9] = [
    injected("basic-paxos", "promises_are_kept", "Promises are kept", 0),
    injected("bully", "own_epochs", "One leader per epoch", 0),
    injected("failover", "one_vote_per_epoch", "One vote per epoch", 0),
    injected("fle", "quorum_of_votes", "A quorum elects", 1),
    injected("maximum", "own_epochs", "One leader per epoch", 0),
    injected("paxos", "accept_is_durable", "Only what is chosen is told", 1),
    injected("raft", "one_vote_per_term", "One Vote Per Term", 1),
    injected("ring", "highest_wins", "The highest wins", 0),
    injected("zab", "proposals_are_durable", "Acknowledged Entries Stay", 2),
];

fn explore(model: &Model, size: Size, missing: &[&str]) -> Findings {
    let rules = Without::named(model.rules, missing).expect("it is a rule");
    let limits = Limits { jobs: NonZeroUsize::MIN, states: 6000, time: Duration::from_secs(600) };
    model.cluster(size, rules).explore(limits, &mut |_| {})
}

/// Calls `look` for every protocol, each in its own thread.
fn each(look: impl Fn(Model) + Sync) {
    std::thread::scope(|scope| {
        for model in MODELS {
            let look = &look;
            scope.spawn(move || look(model));
        }
    });
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_disabled_rule_is_detected_only_where_expected() {
    each(|model| {
        let injected = INJECTED.iter().find(|injected| injected.protocol == model.name);
        let Injected { rule, invariant, size, .. } = injected.expect("every protocol has one");
        let size = model.sizes[*size];
        let sound = explore(&model, size, &[]);
        assert!(sound.broken.is_none(), "{}: {:?}", model.name, sound.broken);

        let broken = explore(&model, size, &[rule]).broken.expect(rule);
        assert!(matches!(&broken.end, End::Broken(it) if it.invariant == *invariant), "{broken:?}");
        let rules = Without::named(model.rules, &[rule]).expect("it is a rule");
        let much = Budget { timeouts: 99, crashes: 99, losses: 99, duplicates: 99, stalls: 99 };
        let again = Size { budget: much, is_settled: false, ..size };
        let again = model.cluster(again, rules).follow(&broken.commands).expect("it happened");
        assert_eq!(again.end, Some(broken.end), "{}", model.name);

        let link = model.link(size, Some(rule), &broken.commands);
        let state = Lab::new(vec![model.spec()]).execute(&link).expect(&link);
        assert_eq!(state["invariants"][0]["name"], *invariant, "{link}");
        assert_eq!(state["invariants"][0]["broken"]["step"], state["step"], "{link}");
    });
}

#[test]
fn the_link_of_a_late_violation_plays_on_to_it() {
    let (rule, model) = ("adopt_accepted", Model::named("basic-paxos").expect("it is a model"));
    let trail = explore(&model, model.sizes[0], &[rule]).broken.expect(rule);
    assert!(matches!(trail.end, End::Late(_)), "{trail:?}");
    let link = model.failure_link(model.sizes[0], Some(rule), &trail);
    let state = Lab::new(vec![model.spec()]).execute(&link).expect(&link);
    assert_eq!(state["invariants"][0]["name"], "Chosen once", "{link}");
    assert_eq!(state["invariants"][0]["broken"]["step"], state["step"], "{link}");
}

#[test]
#[ignore = "long: computes for most of a minute"]
fn states_with_equal_fingerprints_have_the_same_future() {
    each(|model| {
        for size in model.sizes {
            let twins = model.cluster(*size, Without::default()).twins(3000);
            assert_eq!(twins, None, "{} {size:?}", model.name);
        }
    });
}
