//! Tests that the invariant checker finds real violations and no others. Also tests formatting and
//! fingerprints.

use synod_election::fle::{Config, Event, Round, Rules, Safety, State, Timer};
use synod_engine::quorum::Voters;
use synod_engine::{Instant, Invariants, NodeId, Sometimes, Stepped, Violation};

use crate::fle::harness::{
    FleNode as _, Harness, answer, following, idle, leading, looking, vote, without,
};

/// Runs the checker on this node's current state.
fn step<R: Rules>(safety: &mut Safety, node: u64, harness: &Harness<R>) -> Result<(), Violation> {
    step_and_count(safety, node, harness).map(drop)
}

/// Like `step`, but returns the coverage points reached.
fn step_and_count<R: Rules>(
    safety: &mut Safety,
    node: u64,
    harness: &Harness<R>,
) -> Result<Vec<&'static str>, Violation> {
    let (node, now) = (NodeId(node), Instant::START);
    let (stepped, mut sometimes) =
        (Stepped { node, now, effects: &[], after: &harness.engine }, Sometimes::default());
    safety.stepped(&stepped, &mut sometimes)?;
    Ok(sometimes.iter().map(|(point, _)| point).collect())
}

fn found(result: Result<(), Violation>) -> Option<&'static str> {
    result.err().map(|violation| violation.invariant)
}

/// One of three nodes, looking in `round` with a vote for `leader`.
fn voting(node: u64, round: u64, leader: u64, counter: u32) -> Harness {
    let mut harness = idle(node, 3);
    (0..round).for_each(|_| drop(harness.looks(1)));
    harness.receive(2, looking(round, vote(leader, counter)));
    assert_eq!(harness.is(), (State::Looking, round, Some(leader)));
    harness
}

#[test]
fn a_decreasing_vote_is_detected() {
    let mut safety = Safety::default();
    assert_eq!(step(&mut safety, 1, &voting(1, 2, 3, 7)), Ok(()));
    assert_eq!(step(&mut safety, 1, &voting(1, 2, 3, 7)), Ok(()), "the same");
    let falls = step(&mut safety.clone(), 1, &voting(1, 2, 3, 6));
    assert_eq!(found(falls), Some("Votes rise"));
    assert_eq!(step(&mut safety.clone(), 1, &voting(1, 2, 3, 8)), Ok(()));
    assert_eq!(step(&mut safety.clone(), 2, &voting(2, 2, 3, 6)), Ok(()), "of another node");
}

#[test]
fn a_decreasing_round_is_detected_unless_the_node_restarted() {
    let mut safety = Safety::default();
    assert_eq!(step(&mut safety, 1, &voting(1, 3, 3, 7)), Ok(()));
    let earlier = voting(1, 2, 3, 9);
    assert_eq!(found(step(&mut safety.clone(), 1, &earlier)), Some("Votes rise"));
    safety.recovered(NodeId(1), &earlier.engine).unwrap();
    assert_eq!(step(&mut safety, 1, &earlier), Ok(()));
    assert_eq!(step(&mut safety, 1, &voting(1, 4, 3, 2)), Ok(()), "a later round starts over");
}

#[test]
fn a_vote_below_the_own_standing_is_detected() {
    let mut harness = without("standing_before_id", 1, 3);
    harness.looks(9);
    harness.receive(3, looking(1, vote(3, 4)));
    let below = step(&mut Safety::default(), 1, &harness);
    assert_eq!(found(below), Some("Nobody votes below himself"));
}

#[test]
fn a_leader_without_a_quorum_is_detected() {
    let mut alone = without("quorum_of_votes", 3, 3);
    let mut safety = Safety::default();
    alone.looks(5);
    assert_eq!(step(&mut safety, 3, &alone), Ok(()));
    alone.fire(Timer::Finalize);
    assert_eq!(found(step(&mut safety.clone(), 3, &alone)), Some("A quorum elects"));
    for (round, leader, elects) in [(1, 3, true), (2, 3, false), (1, 2, false)] {
        let mut safety = safety.clone();
        let mut other = idle(1, 3);
        (0..round).for_each(|_| drop(other.looks(1)));
        other.receive(2, looking(round, vote(leader, 5)));
        assert_eq!(step(&mut safety, 1, &other), Ok(()));
        let result = step(&mut safety, 3, &alone);
        assert_eq!(result.is_ok(), elects, "round {round}, leader {leader}");
        assert_eq!(step(&mut safety, 3, &alone), Ok(()), "it is news once");
    }
}

