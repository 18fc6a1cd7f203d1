//! Tests of watches on a feed, without sockets.

mod resuming;

use std::collections::BTreeMap;

use bytes::BytesMut;
use futures_util::FutureExt;
use synod_check::watch::{self as check, Watched as Checked, check_history, check_watch};
use synod_client::wire::FromServer;
use synod_codec::encode;
use synod_consensus::{Index, StateMachine};
use synod_engine::Random;
use synod_kv_core::Store;
use synod_kv_core::limits::MIN_LEASE_MS;
use synod_kv_core::message::{Action, Command, Op, SessionId, Txn};
use synod_kv_core::wire::Filter;

use super::*;

/// A node: a store, its hub, and the log index.
struct Node {
    store: Store,
    hub: Hub,
    index: u64,
    happened: Vec<check::Event>,
}

fn checked(event: &Event) -> check::Event {
    check::Event {
        revision: event.revision(),
        key: event.key().clone(),
        value: event.entry().map(|entry| entry.value.clone()),
        prev: event.prev().map(|entry| entry.value.clone()),
        is_create: event.is_create(),
    }
}

impl Node {
    fn new() -> Self {
        let mut store = Store::new();
        let mut open = Vec::new();
        encode(&Command::Open { lease_ms: MIN_LEASE_MS }, &mut open);
        store.apply(Index(1), &open);
        let hub = Hub::new(Default::default(), Default::default());
        Self { store, hub, index: 1, happened: Vec::new() }
    }

    fn apply(&mut self, op: Op) {
        let number = self.index;
        self.index += 1;
        let command = Command::Write { session: SessionId(1), number, answered_below: number, op };
        let mut bytes = Vec::new();
        encode(&command, &mut bytes);
        let before = self.store.revision();
        self.store.apply(Index(self.index), &bytes);
        self.happened.extend(self.store.events_after(before).map(checked));
    }

    fn put(&mut self, key: &str, size_bytes: usize) {
        let value = vec![b'v'; size_bytes].into();
        self.apply(Op::Put { key: Bytes::copy_from_slice(key.as_bytes()), value });
    }

    fn delete(&mut self, key: &str) {
        self.apply(Op::Delete { key: Bytes::copy_from_slice(key.as_bytes()) });
    }

    fn show(&self) {
        self.hub.feed().publish(&self.store);
        self.hub.catch_up();
    }

    fn watches(&self) -> Watches {
        Watches::new(self.hub.clone(), Limits::default())
    }

    /// Restores this node from a snapshot of `other`.
    fn install(&mut self, other: &Self) {
        let pieces: Vec<_> = Store::chunks(&other.store.freeze()).collect();
        self.store = self.store.restore(pieces.into_iter()).unwrap();
        self.index = other.index;
        self.happened = other.happened.clone();
    }
}

fn all(from: Option<Revision>) -> Watch {
    Watch { keys: Span::all(), from, seen: 0, filter: Filter::All, prev: false }
}

fn one(key: &'static str, from: Revision) -> Watch {
    Watch { keys: Span::One(key.into()), ..all(Some(from)) }
}

#[derive(Default)]
struct Received {
    begun: BTreeMap<u64, Revision>,
    deliveries: BTreeMap<u64, Vec<check::Batch>>,
    ended: BTreeMap<u64, Ended>,
    progress: Vec<Revision>,
}

impl Received {
    fn parse(&mut self, bytes: &mut Vec<u8>) {
        let mut stream = BytesMut::from(&bytes[..]);
        bytes.clear();
        while let Some(message) = FromServer::read(&mut stream).unwrap() {
            match message {
                FromServer::Watch(id, WatchMessage::Begun { from }) => {
                    self.begun.insert(id, from);
                }
                FromServer::Watch(id, WatchMessage::Ended(ended)) => {
                    self.ended.insert(id, ended);
                }
                FromServer::Watch(id, WatchMessage::Events { through, events }) => {
                    let events = events.iter().map(checked).collect();
                    self.deliveries.entry(id).or_default().push(check::Batch { through, events });
                }
                FromServer::Progress(through) => {
                    self.progress.push(through);
                    for id in self.begun.keys().filter(|id| !self.ended.contains_key(id)) {
                        let delivery = check::Batch { through, events: vec![] };
                        self.deliveries.entry(*id).or_default().push(delivery);
                    }
                }
                other => panic!("{other:?}"),
            }
        }
    }

    fn revisions(&self, id: u64) -> Vec<Revision> {
        let deliveries = self.deliveries.get(&id).into_iter().flatten();
        deliveries.flat_map(|deliveries| &deliveries.events).map(|event| event.revision).collect()
    }
}

fn drain(watches: &mut Watches, received: &mut Received) {
    let mut out = Vec::new();
    loop {
        watches.write_updates(&mut out);
        received.parse(&mut out);
        if watches.pending.is_empty() {
            return;
        }
    }
}

