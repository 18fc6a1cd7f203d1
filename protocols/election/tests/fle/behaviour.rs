//! Tests each documented behaviour of ZooKeeper's election (`FastLeaderElection`, its TLA+
//! specification, and Medeiros 2012, section 3.2), and the effect of removing each rule.

use std::time::Duration;

use synod_election::fle::{State, Timer, Vote, Zxid};
use synod_engine::quorum::{Quorum, Voters};
use synod_engine::{Input, Message, NodeId};

use crate::fle::harness::{
    FleNode as _, FleOutputs as _, answer, following, idle, leading, looking, vote, without,
};

const LOOKING: State = State::Looking;
const FOLLOWING: State = State::Following;
const LEADING: State = State::Leading;
const OBSERVING: State = State::Observing;

#[test]
fn a_looking_node_raises_its_round_votes_for_itself_and_notifies_all_voters() {
    let mut node = idle(2, 3);
    let outputs = node.looks(5);
    let notification = looking(1, vote(2, 5));
    assert_eq!(outputs.sent(), [(1, notification), (3, notification)]);
    assert_eq!(node.is(), (LOOKING, 1, Some(2)));
    node.looks(6);
    assert_eq!(node.is(), (LOOKING, 2, Some(2)));
}

#[test]
fn a_node_without_a_standing_looks_with_an_empty_history() {
    let mut node = idle(2, 3);
    node.step(Input::Start);
    let empty = Vote { epoch: 0, zxid: Zxid::ZERO, leader: NodeId(2) };
    assert_eq!(node.view().vote, Some(empty));
}

#[test]
fn a_node_that_never_looked_ignores_messages() {
    let mut node = idle(1, 3);
    assert_eq!(node.receive(2, looking(1, vote(2, 5))).sent(), []);
    assert_eq!(node.open_link(2).sent(), []);
    assert_eq!(node.is(), (LOOKING, 0, None));
}

#[test]
fn a_better_vote_is_adopted_and_sent_on_and_a_worse_one_is_not() {
    let mut node = idle(2, 5);
    node.looks(5);
    let better = node.receive(1, looking(1, vote(1, 6)));
    assert_eq!(better.receivers(), [1, 3, 4, 5]);
    assert_eq!(better.sent()[0].1, looking(1, vote(1, 6)));
    let worse = node.receive(3, looking(1, vote(3, 5)));
    assert_eq!(worse.sent(), []);
    assert_eq!(node.is(), (LOOKING, 1, Some(1)));
    assert_eq!(node.receive(3, looking(1, vote(3, 6))).receivers(), [1, 3, 4, 5], "the higher id");
}

/// The peer began to look after the better vote arrived, so it would otherwise wait for the next
/// repetition.
#[test]
fn a_worse_vote_is_answered_once_it_is_repeated() {
    let mut node = idle(2, 5);
    node.looks(5);
    node.fire(Timer::Notify);
    let worse = node.receive(3, looking(1, vote(3, 4)));
    assert_eq!(worse.sent(), [(3, answer(1, vote(2, 5)))]);
    assert_eq!(node.receive(4, looking(1, vote(2, 5))).sent(), [], "the same vote");
}

#[test]
fn standing_before_id_without_it_a_high_id_beats_a_long_history() {
    let mut sound = idle(1, 5);
    sound.looks(9);
    sound.receive(5, looking(1, vote(5, 3)));
    assert_eq!(sound.is().2, Some(1));
    let mut broken = without("standing_before_id", 1, 5);
    broken.looks(9);
    broken.receive(5, looking(1, vote(5, 3)));
    assert_eq!(broken.is().2, Some(5));
}

#[test]
fn a_quorum_of_equal_votes_elects_after_the_finalize_wait() {
    let mut node = idle(3, 5);
    node.looks(5);
    assert_eq!(node.receive(1, looking(1, vote(3, 5))).set(Timer::Finalize), None);
    assert_eq!(node.receive(4, looking(1, vote(4, 4))).set(Timer::Finalize), None);
    let wait = node.receive(2, looking(1, vote(3, 5))).set(Timer::Finalize);
    assert_eq!(wait, Some(Duration::from_millis(200)));
    let ended = node.fire(Timer::Finalize);
    assert_eq!(ended.elected(), Some((LEADING, 3, 1)));
    assert!(ended.cancelled(Timer::Notify));
    assert_eq!(node.is(), (LEADING, 1, Some(3)));
}