#[test]
fn joining_a_leader_without_a_quorum_is_detected() {
    let mut safety = Safety::default();
    let mut late = without("quorum_follows", 1, 3);
    late.looks(1);
    assert_eq!(step(&mut safety, 1, &late), Ok(()));
    late.receive(3, leading(7, vote(3, 5)));
    assert_eq!(found(step(&mut safety.clone(), 1, &late)), Some("A quorum elects"));
    // Nodes 2 and 3 have settled on leader 3, as reported by their outer engines.
    for id in [2, 3] {
        let mut settled = idle(id, 3);
        settled.looks(1);
        assert_eq!(step(&mut safety, id, &settled), Ok(()));
        settled.is_led(3, 1);
        assert_eq!(step(&mut safety, id, &settled), Ok(()));
    }
    assert_eq!(step(&mut safety, 1, &late), Ok(()));
}

#[test]
fn joining_a_non_voter_with_an_older_history_is_detected() {
    let mut safety = Safety::default();
    for other in [2, 3] {
        let mut settled = idle(other, 3);
        settled.looks(1);
        assert_eq!(step(&mut safety, other, &settled), Ok(()));
        settled.is_led(9, 1);
        assert_eq!(step(&mut safety, other, &settled), Ok(()));
    }
    let mut harness = without("voters_only", 1, 3);
    harness.looks(5);
    assert_eq!(step(&mut safety, 1, &harness), Ok(()));
    harness.receive(9, leading(7, vote(9, 4)));
    for other in [2, 3] {
        harness.receive(other, following(7, vote(9, 4)));
    }
    assert_eq!((harness.is().0, harness.is().2), (State::Following, Some(9)));
    let non_member = step(&mut safety, 1, &harness);
    assert_eq!(found(non_member), Some("Voters lead, voters follow"));
}

#[test]
fn a_violation_shows_the_old_and_the_new_state() {
    let mut safety = Safety::default();
    step(&mut safety, 1, &voting(1, 2, 3, 7)).unwrap();
    let falls = step(&mut safety, 1, &voting(1, 2, 3, 6)).unwrap_err();
    assert_eq!(falls.detail, "n1 went from n3 (epoch 1, zxid 1.7) to n3 (epoch 1, zxid 1.6)");
}

/// A voter may elect an unknown node that outranks it, since that node may be a voter by now.
#[test]
fn electing_a_better_non_voter_is_allowed() {
    for counter in [5, 6] {
        let mut safety = Safety::default();
        let mut hands = [1, 2, 3].map(|id| idle(id, 3));
        for (harness, id) in hands.iter_mut().zip(1..) {
            harness.looks(5);
            harness.receive(id % 3 + 1, looking(1, vote(9, counter)));
            assert_eq!(step(&mut safety, id, harness), Ok(()));
        }
        hands[0].fire(Timer::Finalize);
        assert_eq!(hands[0].is(), (State::Following, 1, Some(9)));
        assert_eq!(step(&mut safety, 1, &hands[0]), Ok(()));
    }
}

/// Two peers follow this node, although it has not confirmed that it leads.
#[test]
fn a_voter_or_observer_that_follows_itself_is_detected() {
    for (id, state) in [(1, State::Following), (9, State::Observing)] {
        let mut safety = Safety::default();
        for other in [2, 3] {
            let mut settled = idle(other, 3);
            settled.looks(1);
            assert_eq!(step(&mut safety, other, &settled), Ok(()));
            settled.is_led(id, 1);
            assert_eq!(step(&mut safety, other, &settled), Ok(()));
        }
        let mut harness = without("leader_confirms", id, 3);
        harness.looks(5);
        assert_eq!(step(&mut safety, id, &harness), Ok(()));
        for other in [2, 3] {
            harness.receive(other, following(7, vote(id, 6)));
        }
        assert_eq!((harness.is().0, harness.is().2), (state, Some(id)));
        let itself = step(&mut safety, id, &harness);
        assert_eq!(found(itself), Some("Voters lead, voters follow"), "{state}");
    }
}

#[test]
fn coverage_points_of_looking_nodes_are_counted() {
    let mut alone = idle(1, 5);
    alone.looks(5);
    let mut polled = idle(1, 3);
    polled.looks(5);
    polled.receive(2, looking(1, vote(3, 7)));
    assert!(polled.view().is_closing && !alone.view().is_closing);
    let mut better = idle(1, 5);
    better.looks(5);
    better.receive(2, looking(1, vote(3, 8)));
    let reaches = |from: &Harness, to: &Harness| {
        let mut safety = Safety::default();
        step(&mut safety, 1, from).unwrap();
        step_and_count(&mut safety, 1, to).unwrap()
    };
    assert_eq!(reaches(&alone, &alone), [""; 0], "nothing new");
    assert_eq!(reaches(&alone, &better), ["a better vote adopted"]);
    let reopened = ["a better vote adopted", "the poll was opened again"];
    assert_eq!(reaches(&polled, &better), reopened);
    let [later, equal, worse] = [(3, 9), (3, 8), (3, 7)].map(|(leader, counter)| {
        let mut harness = voting(1, 2, leader, counter);
        harness.looks_among(1, Voters::new([1, 2, 3].map(NodeId)).into());
        harness.receive(2, looking(3, vote(leader, counter)));
        harness
    });
    let before = voting(1, 2, 3, 8);
    assert_eq!(reaches(&before, &later), [""; 0], "another round, a better vote");
    assert_eq!(reaches(&before, &equal), [""; 0]);
    assert_eq!(reaches(&before, &worse), ["a vote given up for a new round"]);
}

