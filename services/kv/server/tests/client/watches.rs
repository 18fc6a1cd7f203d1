//! Tests of watches and reads at any node. Events arrive once and in order despite failures.

use std::time::Duration;

use synod_kv_core::limits::MAX_VALUE_BYTES;

use super::fake::{Act, Fake, World, kv, promptly};
use synod_client::{Event, KvClient, Reads, Span, WatchError, WatchOptions, Watcher};

async fn put(kv: &KvClient, writes: u64) {
    for number in 1..=writes {
        kv.put("k", number.to_string()).await.unwrap();
    }
}

async fn watch(kv: &KvClient, from: u64) -> Watcher {
    kv.watch(WatchOptions::key("k").from(from)).await.unwrap().0
}

async fn revisions(watcher: &mut Watcher, count: usize) -> Vec<u64> {
    let mut revisions = Vec::new();
    while revisions.len() < count {
        revisions.push(watcher.next().await.unwrap().revision());
    }
    revisions
}

#[tokio::test]
async fn a_watch_receives_events_from_its_revision_on() {
    let world = World::default();
    let kv = kv(&[&Fake::start(&world).await]).await;
    put(&kv, 3).await;
    let (mut now, from) = kv.watch(WatchOptions::prefix("k")).await.unwrap();
    assert_eq!(from, 4);
    let mut past = watch(&kv, 2).await;
    kv.delete("k").await.unwrap();
    assert_eq!(revisions(&mut past, 3).await, [2, 3, 4]);
    let event = now.next().await.unwrap();
    assert_eq!((event.revision(), event.entry(), &event.key()[..]), (4, None, &b"k"[..]));
    assert_eq!(kv.seen(), 4);
}

#[tokio::test]
async fn a_batch_continues_after_a_single_event() {
    let kv = kv(&[&Fake::start(&World::default()).await]).await;
    put(&kv, 6).await;
    let mut watcher = watch(&kv, 1).await;
    assert_eq!(revisions(&mut watcher, 1).await, [1]);

    let batch = watcher.next_batch().await.unwrap();
    assert_eq!(Vec::from_iter(batch.events.iter().map(Event::revision)), [2, 3]);
    assert_eq!(batch.through, 3);
}

