//! The commands and snapshots that any release has stored are still read. Their bytes never change.

use crate::client::{Log, append, put, snapshot};
use bytes::Bytes;
use synod_consensus::{Epoch, Index, StateMachine};
use synod_kv_core::Store;
use synod_kv_core::limits::MIN_LEASE_MS;
use synod_kv_core::message::{
    Action, Command, Compare, Expect, Op, Relation, SessionId, Span, Target, Txn,
};
use synod_kv_core::message::{Entry, Expiry};
use synod_kv_core::mvcc::{self, Alarm, Configure, Delete, Import, KeyValue, Put, Range, Write};

/// Every kind of command.
fn commands() -> Vec<Command> {
    let session = SessionId(70_000);
    let bytes = |text: &'static str| Bytes::from_static(text.as_bytes());
    let cas = |expect| Op::Cas { key: bytes("key"), expect, value: bytes("value") };
    let relations = [Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater];
    let targets = [
        Target::Value(bytes("value")),
        Target::Version(2),
        Target::Created(3),
        Target::Modified(4),
    ];
    let all = || Span::Range { start: bytes("a"), end: Some(bytes("z")) };
    let compare = |(relation, target)| Compare { keys: all(), relation, target };
    let txn = Op::Txn(Txn {
        compares: relations.into_iter().zip(targets).map(compare).collect(),
        success: vec![
            Action::Put { key: bytes("key"), value: bytes("value"), prev: true },
            Action::Get { keys: Span::One(bytes("key")), limit: 10 },
        ],
        failure: vec![Action::Delete { keys: all(), prev: false }],
    });
    let ops = [
        txn,
        put("key", "value"),
        append("key", "value"),
        Op::Delete { key: bytes("key") },
        cas(Expect::Absent),
        cas(Expect::Value(bytes("old"))),
        cas(Expect::Revision(300)),
    ];
    let write = |op| Command::Write { session, number: 9, answered_below: 7, op };
    let mut commands = vec![
        Command::Open { lease_ms: 60_000 },
        Command::KeepAlive { session, answered_below: 7 },
        Command::Close { session },
        Command::Tick { elapsed_ms: 1_000 },
    ];
    commands.extend(ops.map(write));
    commands
}

#[test]
fn commands_of_version_1() {
    let frozen: Vec<&str> = include_str!("frozen/commands_1.txt").lines().collect();
    let mut now = Vec::new();
    for command in commands() {
        let mut bytes = Vec::new();
        synod_codec::encode(&command, &mut bytes);
        now.push(hex::encode(&bytes));
    }
    assert_eq!(now, frozen, "encoded");
    let decoded = frozen.iter().map(|line| synod_codec::decode(&hex::decode(line).unwrap()));
    assert_eq!(decoded.collect::<Result<Vec<Command>, _>>(), Ok(commands()));
}

/// The store that the frozen snapshot was taken of.
fn store() -> Store {
    let mut log = Log::default();
    let sessions = [log.open(MIN_LEASE_MS), log.open(2 * MIN_LEASE_MS)];
    log.write(sessions[0], 1, put("a", "1"));
    log.write(sessions[0], 2, append("a", "2"));
    log.write(sessions[1], 1, put("b", ""));
    log.write_above(sessions[1], 3, 2, Op::Delete { key: Bytes::from_static(b"b") });
    log.pass_ms(5);
    log.write(sessions[0], 3, put("c", "3"));
    log.store
}

#[test]
fn a_snapshot_of_version_2() {
    let frozen = include_str!("frozen/snapshot_2.txt").trim_end();
    let pieces = std::iter::once(Bytes::from(hex::decode(frozen).unwrap()));
    assert!(Store::new().restore(pieces).expect("it is read") == store());
}