fn begin(watches: &mut Watches, received: &mut Received, id: u64, watch: Watch) {
    let mut out = Vec::new();
    watches.begin(id, watch, &mut out);
    received.parse(&mut out);
}

#[tokio::test]
async fn a_watch_receives_the_events_of_its_keys_from_its_revision_on() {
    let mut node = Node::new();
    for key in ["a", "b", "a", "c"] {
        node.put(key, 1);
    }
    node.show();
    let (mut watches, mut received) = (node.watches(), Received::default());
    begin(&mut watches, &mut received, 1, one("a", 2));
    begin(&mut watches, &mut received, 2, all(None));
    begin(&mut watches, &mut received, 3, Watch { filter: Filter::Deletes, ..all(Some(1)) });
    begin(&mut watches, &mut received, 4, Watch { seen: 5, ..all(None) });
    drain(&mut watches, &mut received);
    node.put("a", 1);
    node.delete("b");
    node.show();
    drain(&mut watches, &mut received);
    assert_eq!(received.begun, BTreeMap::from([(1, 2), (2, 5), (3, 1), (4, 6)]));
    assert_eq!(received.revisions(1), [3, 5]);
    assert_eq!(received.revisions(2), [5, 6]);
    assert_eq!(received.revisions(3), [6]);
    assert_eq!(received.revisions(4), [6]);
    let mut out = Vec::new();
    watches.cancel(2, &mut out);
    received.parse(&mut out);
    node.put("a", 1);
    node.show();
    drain(&mut watches, &mut received);
    assert_eq!((received.revisions(2), &received.ended[&2]), (vec![5, 6], &Ended::Cancelled));
    assert_eq!(received.revisions(1), [3, 5, 7]);
}

/// Regression test for etcd#20221: a watch from a future revision received older events.
#[tokio::test]
async fn a_watch_from_a_future_revision_receives_no_earlier_event() {
    let mut node = Node::new();
    node.put("a", 1);
    node.show();
    let (mut watches, mut received) = (node.watches(), Received::default());
    begin(&mut watches, &mut received, 1, all(Some(4)));
    begin(&mut watches, &mut received, 2, all(Some(2)));
    for _ in 0..4 {
        node.put("a", 1);
        node.show();
        drain(&mut watches, &mut received);
    }
    assert_eq!(received.revisions(1), [4, 5]);
    assert_eq!(received.revisions(2), [2, 3, 4, 5]);
}

/// A progress notification named a revision whose events were still to come (etcd#15220).
#[tokio::test]
async fn progress_is_never_ahead_of_the_delivered_events() {
    let mut node = Node::new();
    let limits = Limits { watch_progress_ms: 0, ..Limits::default() };
    let mut watches = Watches::new(node.hub.clone(), limits);
    let (mut received, mut random, mut progress_reports) = (Received::default(), Random::new(1), 0);
    begin(&mut watches, &mut received, 0, one("k0", 1));
    let mut out = Vec::new();
    for round in 1..400u64 {
        for _ in 0..random.below(40) {
            node.put(&format!("k{}", random.below(4)), random.below(20_000) as usize);
        }
        if random.chance(700_000) {
            node.show();
        }
        if random.chance(100_000) {
            let from = random.between(1, node.store.revision() + 3);
            begin(&mut watches, &mut received, round, one("k1", from));
        }
        // Run only one turn, so more updates may be pending.
        watches.write_updates(&mut out);
        received.parse(&mut out);
        if let Some(through) = received.progress.pop() {
            progress_reports += 1;
            for (id, from) in &received.begun {
                let key = if *id == 0 { "k0" } else { "k1" };
                let due = node.happened.iter().filter(|event| {
                    event.key == key && (*from..=through).contains(&event.revision)
                });
                let revisions = received.revisions(*id);
                let delivered = revisions.iter().filter(|revision| **revision <= through);
                assert_eq!(delivered.count(), due.count(), "watch {id} through {through}");
            }
        }
    }
    assert!(
        progress_reports > 10 && received.begun.len() > 20,
        "{progress_reports} of {}",
        received.begun.len()
    );
}

