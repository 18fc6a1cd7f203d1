//! The requests of `mvcc` at their limits, and beside nodes and clients that do not know them.

use bytes::Bytes;
use synod_consensus::StateMachine;
use synod_kv_core::Store;
use synod_kv_core::limits::{MAX_FLAT_TXN_ACTIONS, MAX_PAIR_BYTES, MIN_LEASE_MS};
use synod_kv_core::message::{Answer, Command, Query, Rejected, Response, Span};
use synod_kv_core::mvcc::{
    self, Alarm, Configure, Delete, Error, Op, Output, Put, Range, Read, Txn, Write,
};
use synod_kv_core::wire::{encode_cluster_command, encode_write, is_compaction};
use synod_lifecycle::{ClusterCommand, FeatureLevel};

use crate::client::{Log, put, snapshot};

fn txn(success: Vec<Op>) -> Txn {
    Txn { success, ..Txn::default() }
}

fn set(key: &'static str) -> Op {
    Op::Put(Put::new(key, "v"))
}

fn delete(keys: Span) -> Op {
    Op::Delete(Delete { keys, prev: false })
}

/// A store with `count` keys of `value_bytes` each, all under one lease.
fn filled(count: usize, value_bytes: usize) -> (Log, i64) {
    let mut log = Log::upgraded();
    let (lease, value) = (log.grant(60), Bytes::from(vec![b'v'; value_bytes]));
    for number in 0..count {
        let put = Put::new(format!("k{number:05}"), value.clone()).with_lease(lease);
        log.execute(&Write::Put(put)).unwrap();
    }
    (log, lease)
}

#[test]
fn below_the_level_new_commands_change_nothing() {
    let mut log = Log::default();
    let session = log.open(MIN_LEASE_MS);
    log.write(session, 1, put("old", "1"));
    log.pass_ms(5);
    let (before, write) = (log.store.clone(), Write::Put(Put::new("old", "2")));
    let once = Command::Once { session, number: 2, answered_below: 2, write: write.clone() };
    assert_eq!(log.apply(&once), Response::Mvcc(Err(Error::NotUpgraded)));
    assert_eq!(log.execute(&write), Err(Error::NotUpgraded));
    assert!(log.store == before, "an older node would leave its state unchanged too");

    log.restart();
    log.apply_bytes(&encode_cluster_command(&ClusterCommand::RaiseLevel(mvcc::LEVEL)));
    let response = log.apply(&once);
    log.restart();
    assert_eq!((log.apply(&once), log.store.revision()), (response, 2));
    let old = log.page(Range { revision: 1, ..Range::new(Span::all()) }).unwrap();
    assert_eq!(old.keys[0].value(), "1", "the history from before the upgrade is readable");
}

#[test]
fn enabling_etcd_moves_only_an_empty_store_to_revision_1() {
    let enable = Write::Configure(Configure::EnableEtcd);
    let mut log = Log::upgraded();
    assert_eq!(log.execute(&enable).unwrap().revision, 1);
    log.restart();
    assert_eq!(log.execute(&Write::Put(Put::new("k", "v"))).unwrap().revision, 2);
    assert_eq!(log.execute(&enable).unwrap().revision, 2);
    log.restart();
}

#[test]
fn a_revision_of_any_size_is_applied_and_survives_a_snapshot() {
    let (mut log, lease) = filled(12, MAX_PAIR_BYTES - 6);
    log.execute(&Write::Compact { revision: 12 }).unwrap();
    assert_eq!(log.execute(&Write::Revoke { lease }).unwrap().revision, 13);
    assert_eq!((log.store.keys(), log.store.events_after(12).count()), (0, 12));
    log.restart();
    let changes = |after| log.store.read(&Query::Changes { keys: Span::all(), after, limit: 9 });
    assert!(matches!(changes(11), Answer::Changes { through: 12, .. }));
    assert_eq!(changes(12), Answer::Compacted { revision: 13, compacted: 13 }, "it fits no reply");
    let too_large = Write::Put(Put::new("k", vec![0; MAX_PAIR_BYTES]));
    assert_eq!(log.execute(&too_large), Err(Error::TooLarge));
}