#[test]
fn a_node_follows_the_candidate_that_a_quorum_voted_for() {
    let mut node = idle(1, 3);
    node.looks(5);
    node.receive(3, looking(1, vote(3, 5)));
    assert_eq!(node.fire(Timer::Finalize).elected(), Some((FOLLOWING, 3, 1)));
    assert_eq!(node.is(), (FOLLOWING, 1, Some(3)));
    assert!(node.engine.is_polled());
    node.is_led(3, 2);
    assert!(!node.engine.is_polled(), "more than votes speak for it");
}

#[test]
fn equal_votes_do_not_prolong_the_finalize_wait() {
    let mut node = idle(3, 5);
    node.looks(5);
    node.receive(1, looking(1, vote(3, 5)));
    node.receive(2, looking(1, vote(3, 5)));
    let more = node.receive(2, looking(1, vote(3, 5)));
    assert_eq!((more.set(Timer::Finalize), more.cancelled(Timer::Finalize)), (None, false));
    assert!(node.view().is_closing);
}

#[test]
fn quorum_of_votes_without_it_one_elects_itself() {
    let mut sound = idle(1, 3);
    assert_eq!(sound.looks(5).set(Timer::Finalize), None);
    assert_eq!(sound.fire(Timer::Finalize).elected(), None);
    let mut broken = without("quorum_of_votes", 1, 3);
    broken.looks(5);
    assert_eq!(broken.fire(Timer::Finalize).elected(), Some((LEADING, 1, 1)));
}

#[test]
fn finalize_wait_without_it_the_second_of_three_does_not_wait_for_the_third() {
    let mut broken = without("finalize_wait", 2, 3);
    broken.looks(5);
    let wait = broken.receive(1, looking(1, vote(2, 5))).set(Timer::Finalize);
    assert_eq!(wait, Some(Duration::ZERO));
}

#[test]
fn better_vote_reopens_without_it_the_best_node_rejects_the_elected_leader() {
    let mut sound = idle(2, 3);
    sound.looks(5);
    sound.receive(1, looking(1, vote(2, 5)));
    let better = sound.receive(3, looking(1, vote(3, 5)));
    assert!(better.cancelled(Timer::Finalize));
    assert_eq!(better.receivers(), [1, 3]);
    let wait = better.set(Timer::Finalize);
    assert_eq!(
        wait,
        Some(Duration::from_millis(200)),
        "2 and 3 are a quorum, so the wait restarts"
    );
    assert_eq!(sound.fire(Timer::Finalize).elected(), Some((FOLLOWING, 3, 1)));
    let mut broken = without("better_vote_reopens", 2, 3);
    broken.looks(5);
    broken.receive(1, looking(1, vote(2, 5)));
    broken.receive(3, looking(1, vote(3, 5)));
    assert_eq!(broken.fire(Timer::Finalize).elected(), Some((LEADING, 2, 1)));
}

#[test]
fn a_voter_of_the_quorum_that_leaves_it_ends_the_wait() {
    let mut node = idle(3, 5);
    node.looks(5);
    node.receive(1, looking(1, vote(3, 5)));
    node.receive(2, looking(1, vote(3, 5)));
    let left = node.receive(2, following(0, vote(4, 9)));
    assert!(left.cancelled(Timer::Finalize) && !node.view().is_closing);
    assert_eq!(node.fire(Timer::Finalize).elected(), None);
}

#[test]
fn a_vote_superseded_by_the_same_voter_no_longer_counts() {
    let mut node = idle(3, 3);
    node.looks(5);
    node.receive(1, looking(1, vote(3, 5)));
    node.receive(1, looking(1, vote(1, 5)));
    assert!(node.view().is_closing);
    node.receive(1, looking(2, vote(1, 5)));
    assert_eq!(
        (node.is(), node.view().is_closing),
        ((LOOKING, 2, Some(3)), false),
        "another round"
    );
}