#[test]
fn the_way_a_leader_was_found_is_counted() {
    let mut safety = Safety::default();
    let mut hands = [1, 2, 3].map(|id| idle(id, 3));
    let mut observer = idle(9, 3);
    for (harness, id) in hands.iter_mut().zip(1..) {
        harness.looks(5);
        for other in 1..=3 {
            harness.receive(other, looking(1, vote(3, 5)));
        }
        step(&mut safety, id, harness).unwrap();
    }
    observer.looks(5);
    step(&mut safety, 9, &observer).unwrap();
    let polled = ["elected by the poll"];
    for id in [3, 2] {
        hands[id - 1].fire(Timer::Finalize);
        assert_eq!(step_and_count(&mut safety, id as u64, &hands[id - 1]).unwrap(), polled);
    }
    for harness in [&mut hands[0], &mut observer] {
        harness.receive(3, leading(1, vote(3, 5)));
        harness.receive(2, following(1, vote(3, 5)));
    }
    // Node 1 also has a quorum of votes, so the poll is what is counted.
    assert_eq!(step_and_count(&mut safety, 1, &hands[0]).unwrap(), polled);
    let joined = ["an observer found the leader", "joined a sitting leader"];
    assert_eq!(step_and_count(&mut safety, 9, &observer).unwrap(), joined);
}

/// Node 3 elects itself and restarts. Node 2, unaware of that, is elected in the same round.
#[test]
fn two_leaders_are_counted_only_within_one_round() {
    for (round, reached) in [(1, true), (2, false)] {
        let mut safety = Safety::default();
        let mut leads = |id: u64, round: u64| {
            for voter in [1, id] {
                let mut harness = idle(voter, 3);
                (0..round).for_each(|_| drop(harness.looks(1)));
                harness.receive(if voter == 1 { id } else { 1 }, looking(round, vote(id, 5)));
                safety.recovered(NodeId(voter), &harness.engine).unwrap();
                step(&mut safety, voter, &harness).unwrap();
                if voter == id {
                    harness.fire(Timer::Finalize);
                    assert_eq!(harness.is().0, State::Leading);
                    let points = step_and_count(&mut safety, id, &harness).unwrap();
                    return points.contains(&"two leaders in one round");
                }
            }
            unreachable!("the second of the two leads")
        };
        assert!(!leads(3, 1));
        assert_eq!(leads(2, round), reached);
    }
}

#[test]
fn states_that_differ_have_other_fingerprints() {
    let mut harness = idle(1, 3);
    let mut seen = vec![harness.fingerprint()];
    let mut differs = |harness: &Harness| {
        assert!(!seen.contains(&Harness::fingerprint(harness)));
        seen.push(Harness::fingerprint(harness));
    };
    harness.looks(5);
    differs(&harness);
    harness.receive(2, looking(1, vote(2, 5)));
    differs(&harness);
    harness.fire(Timer::Notify);
    differs(&harness);
    harness.fire(Timer::Finalize);
    differs(&harness);
}

#[test]
fn events_are_displayed_in_words() {
    let event = |state| Event::Elected { state, vote: vote(3, 5), round: Round(2) };
    assert_eq!(event(State::Leading).to_string(), "leads, elected in round 2");
    let follows = "is following n3 (epoch 1, zxid 1.5), elected in round 2";
    assert_eq!(event(State::Following).to_string(), follows);
    for (text, words) in [
        (looking(2, vote(3, 5)), "looking, round 2: n3 (epoch 1, zxid 1.5)"),
        (answer(2, vote(3, 5)), "looking, round 2: n3 (epoch 1, zxid 1.5)"),
        (leading(2, vote(3, 5)), "leading, round 2"),
        (following(2, vote(3, 5)), "following n3 (epoch 1, zxid 1.5), round 2"),
    ] {
        assert_eq!(text.to_string(), words);
    }
}

#[test]
fn timeouts_are_limited_to_a_day() {
    const DAY: u64 = 86_400_000;
    let config = || Config::new(NodeId(1), Voters::new([NodeId(1)]));
    let longest = Config { finalize_ms: DAY, notify_min_ms: DAY, notify_max_ms: DAY, ..config() };
    assert_eq!(longest.check(), Ok(()));
    let error = Config { finalize_ms: DAY + 1, ..config() }.check().unwrap_err();
    assert_eq!(error.to_string(), "finalize_ms must be at most a day");
    assert!(Config { notify_max_ms: DAY + 1, ..config() }.check().is_err());
}