#[tokio::test]
async fn a_watch_survives_its_servers_without_a_gap_or_a_repeat() {
    let world = World::default();
    let servers = [Fake::start(&world).await, Fake::start(&world).await];
    for server in &servers {
        server.send_at_most(4);
    }
    let kv = kv(&[&servers[0], &servers[1]]).await;
    let mut watcher = watch(&kv, 1).await;
    put(&kv, 40).await;
    assert_eq!(revisions(&mut watcher, 40).await, (1..=40).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_new_cluster_at_the_same_address_continues_no_session_and_no_watch() {
    let server = Fake::start(&World::default()).await;
    let old = kv(&[&server]).await;
    put(&old, 5).await;
    let mut watcher = watch(&old, 6).await;

    server.start_over();
    let ended = promptly(watcher.next()).await;
    assert!(matches!(ended, Err(WatchError::Refused(_))), "{ended:?}");
    assert_eq!(old.watch(WatchOptions::key("k")).await.unwrap().1, 1);

    // The new session has the id of the old one, and uses its next number.
    let new = kv(&[&server]).await;
    put(&new, 6).await;
    assert_eq!(old.get("mine").await, Ok(None));
    assert_eq!(old.put("mine", "kept").await, Ok(7));
}

#[tokio::test]
async fn an_idle_watch_fails_over_when_its_server_falls_silent() {
    let world = World::default();
    let kv = kv(&[&Fake::start(&world).await, &Fake::start(&world).await]).await;
    let mut watcher = watch(&kv, 1).await;
    // Wait beyond the stall timeout, so that the client must ping the server.
    tokio::time::sleep(Duration::from_millis(400)).await;
    kv.put("k", "v").await.unwrap();
    assert_eq!(revisions(&mut watcher, 1).await, [1]);
}

#[tokio::test]
async fn a_watch_of_compacted_revisions_fails() {
    let world = World::default();
    let kv = kv(&[&Fake::start(&world).await]).await;
    let value = vec![0; MAX_VALUE_BYTES];
    for _ in 0..70 {
        kv.put("k", value.clone()).await.unwrap();
    }
    let mut watcher = watch(&kv, 1).await;
    let ended = watcher.next().await.unwrap_err();
    assert!(matches!(ended, WatchError::Compacted { compacted: 1.. }), "{ended}");
    assert_eq!(watcher.next().await.unwrap_err(), ended, "and again");
}

#[tokio::test]
async fn a_slow_consumer_receives_every_event() {
    let world = World::default();
    let kv = kv(&[&Fake::start(&world).await]).await;
    let mut watcher = watch(&kv, 1).await;
    let value = vec![0; MAX_VALUE_BYTES / 2];
    for _ in 0..60 {
        kv.put("k", value.clone()).await.unwrap();
    }
    let mut next = 1;
    while next <= 60 {
        let batch = watcher.next_batch().await.unwrap();
        for event in &batch.events {
            assert_eq!(event.revision(), next);
            next += 1;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test]
async fn a_watcher_that_is_dropped_ends_its_watch_and_a_client_that_is_closed_its_watchers() {
    let world = World::default();
    let kv = kv(&[&Fake::start(&world).await]).await;
    drop(watch(&kv, 1).await);
    let mut watcher = watch(&kv, 1).await;
    kv.put("k", "v").await.unwrap();
    assert_eq!(revisions(&mut watcher, 1).await, [1]);
    kv.close().await;
    assert_eq!(watcher.next().await.unwrap_err(), WatchError::Closed);
}

#[tokio::test]
async fn changes_can_be_asked_for_in_single_steps() {
    let world = World::default();
    let kv = kv(&[&Fake::start(&world).await]).await;
    put(&kv, 5).await;
    let synod_client::Changes::Happened(happened) = kv.changes(Span::all(), 2, 2).await.unwrap()
    else {
        panic!("nothing is forgotten")
    };
    let revisions: Vec<_> = happened.events.iter().map(Event::revision).collect();
    assert_eq!((revisions, happened.through), (vec![3, 4], 4));
}

#[tokio::test]
async fn a_client_reads_at_any_node_what_it_has_seen() {
    let world = World::default();
    let kv = kv(&[&Fake::start(&world).await]).await;
    kv.put("k", "new").await.unwrap();
    assert_eq!(kv.seen(), 1);
    for reads in [Reads::Stale, Reads::LinearizableAnywhere] {
        let entry = kv.with_reads(reads).get("k").await.unwrap().unwrap();
        assert_eq!(entry.value, "new");
    }
}

#[tokio::test]
async fn a_server_that_has_not_come_as_far_is_left_for_one_that_has() {
    let world = World::default();
    let (behind, other) = (Fake::start(&world).await, Fake::start(&world).await);
    let kv = kv(&[&other, &behind]).await;
    kv.put("k", "v").await.unwrap();
    for server in [&behind, &other] {
        server.will([Act::Behind], Act::Answer);
    }
    let stale = kv.with_reads(Reads::Stale);
    assert_eq!(stale.get("k").await.unwrap().unwrap().value, "v");
}

#[tokio::test]
async fn a_reconnecting_watch_ends_if_its_user_is_rejected_but_waits_for_a_starting_node() {
    let server = Fake::start(&World::default()).await;
    server.send_at_most(1);
    let kv = kv(&[&server]).await;
    put(&kv, 1).await;
    let mut watcher = watch(&kv, 2).await;
    // Both connections are open. The next event breaks the one of the watch.
    server.denies("permission denied for now: starting", false);
    put(&kv, 1).await;
    assert_eq!(revisions(&mut watcher, 1).await, [2]);
    assert!(tokio::time::timeout(Duration::from_millis(300), watcher.next()).await.is_err());

    server.denies("permission denied: no such user", true);
    let ended = tokio::time::timeout(Duration::from_secs(60), watcher.next()).await.unwrap();
    assert!(matches!(ended, Err(WatchError::Refused(why)) if why.contains("no such user")));
}
