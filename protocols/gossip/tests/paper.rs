//! "Epidemic Algorithms for Replicated Database Maintenance", section 1.4, by hand.

use bytes::Bytes;
use synod_engine::{NodeId, Token};
use synod_gossip::{
    Config, Direction, Event, Gossip, Judgement, Message, Refusal, Request, Rumor, RumorFeedback,
    RumorId, Stop, Timer,
};
use synod_stage::Stepper;

/// Node 1 of three.
fn gossiper(direction: Direction, judgement: Judgement, stop: Stop) -> Stepper<Gossip> {
    let mut config = Config::new(NodeId(1), [1, 2, 3].map(NodeId));
    (config.direction, config.judgement, config.stop) = (direction, judgement, stop);
    configured(config)
}

fn configured(config: Config) -> Stepper<Gossip> {
    config.check().expect("a test's configuration fits");
    Stepper::recover(config, [])
}

fn start(content: &'static [u8]) -> Request {
    Request::Start(Bytes::from_static(content))
}

/// The number of rounds until no rumor is hot any more.
fn rounds_until_cold(node: &mut Stepper<Gossip>) -> usize {
    (1..)
        .find(|_| node.fire(Timer::Round).sent().is_empty() || node.view().hot == 0)
        .expect("it ends")
}

/// Runs a round, and returns the rumors of its one call.
fn next_call(node: &mut Stepper<Gossip>) -> Vec<Rumor> {
    match &node.fire(Timer::Round).sent()[..] {
        [(2 | 3, Message::Call { rumors, .. })] => rumors.clone(),
        other => panic!("not one call to another node: {other:?}"),
    }
}

fn rumor(number: u64) -> Rumor {
    let id = RumorId { origin: NodeId(2), number };
    Rumor { id, content: Bytes::from_static(b"news") }
}

fn push(number: u64) -> Message {
    Message::Call { rumors: vec![rumor(number)], pull: false }
}

fn feedback(number: u64, news: bool) -> Message {
    Message::Feedback { verdicts: vec![RumorFeedback { id: rumor(number).id, news }] }
}

#[test]
fn a_rumor_is_received_once_and_spread_from_the_next_round_on() {
    let mut node = gossiper(Direction::Push, Judgement::Feedback, Stop::Counter(1));
    let outputs = node.receive(2, push(7));
    assert_eq!(outputs.events(), [Event::Heard(rumor(7))]);
    assert_eq!(outputs.sent(), [(2, feedback(7, true))]);
    assert_eq!(next_call(&mut node), [rumor(7)]);
    let outputs = node.receive(3, push(7));
    assert!(outputs.events().is_empty());
    assert_eq!(outputs.sent(), [(3, feedback(7, false))]);
}

#[test]
fn a_rumor_from_this_round_still_counts_as_new_to_a_second_sender() {
    let mut node = gossiper(Direction::Push, Judgement::Feedback, Stop::Counter(1));
    node.receive(2, push(7));
    let outputs = node.receive(3, push(7));
    assert!(outputs.events().is_empty(), "heard once");
    assert_eq!(outputs.sent(), [(3, feedback(7, true))]);
}

#[test]
fn push_calls_only_with_a_hot_rumor_and_pull_always_calls() {
    let mut pushing = gossiper(Direction::Push, Judgement::Blind, Stop::Coin(2));
    assert!(pushing.fire(Timer::Round).is_silent());
    let mut pulling = gossiper(Direction::Pull, Judgement::Blind, Stop::Coin(2));
    assert_eq!(next_call(&mut pulling), []);
    pulling.receive(2, Message::Answer { rumors: vec![rumor(7)] });
    assert_eq!(next_call(&mut pulling), [], "a pulling caller sends no rumor");
}

#[test]
fn a_counter_rises_with_useless_rounds_and_falls_with_a_useful_one() {
    let mut node = gossiper(Direction::Push, Judgement::Feedback, Stop::Counter(2));
    node.receive(2, push(7));
    for news in [false, true, false] {
        assert_eq!(next_call(&mut node), [rumor(7)]);
        node.receive(3, feedback(7, news));
    }
    assert_eq!(next_call(&mut node), [rumor(7)], "one useless round since the useful one");
    node.receive(3, feedback(7, false));
    assert!(node.fire(Timer::Round).is_silent());
    assert_eq!((node.view().hot, node.view().cold), (0, 1));
}

#[test]
fn a_call_that_was_lost_is_neither_useful_nor_useless() {
    let mut node = gossiper(Direction::Push, Judgement::Feedback, Stop::Counter(1));
    node.receive(2, push(7));
    for _ in 0..10 {
        assert_eq!(next_call(&mut node), [rumor(7)]);
    }
}

