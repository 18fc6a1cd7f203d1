//! Tests of observers, and of nodes with a different voter set. Both get answers but are not
//! counted.

use std::collections::{BTreeMap, VecDeque};

use synod_election::fle::{State, Timer};
use synod_engine::Random;

use crate::fle::harness::{
    FleNode as _, FleOutputs as _, answer, asking, following, idle, leading, looking, vote, without,
};

const FOLLOWING: State = State::Following;
const LOOKING: State = State::Looking;
const OBSERVING: State = State::Observing;

#[test]
fn voters_only_without_it_worse_non_voters_are_considered() {
    let mut sound = idle(1, 3);
    sound.looks(5);
    assert_eq!(
        sound.receive(9, looking(1, vote(2, 4))).receivers(),
        [9],
        "answered, but not considered"
    );
    assert_eq!(sound.receive(9, following(1, vote(2, 4))).sent(), []);
    sound.receive(2, looking(1, vote(9, 4)));
    assert_eq!(sound.is(), (LOOKING, 1, Some(1)), "no candidate");
    let mut broken = without("voters_only", 1, 3);
    broken.looks(5);
    sound.receive(9, looking(4, vote(9, 4)));
    broken.receive(9, looking(4, vote(9, 4)));
    assert_eq!((sound.is().1, broken.is().1), (1, 4), "a non-voter's round is joined");
}

/// The unknown node may be the only one with the entry that removes it, so it still votes under the
/// previous membership. A node of equal standing must let it win the tie.
#[test]
fn a_non_voter_of_equal_standing_and_a_higher_id_is_voted_for() {
    let mut node = idle(2, 3);
    node.looks(5);
    node.receive(9, looking(1, vote(9, 5)));
    assert_eq!(node.is(), (LOOKING, 1, Some(9)));
}

/// An unknown node without a better candidate does not raise the round. A voter's report that it
/// follows such a node is ignored, and its earlier vote stands.
#[test]
fn only_votes_of_non_voters_that_beat_this_node_are_considered() {
    let mut node = idle(1, 3);
    node.looks(5);
    for lesser in [vote(2, 4), vote(1, 5)] {
        node.receive(9, looking(7, lesser));
        assert_eq!(node.is(), (LOOKING, 1, Some(1)));
    }
    node.receive(2, looking(1, vote(1, 5)));
    assert!(node.view().is_closing, "two of three vote for it");
    node.receive(2, following(1, vote(9, 4)));
    assert!(node.view().is_closing);
}

#[test]
fn a_better_non_voter_is_voted_for_but_not_counted() {
    let mut node = idle(1, 3);
    node.looks(5);
    let outcome = node.receive(9, looking(4, vote(9, 6)));
    assert_eq!(node.is(), (LOOKING, 4, Some(9)));
    assert_eq!(outcome.receivers(), [2, 3, 9], "the non-voter is answered with the current vote");
    assert_eq!(outcome.sent()[2].1, answer(4, vote(9, 6)));
    assert!(!node.view().is_closing, "9 is counted nowhere");
    node.receive(2, looking(4, vote(9, 6)));
    assert_eq!(node.fire(Timer::Finalize).elected(), Some((FOLLOWING, 9, 4)));
}

/// The voter may rightly vote for a node that this one no longer knows, which is a voter of the
/// previous membership. Votes of other rounds are not counted, so the two would never agree unless
/// this node adopts the round.
#[test]
fn a_voters_round_is_joined_whatever_its_vote() {
    let mut node = idle(2, 3);
    node.looks(5);
    let outcome = node.receive(3, looking(4, vote(9, 4)));
    assert_eq!(node.is(), (LOOKING, 4, Some(2)), "with its own vote");
    assert_eq!(outcome.receivers(), [1, 3]);
    node.receive(1, looking(4, vote(2, 5)));
    assert!(node.view().is_closing);
    assert_eq!(
        node.receive(3, looking(3, vote(9, 4))).receivers(),
        [3],
        "the lagging node is answered"
    );
    assert_eq!((node.is(), node.view().is_closing), ((LOOKING, 4, Some(2)), true));
}

#[test]
fn an_unknown_leader_is_joined_if_it_and_a_quorum_of_known_voters_confirm() {
    let mut node = idle(1, 3);
    node.looks(5);
    assert_eq!(node.receive(9, leading(4, vote(9, 6))).elected(), None);
    assert_eq!(node.receive(8, following(4, vote(9, 6))).elected(), None);
    assert_eq!(node.receive(2, following(4, vote(9, 6))).elected(), None);
    assert_eq!(node.receive(3, following(4, vote(9, 6))).elected(), Some((FOLLOWING, 9, 4)));
}

