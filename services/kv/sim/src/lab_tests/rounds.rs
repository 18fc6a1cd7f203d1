//! Lab 3: clerks append and read for fifteen seconds, while nothing happens, the nodes are parted, or all crash.

use std::time::Duration;

use bytes::Bytes;
use synod_check::registers::Input;
use synod_engine::NodeId;
use synod_sim::Verdict;

use super::Checked;
use super::clerks::{Habit, key_of, part};
use super::peers::{ELECTION, must};
use super::service::Service;

/// The faults of a scenario, and the keys that its clerks use.
#[derive(Clone, Copy)]
struct Trouble {
    parts: bool,
    crashes: bool,
    keys: Habit,
}

const CALM: Trouble = Trouble { parts: false, crashes: false, keys: Habit::OwnKeys };

/// Duration of a round, after which the keys are checked.
const ROUND: Duration = Duration::from_secs(5);
const SECOND: Duration = Duration::from_secs(1);

/// Maximum log size when a snapshot is due every ten entries.
const MOST_LOG_BYTES: usize = 8_000;

pub(super) fn calm(service: &mut Service) -> Checked {
    three_rounds(service, CALM)
}

pub(super) fn parted(service: &mut Service) -> Checked {
    three_rounds(service, Trouble { parts: true, ..CALM })
}

pub(super) fn crashed(service: &mut Service) -> Checked {
    three_rounds(service, Trouble { crashes: true, ..CALM })
}

pub(super) fn parted_and_crashed(service: &mut Service) -> Checked {
    three_rounds(service, Trouble { parts: true, crashes: true, ..CALM })
}

pub(super) fn on_shared_keys(service: &mut Service) -> Checked {
    three_rounds(service, Trouble { parts: true, crashes: true, keys: Habit::AnyKey })
}

fn three_rounds(service: &mut Service, trouble: Trouble) -> Checked {
    let all = service.peers.all.clone();
    for _ in 0..3 {
        let before = all_keys_are_empty(service)?;
        service.clerks.turn_to(trouble.keys);
        if trouble.parts {
            shuffle(service)?;
        } else {
            service.peers.pass(ROUND)?;
        }
        service.clerks.turn_to(Habit::Rest);
        if trouble.parts {
            service.part(&[]);
            service.peers.pass(ELECTION)?;
        }
        if trouble.crashes {
            service.peers.crash(&all);
            service.peers.pass(SECOND)?;
            service.peers.restart(&all);
        }
        all_is_there(service, trouble.keys, &before)?;
        if service.is_short {
            service.peers.logs_are_short(MOST_LOG_BYTES)?;
        }
    }
    Ok(())
}

/// Parts the nodes in two at random, about every second.
fn shuffle(service: &mut Service) -> Checked {
    let end = service.peers.nodes.now() + ROUND;
    service.peers.pass(SECOND)?;
    while service.peers.nodes.now() < end {
        let all = service.peers.all.clone();
        let side = all.into_iter().filter(|_| service.peers.rng.chance(500_000));
        let side: Vec<NodeId> = side.collect();
        service.part(&side);
        let moment = service.peers.rng.duration(ELECTION, ELECTION + SECOND / 5);
        service.peers.pass(moment)?;
    }
    Ok(())
}

/// Empties every clerk's key. Returns each clerk's number of earlier appends.
fn all_keys_are_empty(service: &mut Service) -> Result<Vec<u64>, Verdict> {
    let clerks = 0..service.clerks.count();
    for clerk in clerks.clone() {
        let input = Input::Put { key: key_of(clerk), value: Bytes::new() };
        service.clerks.ask(clerk, input);
    }
    let all =
        clerks.map(|clerk| service.answer(clerk, "a put").map(|_| service.clerks.appended(clerk)));
    all.collect()
}

/// Checks that each clerk's own key holds exactly its appends, once each and in order.
fn all_is_there(service: &mut Service, keys: Habit, before: &[u64]) -> Checked {
    for (clerk, before) in before.iter().enumerate() {
        let key = key_of(clerk);
        let found = service.get(clerk, &key)?;
        if keys == Habit::OwnKeys {
            let numbers = *before..service.clerks.appended(clerk);
            must(!numbers.is_empty(), "Clerks Are Served", || format!("clerk {clerk} was not"))?;
            let expected: String = numbers.clone().map(|number| part(clerk, number)).collect();
            let detail = || format!("parts {numbers:?} to {key:?}: {found:?}");
            must(found == expected, "Appended Once and in Order", detail)?;
        }
    }
    Ok(())
}
