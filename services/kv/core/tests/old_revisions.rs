//! Ranges at old revisions return what was current then, at a cost that follows their answer.

use synod_engine::Random;
use synod_kv_core::message::Span;
use synod_kv_core::mvcc::{
    Configure, Delete, Error, Op, Output, Page, Put, Range, Read, Txn, Write,
};

use crate::client::{Log, bytes};

const KEYS: u64 = 600;

fn put_all(log: &mut Log, keys: impl Iterator<Item = String>) {
    let puts = Vec::from_iter(keys.map(|key| Op::Put(Put::new(key, "v"))));
    for batch in puts.chunks(100) {
        log.execute(&Write::Txn(Txn { success: batch.to_vec(), ..Txn::default() })).unwrap();
    }
}

fn named(prefix: &str, numbers: impl Iterator<Item = u64>) -> impl Iterator<Item = String> {
    numbers.map(move |number| format!("{prefix}{number:06}"))
}

fn delete(log: &mut Log, keys: Span) {
    log.execute(&Write::Delete(Delete { keys, prev: false })).unwrap();
}

fn between(start: u64, end: u64) -> Span {
    Span::Range { start: bytes(format!("k{start:06}")), end: Some(bytes(format!("k{end:06}"))) }
}

/// Reads `range` once, which builds the indexes. Then reads it by examining at most `max_keys`.
#[track_caller]
fn read_within(log: &Log, range: Range, max_keys: usize) -> Page {
    let page = log.page(range.clone()).unwrap();
    let again = log.store.evaluate_within(&Read::Range(range), max_keys).unwrap();
    assert_eq!(again.output, Output::Range(page.clone()));
    page
}

#[test]
fn the_cost_of_a_range_does_not_grow_with_the_changes_outside_its_answer() {
    for size in [2_000, 20_000] {
        let mut log = Log::upgraded();
        put_all(&mut log, named("few/", 0..10).chain(named("k", 0..size)));
        let revision = log.store.revision();
        let at = |keys| Range { revision, ..Range::new(keys) };

        // Other keys change, newer keys follow the old ones, and the long list is deleted.
        put_all(&mut log, named("other/", (0..size).map(|number| number % 100)));
        put_all(&mut log, named("few/", 5..size));
        delete(&mut log, Span::prefix("k"));
        put_all(&mut log, named("other/", 0..size));

        assert_eq!(read_within(&log, at(Span::prefix("few/")), 600).keys.len(), 10);
        assert_eq!(read_within(&log, at(Span::One(bytes("k000007"))), 600).keys.len(), 1);
        let counted = read_within(&log, Range { count_only: true, ..at(Span::all()) }, 600);
        assert_eq!(counted.count, size + 10);
        for start in [0, size / 2] {
            let page = read_within(&log, Range { limit: 50, ..at(between(start, size)) }, 600);
            assert_eq!((page.keys.len(), page.count, page.more), (50, size - start, true));
        }
    }
}

#[test]
fn a_write_uses_the_indexes_but_is_charged_for_every_later_event() {
    let mut log = Log::upgraded();
    put_all(&mut log, named("k", 0..10_000));
    let range = Range { revision: 1, ..Range::new(Span::prefix("other/")) };
    let is_indexed =
        |log: &Log| log.store.evaluate_within(&Read::Range(range.clone()), 600).is_ok();
    assert!(!is_indexed(&log));

    // The budget of a write is a million keys, and a few passes over the store.
    let txn = |ranges| {
        Write::Txn(Txn { success: vec![Op::Range(range.clone()); ranges], ..Txn::default() })
    };
    log.execute(&txn(2)).unwrap();
    assert!(is_indexed(&log));
    assert_eq!(log.execute(&txn(128)), Err(Error::TooExpensive));
}

/// Compares random ranges at old revisions with the copies that were taken at those revisions.
fn assert_matches_copies(log: &Log, copies: &[Log], random: &mut Random) {
    for copy in copies.iter().filter(|copy| copy.store.revision() > log.store.compacted()) {
        let start = random.below(KEYS);
        let keys = match random.below(4) {
            0 => Span::One(bytes(format!("k{start:06}"))),
            1 => Span::all(),
            _ => between(start, random.below(KEYS)),
        };
        let range = Range { limit: random.below(3) * 20, ..Range::new(keys) };
        let revision = copy.store.revision();
        let old = Range { revision, ..range.clone() };
        let page = copy.page(range).unwrap();

        // The deletion before the range belongs to a revision that is not complete yet.
        let deletion = Delete { keys: between(start, start + 60), prev: false };
        let success = vec![Op::Delete(deletion), Op::Range(old.clone())];
        let done = log.clone().execute(&Write::Txn(Txn { success, ..Txn::default() })).unwrap();
        let Output::Txn { results, .. } = done.output else { panic!("no transaction") };
        assert_eq!(results[1].output, Output::Range(page.clone()), "in a write, at {revision}");
        assert_eq!(log.page(old), Ok(page), "at {revision}");
    }
}

#[test]
fn indexes_of_every_length_agree_with_copies_across_compactions_and_a_restart() {
    let mut random = Random::new(1);
    let mut log = Log::upgraded();
    let mut copies = Vec::new();

    // With values of 128 KiB, a chunk is full after a few events, so the longest segments occur.
    let large = bytes(vec![0; 128 << 10]);
    log.execute(&Write::Configure(Configure::MaxHistoryBytes(1 << 30))).unwrap();
    for step in 1..=2_400 {
        let start = random.below(KEYS);
        match random.below(8) {
            0 => delete(&mut log, between(start, start + random.below(60))),
            1..5 => put_all(&mut log, named("k", start..=start + random.below(20))),
            _ => drop(log.execute(&Write::Put(Put::new("large", large.clone()))).unwrap()),
        }
        if random.below(50) == 0 {
            copies.push(log.clone());
        }
        if step % 400 == 0 {
            let before = log.clone();
            let revision = log.store.compacted() + 2 + random.below(30);
            log.execute(&Write::Compact { revision }).unwrap();
            log.store.index_history();
            assert_matches_copies(&log, &copies, &mut random);
            assert_matches_copies(&before, &copies, &mut random);
        }
    }

    log.execute(&Write::Compact { revision: log.store.revision() - 200 }).unwrap();
    log.restart();
    assert_matches_copies(&log, &copies, &mut random);
}
