//! The three learning modes (§2.3): their cost, the cost of losing a distinguished learner, and an
//! outcome that no learner can see.

use synod_engine::{NodeId, When};
use synod_paxos::basic::{Config, Learning, Message, Record, Timer};

use crate::basic::harness::{
    Harness, Net, accept, accepted, ballot, outcomes, proposal, propose, recover, start,
};

fn five(learning: Learning) -> Config {
    Config { learning, ..Config::new(NodeId(1), (1..=5).map(NodeId)) }
}

fn ways() -> [Learning; 3] {
    let few = Learning::Few([1, 2].map(NodeId).into());
    [Learning::Everyone, Learning::One(NodeId(1)), few]
}

fn net(config: &Config) -> Net {
    start(5, config, 7, |_| None)
}

#[test]
fn each_learning_mode_needs_the_number_of_messages_in_the_paper() {
    // The three modes: each of 5 acceptors notifies 5 learners; or 1 learner, which notifies the
    // other 4; or 2 learners, which notify the other 3. Messages to oneself are not counted.
    for (learning, messages) in ways().into_iter().zip([20, 4 + 4, 8 + 6]) {
        let mut net = net(&five(learning.clone()));
        net.request(1, [propose("v")]);
        net.run(100);
        assert_eq!(outcomes(&mut net).len(), 5, "{learning:?}");
        let count = net
            .count(|message| matches!(message, Message::Accepted { .. } | Message::Chosen { .. }));
        assert_eq!(count, messages, "{learning:?}");
    }
}

#[test]
fn the_loss_of_the_distinguished_learner_costs_time_and_not_the_outcome() {
    let mut net = net(&five(Learning::One(NodeId(5))));
    net.kill(5);
    net.request(1, [propose("v")]);
    net.run(100);
    assert!(outcomes(&mut net).is_empty(), "no outcome is reported");
    net.run(5_000);
    assert_eq!(outcomes(&mut net).len(), 4);
}

#[test]
fn a_bare_majority_learns_the_outcome_without_the_distinguished_learner() {
    let mut net = net(&five(Learning::One(NodeId(5))));
    net.kill(4);
    net.kill(5);
    net.request(1, [propose("v")]);
    net.run(30_000);
    assert_eq!(outcomes(&mut net).len(), 3);
}

#[test]
fn the_loss_of_one_of_a_few_is_not_even_noticed() {
    let mut net = net(&five(Learning::Few([4, 5].map(NodeId).into())));
    net.kill(5);
    net.request(1, [propose("v")]);
    net.run(100);
    assert_eq!(outcomes(&mut net).len(), 4);
}

#[test]
fn an_uninformed_proposer_asks_the_learners_when_its_ballot_fails() {
    let mut config = five(Learning::Everyone);
    config.learners = [4, 5].map(NodeId).into();
    let mut proposer = recover(config, []);
    proposer.receive(1, Message::Request { value: "v".into() });
    for acceptor in 2..=4 {
        proposer.receive(acceptor, Message::Promise { ballot: ballot(1, 1), accepted: None });
    }
    let sent = proposer.fire(Timer::Retry).sent();
    let asked = sent.iter().filter(|(_, message)| *message == Message::Ask);
    assert_eq!(asked.map(|(to, ..)| *to).collect::<Vec<_>>(), [4, 5]);
}

#[test]
fn acceptors_notify_only_distinguished_learners_which_notify_the_rest() {
    let few = five(Learning::Few([1, 2].map(NodeId).into()));
    let mut acceptor = recover(Config { node: NodeId(3), ..few.clone() }, []);
    let outputs = acceptor.receive(1, accept("v", 1, 1));
    assert_eq!(outputs.sent_all(&[1, 2], When::Held), accepted("v", 1, 1));
    let mut learner = recover(Config { node: NodeId(2), ..few }, []);
    learner.receive(1, accepted("v", 1, 1));
    learner.receive(3, accepted("v", 1, 1));
    let outputs = learner.receive(4, accepted("v", 1, 1));
    assert_eq!(outputs.records_first(), [Record::Acknowledge(proposal("v", 1, 1))]);
    assert_eq!(outputs.sent_all(&[3, 4, 5], When::Held), Message::Chosen { value: "v".into() });
}

#[test]
fn a_learner_that_learned_by_asking_notifies_no_others() {
    let mut learner = recover(Config { node: NodeId(3), ..five(Learning::One(NodeId(1))) }, []);
    for acceptor in [1, 2] {
        learner.receive(acceptor, accepted("v", 1, 3));
    }
    let outputs = learner.receive(4, accepted("v", 1, 3));
    assert!(outputs.sent().is_empty() && !outputs.events().is_empty());
}

#[test]
fn a_distinguished_learner_notifies_a_proposer_that_keeps_trying() {
    let one = five(Learning::One(NodeId(1)));
    let mut learner = recover(one, [Record::Acknowledge(proposal("v", 1, 1))]);
    let outputs = learner.receive(2, accepted("v", 4, 4));
    assert_eq!(outputs.sent_all(&[4], When::Held), Message::Chosen { value: "v".into() });
}

#[test]
fn a_learner_that_sees_no_majority_requests_a_ballot_for_an_accepted_value() {
    let config = Config { vain_asks: 2, ..five(Learning::Everyone) };
    let mut learner = recover(config, []);
    let requests = |learner: &mut Harness| {
        let sent = learner.fire(Timer::Ask).sent();
        let request = |(_, message)| match message {
            Message::Request { value } => Some(value),
            _ => None,
        };
        sent.into_iter().filter_map(request).collect::<Vec<_>>()
    };
    for _ in 0..5 {
        assert_eq!(requests(&mut learner), [], "nothing is known to be accepted");
    }
    learner.receive(1, accepted("old", 1, 1));
    learner.receive(2, accepted("new", 2, 2));
    learner.receive(3, accepted("old", 1, 3));
    assert_eq!(requests(&mut learner), [], "a ballot may be under way");
    assert_eq!(requests(&mut learner), []);
    assert_eq!(requests(&mut learner), ["new".into()]);
    assert_eq!(requests(&mut learner), ["new".into()], "the last one may be lost");
}

#[test]
fn an_outcome_that_no_learner_saw_is_recovered() {
    let config = five(Learning::Everyone);
    // "v" was chosen in 1.1 by three acceptors; of two later ballots each reached one of them.
    let records = |id| match id {
        1 => Some(Record::Accept(proposal("v", 2, 2))),
        2 => Some(Record::Accept(proposal("v", 3, 3))),
        3 => Some(Record::Accept(proposal("v", 1, 1))),
        _ => None,
    };
    let mut net = start(5, &config, 7, records);
    net.run(10_000);
    let chosen = outcomes(&mut net);
    assert_eq!(chosen.len(), 5);
    assert!(chosen.values().all(|value| *value == "v".into()));
    let mut idle = start(5, &config, 7, |_| None);
    idle.run(60_000);
    assert_eq!(idle.count(|message| matches!(message, Message::Prepare { .. })), 0);
}