#[test]
fn a_blind_counter_ends_after_k_rounds_and_a_blind_coin_after_k_on_average() {
    let mut node = gossiper(Direction::Push, Judgement::Blind, Stop::Counter(4));
    node.request(1, start(b"news"));
    assert_eq!(rounds_until_cold(&mut node), 5, "the rumor is sent in four rounds");
    let mut sent = 0;
    for number in 0..1000 {
        let mut node = gossiper(Direction::Push, Judgement::Blind, Stop::Coin(4)).with_seed(number);
        node.request(1, start(b"news"));
        sent += rounds_until_cold(&mut node) - 1;
    }
    assert!((3700..4300).contains(&sent), "{sent} rounds in 1000 runs");
}

#[test]
fn a_source_that_answers_many_pulls_counts_once_a_round_and_any_need_resets_it() {
    let mut node = gossiper(Direction::Pull, Judgement::Feedback, Stop::Counter(2));
    node.receive(2, Message::Answer { rumors: vec![rumor(7)] });
    let pull = Message::Call { rumors: vec![], pull: true };
    assert!(node.receive(2, pull.clone()).is_silent(), "received in this round, sent in the next");
    for verdicts in [&[false, false, false][..], &[true, false], &[false, false], &[]] {
        node.fire(Timer::Round);
        for news in verdicts {
            let outputs = node.receive(3, pull.clone());
            let answer = Message::Answer { rumors: vec![rumor(7)] };
            assert_eq!(outputs.sent(), [(3, answer)]);
            node.receive(3, feedback(7, *news));
        }
    }
    node.receive(3, pull.clone());
    node.receive(3, feedback(7, false));
    node.fire(Timer::Round);
    assert!(node.receive(3, pull).is_silent());
}

#[test]
fn in_push_pull_a_callee_sends_only_rumors_that_the_call_lacked() {
    let mut node = gossiper(Direction::PushPull, Judgement::Feedback, Stop::Counter(1));
    node.receive(2, Message::Answer { rumors: vec![rumor(7), rumor(8)] });
    node.fire(Timer::Round);
    let outputs = node.receive(3, Message::Call { rumors: vec![rumor(7)], pull: true });
    let answer = Message::Answer { rumors: vec![rumor(8)] };
    assert_eq!(outputs.sent(), [(3, answer), (3, feedback(7, false))]);
    assert_eq!(next_call(&mut node), [rumor(8)], "the caller knew the other one");
}

#[test]
fn a_restarted_node_knows_no_rumors() {
    let mut node = gossiper(Direction::Push, Judgement::Feedback, Stop::Counter(1));
    node.receive(2, push(7));
    let mut node = gossiper(Direction::Push, Judgement::Feedback, Stop::Counter(1));
    assert_eq!(node.receive(2, push(7)).events(), [Event::Heard(rumor(7))]);
}

#[test]
fn a_message_carries_the_most_useful_rumors_that_fit() {
    let mut config = Config::new(NodeId(1), [1, 2].map(NodeId));
    config.direction = Direction::Push;
    config.max_rumor_bytes = 4;
    config.max_packet_bytes = 2 * rumor(0).size_bytes() + 1;
    let mut node = configured(config);
    node.receive(2, Message::Answer { rumors: [1, 2, 3].map(rumor).into() });
    assert_eq!(next_call(&mut node), [rumor(1), rumor(2)]);
    node.receive(2, feedback(1, false));
    node.receive(2, feedback(2, false));
    assert_eq!(next_call(&mut node), [rumor(3), rumor(1)]);
}

#[test]
fn a_full_node_forgets_the_oldest_cold_rumor_and_takes_up_none_while_all_are_hot() {
    let mut config = Config::new(NodeId(1), [1, 2].map(NodeId));
    (config.direction, config.stop, config.max_rumors) = (Direction::Push, Stop::Counter(1), 2);
    let mut node = configured(config);
    node.receive(2, push(1));
    node.receive(2, push(2));
    let outputs = node.receive(2, push(3));
    assert!(outputs.is_silent());
    let refused = Event::Refused { token: Token(1), refusal: Refusal::Busy };
    assert_eq!(node.request(1, start(b"mine")).events(), [refused]);
    node.fire(Timer::Round);
    node.receive(2, feedback(1, false));
    node.fire(Timer::Round);
    let events = [Event::Forgot(rumor(1).id), Event::Heard(rumor(3))];
    assert_eq!(node.receive(2, push(3)).events(), events);
    assert!(!node.engine.knows(rumor(1).id) && node.engine.knows(rumor(2).id));
}

#[test]
fn a_rumor_that_is_too_large_is_neither_started_nor_taken_up() {
    let mut config = Config::new(NodeId(1), [1, 2].map(NodeId));
    config.max_rumor_bytes = 3;
    let mut node = configured(config);
    let refused = Event::Refused { token: Token(1), refusal: Refusal::TooLarge { max_bytes: 3 } };
    assert_eq!(node.request(1, start(b"news")).events(), [refused]);
    let outputs = node.receive(2, push(1));
    assert!(outputs.is_silent());
    assert_eq!(node.view().hot, 0);
}
