//! The simulator passes correct code, and finds injected bugs.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::fmt;
use std::hash::Hasher;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_sdk::protocol::engine::{
    Class, Context, Corrupt, Engine, Input, Instant, Message, NoRecord, Sound, Unchecked,
};
use synod_sdk::replicate::Service;
use synod_sdk::{NodeId, sim};

use crate::group::Command::Push;
use crate::group::Ledger;

#[test]
fn each_command_takes_effect_once_and_a_seed_repeats_its_run() {
    let run = |seed| sim::service::<Ledger>(seed, (0..100).map(Push)).unwrap();
    for seed in 0..30 {
        let mut run = run(seed);
        run.state.0.sort_unstable();
        assert_eq!(run.state.0, Vec::from_iter(0..100));
        assert_eq!(run.history[99].1, "99");
    }
    assert_eq!(run(1).state.0, run(1).state.0);
}

/// Leaves its sum out of snapshots, and responds to 0 with a random number.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Forgetful {
    #[serde(skip)]
    sum: u64,
}

impl Service for Forgetful {
    type Command = u64;
    type Response = Option<u64>;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, amount: u64) -> Option<u64> {
        self.sum += amount;
        (amount == 0).then(synod_io::random::u64)
    }

    fn read(&self, (): ()) {}
}

#[test]
fn incomplete_snapshots_and_nondeterminism_are_found() {
    let failure = |command| sim::service::<Forgetful>(7, [command]).err().unwrap().to_string();
    assert!(failure(1).contains("#[serde(skip)]"), "{}", failure(1));
    let at_a_replica = sim::service::<Forgetful>(7, [1; 50]).err().unwrap().to_string();
    assert!(at_a_replica.contains("#[serde(skip)]"), "{at_a_replica}");
    assert_eq!(failure(0), "seed 7: the response to command 0 differs from a single copy's");
}

/// Responds with hash tables. To `true`, it also lists the keys in their random order.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Tables;

impl Service for Tables {
    type Command = bool;
    type Response = (HashMap<u8, HashSet<u8>>, Vec<u8>);
    type Query = ();
    type Answer = ();

    fn apply(&mut self, lists_keys: bool) -> Self::Response {
        let table: HashMap<_, _> = (0..20).map(|key| (key, (0..key).collect())).collect();
        let keys = table.keys().copied().filter(|_| lists_keys).collect();
        (table, keys)
    }

    fn read(&self, (): ()) {}
}

#[test]
fn the_order_of_a_response_counts_in_a_list_and_not_in_a_hash_table() {
    assert_eq!(sim::service::<Tables>(7, [false; 5]).err(), None);
    let failure = sim::service::<Tables>(7, [true]).err().unwrap().to_string();
    assert_eq!(failure, "seed 7: the response to command 0 differs from a single copy's");
}

/// Spreads the highest number, and panics at 13.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Highest(u64);

impl fmt::Display for Highest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Message for Highest {
    fn class(&self) -> Class {
        Class::Datagram
    }
}

impl Engine for Highest {
    type Config = u64;
    type Message = Self;
    type Record = NoRecord;
    type Timer = ();
    type Request = Self;
    type Event = Infallible;
    type Task = Infallible;
    type Output = Infallible;
    type Rules = Sound;
    type View = u64;

    fn new(own: u64) -> Self {
        Self(own)
    }

    fn replay(&mut self, record: NoRecord) -> Result<(), Corrupt> {
        match record {}
    }

    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Message { message: other, .. } | Input::Request { request: other, .. } => {
                assert_ne!(other.0, 13);
                self.0 = self.0.max(other.0);
            }
            Input::Start | Input::Timer(()) => {
                context.send_others(*self);
                context.set_timer((), Duration::from_millis(200));
            }
            _ => {}
        }
    }

    fn fingerprint<H: Hasher>(&self, _: Instant, hasher: &mut H) {
        hasher.write_u64(self.0);
    }

    fn view(&self) -> u64 {
        self.0
    }
}

#[test]
fn an_own_protocol_receives_requests_and_its_panic_is_reported() {
    let run = |number| {
        let nodes = (1..=3).map(|id| (NodeId(id), id));
        let requests = [(Duration::from_secs(45), NodeId(1), Highest(number))];
        sim::engines::<Highest>(1, nodes, requests, Unchecked, Duration::from_secs(30))
    };
    assert_eq!(run(9).unwrap(), [Highest(9); 3]);
    assert!(run(13).is_err());
}