#[test]
fn votes_match_round_without_it_votes_of_a_past_round_elect() {
    let late = || looking(1, vote(3, 5));
    let mut sound = idle(3, 3);
    sound.looks(5);
    sound.looks(5);
    sound.receive(1, late());
    assert!(!sound.view().is_closing);
    let mut broken = without("votes_match_round", 3, 3);
    broken.looks(5);
    broken.looks(5);
    broken.receive(1, late());
    assert!(broken.view().is_closing);
}

#[test]
fn a_better_vote_of_a_past_round_is_ignored() {
    let mut node = idle(1, 3);
    node.looks(5);
    node.looks(5);
    node.receive(3, looking(1, vote(3, 9)));
    assert_eq!(node.is(), (LOOKING, 2, Some(1)));
}

#[test]
fn a_higher_round_clears_the_votes_and_restarts_from_the_better_vote() {
    let mut node = idle(2, 5);
    node.looks(5);
    node.receive(1, looking(1, vote(2, 5)));
    let raised = node.receive(3, looking(4, vote(3, 6)));
    assert_eq!(node.is(), (LOOKING, 4, Some(3)));
    assert_eq!(raised.receivers(), [1, 3, 4, 5]);
    node.receive(4, looking(7, vote(4, 1)));
    assert_eq!(node.is(), (LOOKING, 7, Some(2)), "its own is better than 4's");
    node.receive(5, looking(7, vote(2, 5)));
    assert!(!node.view().is_closing, "1's vote was of round 1");
}

#[test]
fn higher_round_restarts_without_it_a_vote_for_the_dead_is_carried_on() {
    let mut sound = idle(2, 3);
    sound.looks(5);
    sound.receive(3, looking(1, vote(3, 9)));
    sound.receive(1, looking(2, vote(1, 4)));
    assert_eq!(sound.is(), (LOOKING, 2, Some(2)));
    let mut broken = without("higher_round_restarts", 2, 3);
    broken.looks(5);
    broken.receive(3, looking(1, vote(3, 9)));
    broken.receive(1, looking(2, vote(1, 4)));
    assert_eq!(broken.is(), (LOOKING, 2, Some(3)));
}

#[test]
fn lower_round_is_answered_without_it_a_laggard_waits_for_the_next_repetition() {
    let mut sound = idle(2, 3);
    sound.looks(5);
    sound.looks(5);
    assert_eq!(sound.receive(1, looking(1, vote(1, 5))).sent(), [(1, answer(2, vote(2, 5)))]);
    assert_eq!(sound.receive(1, looking(2, vote(1, 5))).sent(), [], "of the same round");
    assert_eq!(sound.receive(1, following(1, vote(3, 5))).sent(), [], "does not look");
    let mut broken = without("lower_round_is_answered", 2, 3);
    broken.looks(5);
    broken.looks(5);
    assert_eq!(broken.receive(1, looking(1, vote(1, 5))).sent(), []);
}

#[test]
fn settled_answers_without_it_a_late_joiner_learns_nothing() {
    let mut sound = idle(1, 3);
    sound.looks(5);
    sound.receive(2, looking(1, vote(2, 5)));
    sound.fire(Timer::Finalize);
    assert_eq!(sound.receive(3, looking(9, vote(3, 9))).sent(), [(3, following(1, vote(2, 5)))]);
    assert_eq!(sound.is(), (FOLLOWING, 1, Some(2)), "it does not care for better votes any more");
    assert_eq!(sound.receive(2, leading(1, vote(2, 5))).sent(), [], "who leads does not ask");
    let mut broken = without("settled_answers", 1, 3);
    broken.looks(5);
    broken.receive(2, looking(1, vote(2, 5)));
    broken.fire(Timer::Finalize);
    assert_eq!(broken.receive(3, looking(9, vote(3, 9))).sent(), []);
}

#[test]
fn a_late_joiner_joins_the_leader_that_a_quorum_follows_in_its_round() {
    let mut node = idle(5, 5);
    node.looks(9);
    assert_eq!(node.receive(1, following(7, vote(3, 5))).elected(), None);
    assert_eq!(node.receive(3, leading(7, vote(3, 5))).elected(), None);
    let joined = node.receive(2, following(7, vote(3, 5)));
    assert_eq!(joined.elected(), Some((FOLLOWING, 3, 7)));
    assert!(joined.cancelled(Timer::Notify));
    assert_eq!(node.is(), (FOLLOWING, 7, Some(3)));
}