#[test]
fn a_session_refuses_an_answer_that_it_cannot_keep_and_changes_nothing() {
    let (mut log, lease) = filled(4, 1 << 20);
    let session = log.open(MIN_LEASE_MS);
    let state = |log: &Log| {
        [Read::Hash { revision: 0 }, Read::Stats, Read::Lease { lease, keys: true }]
            .map(|read| log.store.evaluate(&read))
    };
    let before = state(&log);
    let new = Op::Put(Put::new("new", "v").with_lease(lease));
    let ops = vec![new, Op::Delete(Delete { keys: Span::prefix("k"), prev: true })];
    let once = Command::Once { session, number: 1, answered_below: 1, write: Write::Txn(txn(ops)) };
    assert_eq!(log.apply(&once), Response::Mvcc(Err(Error::AnswerTooLarge)));
    assert_eq!(state(&log), before);
}

#[test]
fn the_limit_of_the_history_is_a_replicated_setting() {
    let (mut log, _) = filled(30, 100 << 10);
    let limit = |bytes| Write::Configure(Configure::MaxHistoryBytes(bytes));
    assert_eq!((log.execute(&limit(1)), log.store.compacted()), (Err(Error::BadSetting), 0));
    log.execute(&limit(1 << 20)).unwrap();
    log.restart();
    assert_eq!(log.store.compacted(), 21);
    let at = |revision| log.page(Range { revision, ..Range::new(Span::all()) });
    assert_eq!((at(20), at(21).unwrap().count), (Err(Error::Compacted { oldest: 21 }), 21));
    assert!(log.execute(&Write::Compact { revision: 5 }).is_ok(), "a client's compactor goes on");
}

#[test]
fn compaction_within_a_chunk_leaves_the_same_state_after_a_snapshot() {
    for revision in [1, 2, 100, 256, 257, 258, 511, 512] {
        let (mut log, _) = filled(512, 1);
        assert!(is_compaction(&encode_write(&Write::Compact { revision })));
        log.execute(&Write::Compact { revision }).unwrap();
        log.restart();
        assert_eq!(log.store.events_after(0).count() as u64, 513 - revision);
    }
}

#[test]
fn a_long_transaction_needs_feature_level_4_and_no_nesting() {
    let puts =
        |count| Vec::from_iter((0..count).map(|key| Op::Put(Put::new(format!("{key}"), ""))));
    let mut log = Log::upgraded();
    assert_eq!(log.execute(&Write::Txn(txn(puts(129)))).err(), Some(Error::TooManyOps));

    log.store.cluster_mut().level = FeatureLevel::MIGRATION;
    let nested = [puts(128), vec![Op::Txn(Txn::default())]].concat();
    for ops in [nested, puts(MAX_FLAT_TXN_ACTIONS + 1)] {
        assert_eq!(log.execute(&Write::Txn(txn(ops))).err(), Some(Error::TooManyOps));
    }
    log.execute(&Write::Txn(txn(puts(MAX_FLAT_TXN_ACTIONS)))).unwrap();
    assert_eq!(log.store.keys(), MAX_FLAT_TXN_ACTIONS);
}

#[test]
fn transactions_are_validated_as_in_etcd() {
    let nested = |ops| Op::Txn(txn(ops));
    let either = Op::Txn(Txn { failure: vec![set("a")], ..txn(vec![set("a")]) });
    let reads = |count| vec![Op::Range(Range::new(Span::all())); count];
    let cases = [
        (vec![set("a"), set("a")], Err(Error::DuplicateKey)),
        (vec![set("a"), nested(vec![set("a")])], Err(Error::DuplicateKey)),
        (vec![nested(vec![set("ab")]), delete(Span::prefix("a"))], Err(Error::DuplicateKey)),
        (vec![nested(vec![delete(Span::prefix("a"))]), set("ab")], Err(Error::DuplicateKey)),
        (vec![either, set("b"), delete(Span::prefix("c"))], Ok(())),
        (vec![delete(Span::all()), set("a")], Ok(())),
        (vec![nested(reads(127))], Ok(())),
        (vec![nested(reads(128))], Err(Error::TooManyOps)),
        (vec![nested(vec![set("")])], Err(Error::EmptyKey)),
    ];
    for (ops, expected) in cases {
        let txn = txn(ops);
        assert_eq!(txn.check(), expected, "{txn:?}");
        assert_eq!(Log::upgraded().execute(&Write::Txn(txn)).map(drop), expected);
    }
}

