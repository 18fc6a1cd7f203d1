//! Tests of message ordering and loss.

use std::num::NonZeroUsize;
use std::time::Duration;

use synod_explore::{Budget, Exploration, Limits, Network, Scope};

use crate::puppet::{Order, Word, puppets};

#[test]
fn messages_held_by_a_stalled_disk_are_dropped_with_their_link() {
    let budget = Budget { crashes: 1, stalls: 1, ..Budget::NONE };
    let scope = Scope { budget, ..puppets(3, &[Order::Send(Word::Hello)]) };
    let commands = ["hold n1", "send(hello)", "crash n2", "restart n2", "release n1"];
    let followed = Exploration::from(scope).follow(&commands.map(str::to_owned));
    let (_, lines) = followed.expect("it can happen").steps.pop().expect("something did");
    assert_eq!(lines, ["n1 -> n3 hello"]);
}

#[test]
fn messages_overtake_those_of_other_lanes_only() {
    let overtakes = |network, words: [Word; 2]| {
        let scope = Scope { network, ..puppets(2, &words.map(Order::Send)) };
        let send = words.map(|word| format!("send({word:?})").to_lowercase());
        let commands = [send.to_vec(), vec!["deliver n1->n2 #2".to_owned()]].concat();
        Exploration::from(scope).follow(&commands).is_ok()
    };
    assert!(!overtakes(Network::Links, [Word::Hello, Word::Ball]));
    assert!(overtakes(Network::Lanes, [Word::Hello, Word::Ball]));
    assert!(!overtakes(Network::Lanes, [Word::Hello, Word::Hello]));
    assert!(overtakes(Network::Datagrams, [Word::Hello, Word::Ball]));
}

#[test]
fn an_ignored_datagram_is_equivalent_to_a_late_one() {
    let states = |network| {
        let scope = Scope { network, ..puppets(2, &[Order::Send(Word::Hello)]) };
        let limits =
            Limits { jobs: NonZeroUsize::MIN, states: 1000, time: Duration::from_secs(60) };
        Exploration::from(scope).explore(limits, &mut |_| {}).states
    };
    assert_eq!([Network::Links, Network::Datagrams].map(states), [3, 2]);
}