#[test]
fn nodes_that_joined_differently_report_the_same_leader_in_the_same_epoch() {
    // ZOOKEEPER-1732: followers of one leader that found it in different rounds, or when its history
    // was shorter, must not keep a late joiner out for ever.
    let found = |counter, epoch| Vote { epoch, ..vote(3, counter) };
    let mut node = idle(5, 5);
    node.looks(9);
    node.receive(1, following(7, found(5, 2)));
    node.receive(2, following(4, found(4, 2)));
    assert_eq!(node.receive(3, leading(6, found(5, 2))).elected(), Some((FOLLOWING, 3, 6)));
    let mut node = idle(5, 5);
    node.looks(9);
    node.receive(1, following(7, found(5, 1)));
    node.receive(2, following(7, found(5, 2)));
    assert_eq!(node.receive(3, leading(7, found(5, 2))).elected(), None, "another leadership");
}

#[test]
fn an_established_epoch_is_reported_with_the_leader() {
    let mut node = idle(3, 3);
    node.looks(5);
    node.receive(1, looking(1, vote(3, 5)));
    node.fire(Timer::Finalize);
    let outcome = node.is_led(3, 8);
    assert_eq!((outcome.sent(), outcome.elected()), (vec![], None));
    let answer = node.receive(2, looking(1, vote(2, 5))).sent();
    assert_eq!(answer, [(2, leading(1, Vote { epoch: 8, ..vote(3, 5) }))]);
}

#[test]
fn a_node_that_is_assigned_a_leader_stops_looking_and_reports_it() {
    let led = |leader| Vote { epoch: 8, zxid: Zxid::new(8, 0), leader: NodeId(leader) };
    let mut node = idle(3, 3);
    node.looks(5);
    let outcome = node.is_led(1, 8);
    assert!(outcome.cancelled(Timer::Notify) && outcome.cancelled(Timer::Finalize));
    assert_eq!((outcome.elected(), node.is()), (None, (FOLLOWING, 1, Some(1))));
    assert_eq!(node.receive(2, looking(1, vote(2, 5))).sent(), [(2, following(1, led(1)))]);
    node.is_led(3, 8);
    assert_eq!(node.receive(2, looking(1, vote(2, 5))).sent(), [(2, leading(1, led(3)))]);
    assert_eq!(node.is_led(1, 9).sent(), [], "it has handed over");
    assert_eq!(node.is().0, FOLLOWING);
    let mut observer = idle(9, 3);
    observer.looks(5);
    observer.is_led(1, 8);
    assert_eq!(observer.is(), (OBSERVING, 1, Some(1)));
}

#[test]
fn quorum_follows_without_it_a_leader_that_lost_its_quorum_is_joined() {
    let mut sound = idle(5, 5);
    sound.looks(9);
    sound.receive(1, following(7, vote(3, 5)));
    assert_eq!(sound.receive(3, leading(7, vote(3, 5))).elected(), None);
    let mut broken = without("quorum_follows", 5, 5);
    broken.looks(9);
    assert_eq!(broken.receive(3, leading(7, vote(3, 5))).elected(), Some((FOLLOWING, 3, 7)));
}

#[test]
fn leader_confirms_without_it_a_dead_leader_is_joined_again_and_again() {
    let mut sound = idle(5, 5);
    sound.looks(9);
    for from in [1, 2, 4] {
        assert_eq!(sound.receive(from, following(7, vote(3, 5))).elected(), None);
    }
    assert_eq!(sound.receive(3, looking(1, vote(3, 5))).elected(), None, "it has restarted");
    let mut broken = without("leader_confirms", 5, 5);
    broken.looks(9);
    broken.receive(1, following(7, vote(3, 5)));
    broken.receive(2, following(7, vote(3, 5)));
    let joined = broken.receive(4, following(7, vote(3, 5))).elected();
    assert!(matches!(joined, Some((FOLLOWING, 3, _))));
}

#[test]
fn notifications_from_before_this_look_do_not_count() {
    let mut node = idle(5, 5);
    node.looks(9);
    node.receive(1, following(7, vote(3, 5)));
    node.receive(2, following(7, vote(3, 5)));
    node.looks(9);
    assert_eq!(node.receive(3, leading(7, vote(3, 5))).elected(), None);
}

