//! The estimates by which a server admits writes.

use synod_consensus::StateMachine;
use synod_kv_core::Store;
use synod_kv_core::message::{Action, Command, Expect, Op, SessionId, Span, Txn};
use synod_kv_core::mvcc::{self, Delete, Put, Range, Write};
use synod_kv_core::wire::encode_write;

use crate::client::{Log, append, cas, delete, put};

#[test]
fn only_writes_that_add_data_need_memory() {
    let grows = |op| {
        let mut bytes = Vec::new();
        let command = Command::Write { session: SessionId(1), number: 1, answered_below: 1, op };
        synod_codec::encode(&command, &mut bytes);
        Store::new().growth_bytes(&bytes) > 0
    };
    let txn = |action| Op::Txn(Txn { failure: vec![action], ..Txn::default() });
    let set = txn(Action::Put { key: "k".into(), value: "".into(), prev: false });
    assert_eq!(
        [put("k", ""), append("k", ""), cas("k", Expect::Absent, ""), set].map(grows),
        [true; 4]
    );
    let clear = txn(Action::Delete { keys: Span::all(), prev: true });
    assert_eq!([delete("k"), clear].map(grows), [false; 2]);
}

#[test]
fn many_deleted_keys_make_a_write_long_and_many_read_keys_make_it_excessive() {
    let mut log = Log::upgraded();
    let empty_bytes = log.store.memory_bytes();
    let lease = log.grant(60);
    for key in 0..200 {
        log.execute(&Write::Put(Put::new(key.to_string(), "v").with_lease(lease))).unwrap();
    }

    let work = |write: Write| log.store.work(&encode_write(&write), 100);
    let txn = |op| mvcc::Txn { failure: vec![op], ..mvcc::Txn::default() };
    let nested_read = |keys| Write::Txn(txn(mvcc::Op::Txn(txn(mvcc::Op::Range(Range::new(keys))))));
    assert_eq!(work(nested_read(Span::prefix("19"))), Some(11));
    assert_eq!(work(nested_read(Span::all())), None);
    assert!(work(Write::Delete(Delete { keys: Span::all(), prev: false })) > Some(100));
    assert!(work(Write::Revoke { lease }) > Some(100));

    log.execute(&Write::Revoke { lease }).unwrap();
    assert_eq!(log.store.memory_bytes(), empty_bytes);
}

#[test]
fn deletions_and_leases_have_a_limit_that_spares_revocations() {
    let mut log = Log::upgraded();
    let full = log.grant(60);
    let other = log.grant(60);
    let put = |key: &str, lease| Write::Put(Put::new(key.to_owned(), "v").with_lease(lease));
    for key in 100..300 {
        log.execute(&put(&key.to_string(), full)).unwrap();
    }

    let is_refused = |write: Write| log.store.has_too_many_keys(&encode_write(&write), 100);
    let delete = |prefix: &'static str| Delete { keys: Span::prefix(prefix), prev: false };
    assert!(!is_refused(Write::Delete(delete("1"))));
    assert!(is_refused(Write::Delete(delete(""))));
    let success = ["1", "200"].map(delete).map(mvcc::Op::Delete).into();
    assert!(is_refused(Write::Txn(mvcc::Txn { success, ..mvcc::Txn::default() })));

    assert!(is_refused(put("new", full)));
    assert!(!is_refused(put("100", full)) && !is_refused(put("new", other)));
    assert!(!is_refused(Write::Revoke { lease: full }));
}