#[test]
fn the_deepest_valid_nesting_works_and_a_far_deeper_one_overflows_no_stack() {
    let deepest = (0..127).fold(txn(vec![set("k")]), |inner, _| txn(vec![Op::Txn(inner)]));
    let mut log = Log::upgraded();
    assert_eq!(log.execute(&Write::Txn(deepest)).unwrap().revision, 1);
    // `Apply`, `Txn`, the number of items, and items that each hold the next in their first branch.
    let mut command = vec![5, 3];
    synod_codec::encode(&100_001usize, &mut command);
    command.extend([0, 0, 1, 0].repeat(100_000).into_iter().chain([0; 4]));
    assert_eq!(log.apply_bytes(&command), Response::Rejected(Rejected::Malformed));
}

#[test]
fn a_read_stops_at_its_budget_and_counting_is_cheap() {
    let (log, _) = filled(5_000, 1);
    let within = |range| log.store.evaluate_within(&Read::Range(range), 1_000);
    let all = Range::new(Span::all());
    assert_eq!(within(all.clone()), Err(Error::TooExpensive));
    assert_eq!(within(Range { revision: 1, limit: 1, ..all.clone() }), Err(Error::TooExpensive));
    let Output::Range(page) = within(Range { limit: 500, ..all.clone() }).unwrap().output else {
        panic!("not a page");
    };
    assert_eq!((page.keys.len(), page.count, page.more), (500, 5_000, true));
    let cut = log.page(Range { max_bytes: 10 * page.keys[0].size_bytes() as u64, ..all }).unwrap();
    assert_eq!((cut.keys.len(), cut.count, cut.more), (10, 5_000, true));
}

#[test]
fn alarms_block_writes_until_they_are_cleared() {
    let (mut log, lease) = filled(2, 1);
    let writes = [
        Write::Put(Put::new("k", "v")),
        Write::Delete(Delete { keys: Span::One("k".into()), prev: false }),
        Write::KeepAlive { lease },
    ];
    let mut errors_after = |configure| {
        log.execute(&Write::Configure(configure)).unwrap();
        writes.each_ref().map(|write| log.execute(write).err())
    };
    let (no_space, corrupt) = (Some(Error::NoSpace), Some(Error::Corrupt));
    assert_eq!(errors_after(Configure::RaiseAlarm(1, Alarm::NoSpace)), [no_space, None, None]);
    assert_eq!(errors_after(Configure::ClearAlarm(1, Alarm::NoSpace)), [None; 3]);
    assert_eq!(errors_after(Configure::RaiseAlarm(2, Alarm::Corrupt)), [corrupt, corrupt, None]);

    // A plain write passes every alarm, and old logs must replay with that result.
    let session = log.open(0);
    let response = log.write(session, 1, put("k", "plain"));
    assert_eq!(response, crate::client::stored(log.store.revision()));
}

#[test]
fn a_snapshot_that_lacks_any_frame_is_refused() {
    let (log, _) = filled(3, 1);
    let mut rest = bytes::BytesMut::from(&snapshot(&log.store).concat()[..]);
    let mut frames = Vec::new();
    while let Some(length) = rest.first_chunk().map(|length| u32::from_le_bytes(*length)) {
        frames.push(rest.split_to(4 + length as usize).freeze());
    }
    assert_eq!(frames.len(), 6);
    for missing in 0..frames.len() {
        let mut frames = frames.clone();
        frames.remove(missing);
        assert!(Store::new().restore(frames.into_iter()).is_err(), "without frame {missing}");
    }
}
