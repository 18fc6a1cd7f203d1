//! An import appears at once and completely, or not at all.

use synod_consensus::StateMachine;
use synod_kv_core::message::{Answer, Entry, Query, Span};
use synod_kv_core::mvcc::{
    Change, Checksum, Configure, Error, Import, KeyValue, Output, Put, Range, SWITCH_GAP, Write,
};
use synod_lifecycle::FeatureLevel;

use crate::client::{Log, bytes};

fn key(name: &str, lease: i64) -> KeyValue {
    let entry = Entry { value: bytes(name), create_revision: 20, mod_revision: 70, version: 4 };
    KeyValue::new(bytes(name), entry, lease)
}

fn step(log: &mut Log, step: Import) -> Result<Output, Error> {
    log.execute(&Write::Import(step)).map(|done| done.output)
}

/// Starts an import at revision 100, and loads `a` and, under lease 5, `b`.
fn load(log: &mut Log) -> u64 {
    let Ok(Output::Importing { import }) = step(log, Import::Begin { revision: 100 }) else {
        panic!("the import did not start");
    };
    let (leases, keys) = (vec![(5, 30)], vec![key("a", 0), key("b", 5)]);
    step(log, Import::Load { import, leases, keys }).unwrap();
    import
}

#[test]
fn keys_keep_their_revisions_and_leases() {
    let mut log = Log::upgraded();
    log.execute(&Write::Configure(Configure::EnableEtcd)).unwrap();
    let import = load(&mut log);
    assert_eq!((log.store.revision(), log.store.keys(), log.store.leases()), (1, 0, 0));
    log.restart();
    assert_eq!(step(&mut log, Import::Finish { import, keys: 3 }), Err(Error::BadImport));
    for _ in 0..2 {
        assert_eq!(step(&mut log, Import::Finish { import, keys: 2 }), Ok(Output::Imported));
        log.restart();
    }
    let at = |revision| log.page(Range { revision, ..Range::new(Span::all()) });
    assert_eq!(at(100).unwrap().keys, [key("a", 0), key("b", 5)]);
    assert_eq!(at(99), Err(Error::Compacted { oldest: 100 }));
    let changes = log.store.read(&Query::Changes { keys: Span::all(), after: 1, limit: 9 });
    assert_eq!(changes, Answer::Compacted { revision: 100, compacted: 100 });
    assert_eq!(log.execute(&Write::Revoke { lease: 5 }).unwrap().revision, 101);
    assert_eq!(log.store.keys(), 1);
    log.restart();
    assert_eq!(step(&mut log, Import::Begin { revision: 200 }), Err(Error::NotEmpty));
}

#[test]
fn a_write_a_second_import_or_an_abort_ends_an_import() {
    let interruptions: [fn(u64) -> Write; 3] = [
        |_| Write::Put(Put::new("own", "v")),
        |_| Write::Import(Import::Begin { revision: 100 }),
        |import| Write::Import(Import::Abort { import }),
    ];
    for interruption in interruptions {
        let mut log = Log::upgraded();
        let import = load(&mut log);
        log.execute(&interruption(import)).unwrap();
        assert_eq!(step(&mut log, Import::Finish { import, keys: 2 }), Err(Error::NoImport));
        assert_eq!((log.entry("a"), log.store.leases()), (None, 0));
    }
}

#[test]
fn a_step_with_an_impossible_key_loads_nothing() {
    let mut log = Log::upgraded();
    let import = load(&mut log);
    let before = log.store.clone();
    let future = KeyValue::new(bytes("f"), Entry { mod_revision: 101, ..key("f", 0).entry() }, 0);
    for (bad, error) in [(future, Error::BadImport), (key("l", 9), Error::LeaseNotFound)] {
        let load = Import::Load { import, leases: vec![(6, 30)], keys: vec![key("c", 6), bad] };
        assert_eq!(step(&mut log, load), Err(error));
        assert!(log.store == before);
    }
}

/// Starts an import that follows its source, with the keys of `load`.
fn follow(log: &mut Log) -> u64 {
    log.store.cluster_mut().level = FeatureLevel::MIGRATION;
    let import = load(log);
    step(log, Import::Follow { import, source: 9 }).unwrap();
    advance(log, import, (0, 100), Vec::new()).unwrap();
    import
}

fn advance(
    log: &mut Log,
    import: u64,
    (after, through): (u64, u64),
    changes: Vec<Change>,
) -> Result<Output, Error> {
    step(log, Import::Advance { import, after, through, leases: Vec::new(), changes })
}

#[test]
fn an_import_that_follows_serves_nothing_and_switches_only_with_the_right_checksum() {
    let mut log = Log::upgraded();
    let import = follow(&mut log);
    assert_eq!(log.execute(&Write::Put(Put::new("x", ""))), Err(Error::Following));
    assert_eq!(log.page(Range::new(Span::all())), Err(Error::Following));

    // Revision 101 takes two steps, and a second follower repeats the first.
    let delete = |name| vec![Change::Delete(bytes(name), 101)];
    let entry = Entry { value: bytes("new"), create_revision: 102, mod_revision: 102, version: 1 };
    let new = KeyValue::new(bytes("a"), entry, 0);
    advance(&mut log, import, (100, 100), delete("a")).unwrap();
    log.restart();
    assert_eq!(advance(&mut log, import, (101, 102), Vec::new()), Err(Error::BadImport));
    advance(&mut log, import, (100, 102), [delete("b"), vec![Change::Put(new.clone())]].concat())
        .unwrap();
    advance(&mut log, import, (100, 100), delete("a")).unwrap();
    log.restart();

    let mut checksum = Checksum::default();
    checksum.add(&key("a", 0));
    let switch = |revision, checksum| Import::Switch { import, revision, expected: Some(checksum) };
    assert_eq!(step(&mut log, switch(102, checksum)), Err(Error::BadImport));
    checksum.remove(&key("a", 0));
    checksum.add(&new);
    assert_eq!(step(&mut log, switch(101, checksum)), Err(Error::FutureRevision));
    assert_eq!(step(&mut log, switch(102, checksum)), Ok(Output::Imported));
    log.restart();
    assert_eq!(log.page(Range::new(Span::all())).unwrap().keys, [new]);
    assert_eq!((log.store.compacted(), log.store.leases()), (102 + SWITCH_GAP, 0));
}

#[test]
fn following_waits_for_its_feature_level() {
    let mut log = Log::upgraded();
    let import = load(&mut log);
    let before = log.store.clone();
    assert_eq!(step(&mut log, Import::Follow { import, source: 9 }), Err(Error::NotUpgraded));
    assert_eq!(log.execute(&Write::Defragment), Err(Error::NotUpgraded));
    assert!(log.store == before);
}
