//! Tests of the feed.

use bytes::Bytes;
use synod_consensus::{Index, StateMachine};
use synod_kv_core::limits::MIN_LEASE_MS;
use synod_kv_core::message::{Command, Op, SessionId, Span};
use synod_kv_core::mvcc::{Configure, Delete, LEVEL, Put, Write};
use synod_kv_core::wire::{encode_cluster_command, encode_write};
use synod_lifecycle::ClusterCommand;

use super::*;

fn write(store: &mut Store, number: u64, op: Op) {
    let session = SessionId(1);
    let command = Command::Write { session, number, answered_below: number, op };
    let mut bytes = Vec::new();
    encode(&command, &mut bytes);
    store.apply(Index(number + 1), &bytes);
}

fn store() -> Store {
    let mut store = Store::new();
    let mut bytes = Vec::new();
    encode(&Command::Open { lease_ms: MIN_LEASE_MS }, &mut bytes);
    store.apply(Index(1), &bytes);
    store
}

fn put(size_bytes: usize) -> Op {
    Op::Put { key: Bytes::from_static(b"k"), value: vec![7; size_bytes].into() }
}

fn revisions(feed: &Feed, mut after: Revision) -> Result<Vec<Revision>, Compacted> {
    let mut revisions = Vec::new();
    while after < feed.revision() {
        let events = feed.read(after, feed.revision())?;
        revisions.extend(events.iter().map(Event::revision));
        after = events.through();
    }
    Ok(revisions)
}

#[test]
fn a_reader_gets_every_revision_once_wherever_it_begins() {
    let (mut store, feed) = (store(), Feed::default());
    for number in 1..=1_000 {
        write(&mut store, number, put(8));
        if number % 7 == 0 {
            feed.publish(&store);
        }
    }
    feed.publish(&store);
    for after in [0, 1, 6, 7, 500, 999, 1_000, 1_001] {
        assert_eq!(revisions(&feed, after), Ok((after + 1..=1_000).collect()));
    }
}

#[test]
fn a_restored_store_continues_the_feed_or_reports_compaction() {
    let (mut store, feed) = (store(), Feed::default());
    let behind = Feed::default();
    let mut number = 0;
    let mut write_until = |store: &mut Store, enough: &dyn Fn(&Store) -> bool| {
        while !enough(store) {
            number += 1;
            write(store, number, put(1 << 20));
        }
    };
    write_until(&mut store, &|store| store.revision() == 10);
    feed.publish(&store);
    behind.publish(&store);
    write_until(&mut store, &|store| store.compacted() == 5);
    feed.publish(&store);
    let newest = store.revision();
    assert_eq!(revisions(&feed, 10), Ok((11..=newest).collect()));
    assert_eq!(revisions(&feed, 4), Err(Compacted(5)));
    write_until(&mut store, &|store| store.compacted() == 20);
    behind.publish(&store);
    assert_eq!(revisions(&behind, 10), Err(Compacted(20)));
    assert_eq!(revisions(&behind, 20), Ok((21..=store.revision()).collect()));
}

#[test]
fn a_compaction_at_the_newest_revision_spares_a_reader_that_keeps_up() {
    let mut watched = crate::Watched::default();
    let feed = watched.feed();
    let level = encode_cluster_command(&ClusterCommand::RaiseLevel(LEVEL));
    let put = encode_write(&Write::Put(Put::new("k", "v")));
    let compact = encode_write(&Write::Compact { revision: 3 });
    for (index, command) in (1..).zip([&level, &put, &put, &put, &compact]) {
        watched.apply(Index(index), command);
    }
    assert_eq!((feed.compacted(), revisions(&feed, 0)), (2, Ok(vec![1, 2, 3])));
    feed.lock().holds[0].0 = Instant::now();
    feed.release();
    assert_eq!((revisions(&feed, 1), revisions(&feed, 2)), (Err(Compacted(2)), Ok(vec![3])));
}

#[test]
fn a_deletion_larger_than_the_history_reaches_a_reader_that_keeps_up() {
    let mut watched = crate::Watched::default();
    let feed = watched.feed();
    watched.apply(Index(1), &encode_cluster_command(&ClusterCommand::RaiseLevel(LEVEL)));
    let limit = Write::Configure(Configure::MaxHistoryBytes(1 << 20));
    let puts = (0..3).map(|key| Write::Put(Put::new(key.to_string(), vec![7; 400_000])));
    let delete = Write::Delete(Delete { keys: Span::all(), prev: false });
    let last = Write::Put(Put::new("other", "v"));
    for (index, write) in (2..).zip([limit].into_iter().chain(puts).chain([delete, last])) {
        watched.apply(Index(index), &encode_write(&write));
    }
    watched.settle();

    assert_eq!((feed.compacted(), revisions(&feed, 3)), (4, Ok(vec![4, 4, 4, 5])));
    feed.lock().holds.iter_mut().for_each(|(end, _)| *end = Instant::now());
    feed.release();
    assert_eq!((revisions(&feed, 3), revisions(&feed, 4)), (Err(Compacted(4)), Ok(vec![5])));
}

#[test]
fn the_shared_encoding_matches_the_event() {
    let (mut store, feed) = (store(), Feed::default());
    write(&mut store, 1, put(1));
    write(&mut store, 2, put(2));
    write(&mut store, 3, Op::Delete { key: Bytes::from_static(b"k") });
    feed.publish(&store);
    let events = feed.read(0, 3).unwrap();
    for shared in events.shared() {
        for prev in [false, true, false] {
            let (mut shared_bytes, mut bytes) = (Vec::new(), Vec::new());
            shared.write(prev, &mut shared_bytes);
            let event = if prev { shared.event.clone() } else { shared.event.without_prev() };
            encode(&event, &mut bytes);
            assert_eq!(shared_bytes, bytes);
        }
    }
}
