//! The data of releases up to 0.1.2.

use alloc::string::ToString;

use bytes::Bytes;
use synod_codec::to_vec;
use synod_consensus::{Epoch, Index, StateMachine};
use synod_engine::Random;
use synod_queue::{Command as OldCommand, Queue as OldQueue};

use crate::{Action, Command, MAX_CLIENTS, Name, Offer, Queues};
use crate::{Request, Response};

/// The queue in a backup of release 0.1.1, with the tasks `a`, `b` and `c`.
const SNAPSHOT: &[u8] = b"\x04\x03\x00\x03\x01\x01a\x02\x01b\x03\x01c\x00\x00";
/// The log entry with which that release pushed `a`.
const ENTRY: &[u8] = b"\x00\x00\x00\x01a";

fn snapshot<S: StateMachine>(state: &S) -> Bytes {
    S::chunks(&state.freeze()).flatten().collect()
}

#[test]
fn a_released_snapshot_and_log_entry_fill_the_default_queue() {
    let mut queues = Queues::default().restore([SNAPSHOT.into()].into_iter()).unwrap();
    assert_eq!(snapshot(&queues), SNAPSHOT);
    assert_eq!(queues.apply(Index(1), ENTRY), Response::Pushed(4));

    let action = Action::Take { silence_ms: 1 };
    let take =
        Command::Request(Request { queue: Name::default(), client: None, number: 0, action });
    for (task, work) in (1..).zip(["a", "b", "c", "a"]) {
        let offer = Offer { task, attempt: task, work: work.into(), silence_ms: 1 };
        assert_eq!(queues.apply(Index(1 + task), &take.encode()), Response::Offered(offer));
    }
    assert!(OldQueue::default().restore(Queues::chunks(&queues)).is_err(), "the state is extended");
}

/// Numbers are drawn near the newest ones, so that many requests are repeated or late.
fn draw(random: &mut Random, index: u64, newest_attempt: u64) -> OldCommand {
    let client = Some(random.below(4)).filter(|client| *client > 0);
    let number = index / 8 + random.below(2);
    let attempt = (newest_attempt + 1).saturating_sub(random.below(4));
    let epoch = Epoch(index / 100 + random.below(2));
    match random.below(9) {
        0 => OldCommand::Begin(epoch),
        1..3 => OldCommand::Expire(epoch, attempt),
        3..5 => OldCommand::Done(synod_queue::Done { client, number, attempt }),
        5..7 => OldCommand::Take(synod_queue::Take { client, number, silence_ms: index }),
        _ => OldCommand::Push(synod_queue::Push { client, number, work: index.to_string().into() }),
    }
}

#[test]
fn an_old_log_gives_the_same_responses_also_after_a_snapshot() {
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let mut old = OldQueue::default();
        let mut new = Queues::default();
        let mut newest_attempt = 0;
        for index in 1..500 {
            let command = draw(&mut random, index, newest_attempt).encode();
            let response = new.apply(Index(index), &command);
            assert_eq!(to_vec(&response), to_vec(&old.apply(Index(index), &command)), "{seed}");
            if let Response::Offered(offer) = response {
                newest_attempt = offer.attempt;
            }

            if index % 50 == 0 {
                for bytes in [snapshot(&old), snapshot(&new)] {
                    let restored = new.restore([bytes].into_iter()).unwrap();
                    let digest = Queues::digest_chunks;
                    assert!(digest(&restored).eq(digest(&new)), "seed {seed}");
                    new = restored;
                }
            }
        }
        assert!(newest_attempt > 20, "seed {seed}");
    }
}

#[test]
fn an_old_log_evicts_the_same_clients() {
    let mut old = OldQueue::default();
    let mut new = Queues::default();
    for (index, client) in (1..).zip((0..MAX_CLIENTS as u64).chain([0, 20_000, 1, 20_001])) {
        let done =
            OldCommand::Done(synod_queue::Done { client: Some(client), number: index, attempt: 0 });
        old.apply(Index(index), &done.encode());
        new.apply(Index(index), &done.encode());
    }
    assert_eq!(snapshot(&new), snapshot(&old));
    assert!(new.last_request(0).is_some() && new.last_request(2).is_none());
}