#[test]
fn a_former_follower_is_not_counted() {
    let mut node = idle(5, 5);
    node.looks(9);
    node.receive(1, following(7, vote(3, 5)));
    node.receive(2, following(7, vote(3, 5)));
    node.receive(2, looking(8, vote(2, 5)));
    assert_eq!(node.receive(3, leading(7, vote(3, 5))).elected(), None);
}

#[test]
fn a_node_that_others_follow_leads_only_by_a_quorum_of_its_round() {
    // The node has restarted, and its peers still follow it from before the restart.
    let mut node = idle(3, 3);
    node.looks(5);
    node.receive(1, following(7, vote(3, 5)));
    assert_eq!(node.receive(2, following(7, vote(3, 5))).elected(), None);
    assert!(!node.view().is_closing);
    node.receive(2, following(1, vote(3, 5)));
    assert_eq!(node.fire(Timer::Finalize).elected(), Some((LEADING, 3, 1)));
}

#[test]
fn a_node_that_settled_in_this_round_counts_as_a_vote() {
    let mut node = idle(1, 5);
    node.looks(5);
    node.receive(2, looking(1, vote(3, 5)));
    node.receive(3, leading(1, vote(3, 5)));
    assert!(node.view().is_closing, "1, 2 and 3");
    assert_eq!(node.fire(Timer::Finalize).elected(), Some((FOLLOWING, 3, 1)));
}

#[test]
fn the_vote_is_repeated_at_intervals_that_double_until_something_happens() {
    let mut node = idle(1, 3);
    let mut intervals = vec![node.looks(5).set(Timer::Notify)];
    for _ in 0..6 {
        let again = node.fire(Timer::Notify);
        assert_eq!(again.receivers(), [2, 3]);
        intervals.push(again.set(Timer::Notify));
    }
    let expected = [200, 400, 800, 1600, 3200, 5000, 5000];
    assert_eq!(intervals, expected.map(|ms| Some(Duration::from_millis(ms))));
    let news = node.receive(2, looking(1, vote(2, 6)));
    assert_eq!(news.set(Timer::Notify), Some(Duration::from_millis(200)));
}

#[test]
fn the_vote_is_sent_at_once_when_a_link_to_a_voter_opens() {
    let mut node = idle(1, 3);
    node.looks(5);
    assert_eq!(node.open_link(2).sent(), [(2, looking(1, vote(1, 5)))]);
    assert_eq!(node.open_link(9).sent(), []);
    node.receive(2, looking(1, vote(2, 5)));
    node.fire(Timer::Finalize);
    assert_eq!(node.open_link(3).sent(), [], "who looks will ask");
}

#[test]
fn during_a_membership_change_both_sets_are_notified_and_must_agree() {
    let voters = |ids: &[u64]| Voters::new(ids.iter().copied().map(NodeId));
    let mut node = idle(3, 3);
    let joint = Quorum::joint(voters(&[3, 4, 5]), voters(&[1, 2, 3]));
    assert_eq!(node.looks_among(5, joint).receivers(), [4, 5, 1, 2]);
    node.receive(4, looking(1, vote(3, 5)));
    assert!(!node.view().is_closing, "a quorum of the new voters alone");
    node.receive(1, looking(1, vote(3, 5)));
    assert!(node.view().is_closing);
}

#[test]
fn a_lone_voter_elects_itself_after_the_wait() {
    let mut node = idle(1, 1);
    assert_eq!(node.looks(5).set(Timer::Finalize), Some(Duration::from_millis(200)));
    assert_eq!(node.fire(Timer::Finalize).elected(), Some((LEADING, 1, 1)));
    assert_eq!(node.looks(5).set(Timer::Finalize), Some(Duration::from_millis(200)));
}

#[test]
fn a_look_during_the_finalize_wait_restarts_the_election() {
    let mut node = idle(2, 3);
    node.looks(5);
    node.receive(1, looking(1, vote(2, 5)));
    assert!(node.looks(6).cancelled(Timer::Finalize));
    assert_eq!(node.fire(Timer::Finalize).elected(), None);
    assert_eq!(node.is(), (LOOKING, 2, Some(2)));
}

#[test]
fn a_notification_counts_even_if_its_sender_has_restarted() {
    // No permanent decision depends on an election.
    assert!(!looking(1, vote(1, 1)).counts());
}