/// A watcher that was starved lost events (etcd#17529); the catching up of many held the store's lock
/// (etcd#22264).
#[tokio::test]
async fn a_slow_connection_blocks_no_other_and_ends_as_compacted() {
    let mut node = Node::new();
    let (mut slow, mut quick) = (node.watches(), node.watches());
    let (mut slow_received, mut quick_received) = (Received::default(), Received::default());
    begin(&mut slow, &mut slow_received, 1, all(Some(1)));
    begin(&mut slow, &mut slow_received, 2, one("never", 1));
    begin(&mut quick, &mut quick_received, 1, all(Some(1)));
    while node.store.compacted() == 0 {
        node.put("k", 1 << 20);
        node.show();
        drain(&mut quick, &mut quick_received);
    }
    assert_eq!(quick_received.revisions(1), (1..=node.store.revision()).collect::<Vec<_>>());
    drain(&mut slow, &mut slow_received);
    let compacted = node.store.compacted();
    assert_eq!(slow_received.revisions(1), [0; 0]);
    assert_eq!(slow_received.ended[&1], Ended::Compacted { compacted });
    assert!(!slow_received.ended.contains_key(&2), "this watch has missed nothing");
    begin(&mut slow, &mut slow_received, 3, all(Some(compacted)));
    assert_eq!(slow_received.ended[&3], Ended::Compacted { compacted });
    begin(&mut slow, &mut slow_received, 4, all(Some(compacted + 1)));
    drain(&mut slow, &mut slow_received);
    assert_eq!(
        slow_received.revisions(4),
        (compacted + 1..=node.store.revision()).collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn a_watch_without_events_is_woken_only_to_report_progress() {
    let mut node = Node::new();
    let limits = Limits { watch_progress_revisions: 3, ..Limits::default() };
    let (mut watches, mut received) = (Watches::new(node.hub.clone(), limits), Received::default());
    begin(&mut watches, &mut received, 1, one("never", 1));
    let mut is_woken_by_put = Vec::new();
    for _ in 0..4 {
        node.put("k", 1);
        node.show();
        is_woken_by_put.push(watches.filled().now_or_never().is_some());
        drain(&mut watches, &mut received);
    }
    assert_eq!(is_woken_by_put, [true, false, true, true]);
    assert_eq!(received.progress, [3]);

    watches.filled().await;
    drain(&mut watches, &mut received);
    assert_eq!(received.progress, [3, 4]);
}

#[tokio::test]
async fn a_watch_from_far_back_does_not_hold_up_the_others() {
    let mut node = Node::new();
    (0..4_000).for_each(|_| node.put("old", 1_000));
    node.show();
    let (mut watches, mut received) = (node.watches(), Received::default());
    begin(&mut watches, &mut received, 1, one("old", 1));
    begin(&mut watches, &mut received, 2, one("new", 4_001));
    node.put("new", 1);
    node.show();

    let mut out = Vec::new();
    (0..2).for_each(|_| watches.write_updates(&mut out));
    received.parse(&mut out);
    assert_eq!(received.revisions(2), [4_001]);
    assert!(received.revisions(1).len() < 4_000);
}

#[tokio::test]
async fn one_turn_writes_no_more_than_its_share() {
    let mut node = Node::new();
    for _ in 0..2_000 {
        node.put("k", 1_000);
    }
    node.show();
    let (mut watches, mut received) = (node.watches(), Received::default());
    begin(&mut watches, &mut received, 1, all(Some(1)));
    let mut out = Vec::new();
    watches.write_updates(&mut out);
    assert!(out.len() < 2 * MAX_TURN_BYTES, "{} bytes", out.len());
    received.parse(&mut out);
    assert!(!watches.pending.is_empty());
    drain(&mut watches, &mut received);
    assert_eq!(received.revisions(1).len(), 2_000);
}

#[tokio::test]
async fn watches_beyond_the_bounds_end_at_once() {
    let node = Node::new();
    let limits = Limits { max_range_watches: 2, max_watch_bytes: 1_000, ..Limits::default() };
    let (mut watches, mut received) = (Watches::new(node.hub.clone(), limits), Received::default());
    for id in 1..=3 {
        begin(&mut watches, &mut received, id, all(None));
    }
    for id in 4..=20 {
        begin(&mut watches, &mut received, id, one("k", 1));
    }
    begin(&mut watches, &mut received, 1, one("k", 1));
    let longest = Bytes::from(vec![0; MAX_KEY_BYTES + 1]);
    begin(&mut watches, &mut received, 30, Watch { keys: Span::One(longest), ..all(None) });
    assert_eq!(received.ended[&3], Ended::TooMany);
    assert_eq!(received.ended[&20], Ended::TooMany);
    assert!(matches!(received.ended[&1], Ended::BadRequest(_)), "the id is in use");
    assert!(matches!(received.ended[&30], Ended::BadRequest(_)));
    let mut out = Vec::new();
    watches.cancel(2, &mut out);
    begin(&mut watches, &mut received, 31, all(None));
    assert!(!received.ended.contains_key(&31), "a place is given back");
}

#[test]
fn many_watches_of_one_large_value_get_it_in_turns() {
    let mut node = Node::new();
    let mut watches = node.watches();
    let mut out = Vec::new();
    (0..40).for_each(|id| watches.begin(id, one("k", 1), &mut out));
    node.put("k", 1 << 20);
    node.show();

    let mut received = Received::default();
    for _ in 0..50 {
        watches.write_updates(&mut out);
        assert!(out.len() < 2 << 20);
        received.parse(&mut out);
    }
    assert!((0..40).all(|id| received.revisions(id) == [1]));
}