/// Every kind of command of feature level 2, in an order in which each has an effect.
fn commands_of_level_2() -> Vec<Command> {
    let entry = Entry { value: "v".into(), create_revision: 3, mod_revision: 5, version: 2 };
    let keys = vec![KeyValue::new("imported".into(), entry, 7)];
    let load = |import| Import::Load { import, leases: vec![(7, 60)], keys: keys.clone() };
    let targets = [
        mvcc::Target::Value("v".into()),
        mvcc::Target::Version(1),
        mvcc::Target::Created(2),
        mvcc::Target::Modified(3),
        mvcc::Target::Lease(-4),
    ];
    let compare = |target| mvcc::Compare { keys: Span::all(), relation: Relation::Less, target };
    let range = Range {
        limit: 2,
        order: mvcc::SortOrder::Descend,
        sort_by: mvcc::SortTarget::Modified,
        keys_only: true,
        min_mod_revision: 1,
        max_create_revision: 99,
        ..Range::new(Span::all())
    };
    let delete = Delete { keys: Span::prefix("i"), prev: true };
    let nested = mvcc::Txn {
        compares: targets.map(compare).into(),
        success: vec![mvcc::Op::Delete(delete.clone())],
        failure: vec![mvcc::Op::Range(range), mvcc::Op::Put(Put::new("a", "2").with_lease(8))],
    };
    let txn = Write::Txn(mvcc::Txn { success: vec![mvcc::Op::Txn(nested)], ..Default::default() });
    let writes = [
        Write::Configure(Configure::EnableEtcd),
        Write::Import(Import::Begin { revision: 9 }),
        Write::Import(load(2)),
        Write::Import(Import::Finish { import: 2, keys: 1 }),
        Write::Import(Import::Abort { import: 2 }),
        Write::Grant { lease: 8, ttl_s: 30 },
        Write::KeepAlive { lease: 8 },
        Write::Put(Put::new("a", "1")),
        Write::Put(Put { value: None, lease: None, prev: true, ..Put::new("a", "") }),
        Write::Compact { revision: 11 },
        Write::Delete(delete),
        Write::Revoke { lease: 7 },
        Write::Configure(Configure::MaxHistoryBytes(2 << 20)),
        Write::Configure(Configure::Metadata("name".into(), Some("value".into()))),
    ];
    let alarms =
        [Configure::RaiseAlarm(1, Alarm::NoSpace), Configure::ClearAlarm(1, Alarm::Corrupt)];
    let mut commands = Vec::from(writes.map(Command::Apply));
    commands.extend([
        Command::Open { lease_ms: MIN_LEASE_MS },
        Command::Once { session: SessionId(15), number: 1, answered_below: 1, write: txn },
        Command::Expiry(Expiry::Begin { epoch: Epoch(3) }),
        Command::Expiry(Expiry::Expire { epoch: Epoch(3), leases: vec![(8, Index(6))] }),
    ]);
    commands.extend(alarms.map(|alarm| Command::Apply(Write::Configure(alarm))));
    commands
}

#[test]
fn commands_and_a_snapshot_of_level_2() {
    let mut log = Log::upgraded();
    let mut lines = Vec::new();
    for command in commands_of_level_2() {
        let mut bytes = Vec::new();
        synod_codec::encode(&command, &mut bytes);
        assert_eq!(synod_codec::decode(&bytes), Ok(command));
        log.apply_bytes(&bytes);
        lines.push(hex::encode(&bytes));
    }
    assert_eq!((log.store.revision(), log.store.keys(), log.store.leases()), (13, 1, 1));
    assert_eq!(lines, include_str!("frozen/commands_2.txt").lines().collect::<Vec<_>>());
    let frozen = include_str!("frozen/snapshot_3.txt").trim_end();
    assert_eq!(hex::encode(snapshot(&log.store).concat()), frozen, "written");
    let pieces = std::iter::once(Bytes::from(hex::decode(frozen).unwrap()));
    assert!(Store::new().restore(pieces).expect("it is read") == log.store);
}