/// Voter 4 was added while node 3 was away; then node 1 died. Three of four are up. Nodes 2 and 4
/// have equal histories, so both vote for node 4, which node 3 does not know.
#[test]
fn a_voter_with_an_old_membership_votes_for_an_unknown_candidate() {
    let mut nodes = BTreeMap::from([(2, idle(2, 4)), (3, idle(3, 3)), (4, idle(4, 4))]);
    let mut flying = VecDeque::new();
    for (id, counter) in [(2, 9), (3, 5), (4, 9)] {
        let outputs = nodes.get_mut(&id).unwrap().looks(counter);
        flying.extend(outputs.sent().into_iter().map(|(to, notification)| (id, to, notification)));
    }
    while let Some((from, to, notification)) = flying.pop_front() {
        if let Some(node) = nodes.get_mut(&to) {
            let outputs = node.receive(from, notification);
            flying.extend(
                outputs.sent().into_iter().map(|(next, notification)| (to, next, notification)),
            );
        }
    }
    for (id, node) in &nodes {
        assert_eq!((node.is(), node.view().is_closing), ((LOOKING, 1, Some(4)), true), "{id}");
    }
}

#[test]
fn an_observer_asks_without_voting_and_learns_the_leader() {
    let mut observer = idle(9, 3);
    assert_eq!(observer.looks(99).sent(), [1, 2, 3].map(|voter| (voter, asking(1))));
    for voter in 1..=3 {
        let outcome = observer.receive(voter, looking(4, vote(3, 5)));
        assert_eq!((outcome.sent(), outcome.elected()), (vec![], None));
    }
    assert!(!observer.view().is_closing);
    assert_eq!(observer.fire(Timer::Notify).sent(), [1, 2, 3].map(|voter| (voter, asking(1))));
    observer.receive(3, leading(4, vote(3, 5)));
    let joined = observer.receive(1, following(4, vote(3, 5)));
    assert_eq!(joined.elected(), Some((OBSERVING, 3, 4)));
}

#[test]
fn an_observer_is_answered_at_once_in_any_round_by_all_voters() {
    let mut voter = idle(2, 3);
    voter.looks(5);
    assert_eq!(voter.receive(9, asking(8)).sent(), [(9, answer(1, vote(2, 5)))]);
    assert_eq!(voter.is(), (LOOKING, 1, Some(2)), "its round is of no matter");
    let mut observer = idle(8, 3);
    observer.looks(5);
    assert_eq!(observer.receive(9, asking(0)).sent(), []);
    assert_eq!(observer.receive(2, looking(0, vote(2, 5))).sent(), []);
}

/// Holds for any voter set, round and history on each node.
#[test]
fn nodes_that_disagree_on_the_voters_fall_silent() {
    let mut random = Random::new(1);
    for _ in 0..300 {
        let nodes = random.between(2, 6);
        let mut hands = BTreeMap::new();
        let mut flying = VecDeque::new();
        for id in 1..=nodes {
            let mut harness = idle(id, random.between(1, nodes));
            let rounds = random.between(1, 3);
            for _ in 0..rounds {
                let counter = random.between(1, 3) as u32;
                let outputs = harness.looks(counter);
                flying.extend(
                    outputs.sent().into_iter().map(|(to, notification)| (id, to, notification)),
                );
            }
            hands.insert(id, harness);
        }
        let mut messages = 0;
        while let Some((from, to, notification)) = flying.pop_front() {
            messages += 1;
            assert!(messages < 2000, "a storm among {nodes} nodes: {notification}");
            let outputs = hands.get_mut(&to).expect("a node").receive(from, notification);
            flying.extend(
                outputs.sent().into_iter().map(|(next, notification)| (to, next, notification)),
            );
        }
    }
}

/// ZooKeeper's rules allow a message storm: one node answers the other as a non-voter, the other
/// answers because its round is higher, and so on at network speed.
#[test]
fn an_answer_is_not_answered() {
    let mut old = idle(1, 4);
    let mut new = idle(5, 5);
    old.looks(5);
    new.looks(5);
    new.looks(5);
    let mut answers = old.receive(5, looking(2, vote(5, 4))).sent();
    assert_eq!(answers, [(5, answer(1, vote(1, 5)))]);
    answers = new.receive(1, answers[0].1).sent();
    assert_eq!(answers, []);
    assert_eq!(old.receive(2, answer(0, vote(2, 5))).sent(), [], "nor one of a voter that lags");
}

#[test]
fn notifications_of_observers_are_never_counted() {
    let mut node = idle(1, 3);
    node.looks(5);
    let observing = |round, vote| {
        let mut notification = following(round, vote);
        notification.state = OBSERVING;
        notification
    };
    node.receive(3, leading(1, vote(3, 4)));
    assert_eq!(node.receive(2, observing(1, vote(3, 4))).elected(), None);
    assert_eq!(node.receive(2, observing(1, vote(1, 5))).set(Timer::Finalize), None);
}
