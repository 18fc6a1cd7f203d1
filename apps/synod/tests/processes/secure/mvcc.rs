//! Permissions for leases, nested transactions, compaction and settings in the native protocol.

use synod_client::RequestError;
use synod_kv_core::message::Span;
use synod_kv_core::mvcc::{Configure, Delete, Import, Op, Put, Range, Read, Txn, Write};

use super::Secure;

#[track_caller]
fn assert_denied<T: std::fmt::Debug>(result: &Result<T, RequestError>) {
    let text = result.as_ref().expect_err("the request was allowed").to_string();
    assert!(text.contains("permission denied") && !text.contains("ann/secret"), "{text}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_user_reaches_no_foreign_key_through_a_lease_or_a_nested_operation() {
    let secure = Secure::start(1, r#""kv""#).await;
    for user in ["ann", "bo"] {
        secure.done(&format!("roles grant {user} read,write kv {user}/"));
        secure.done(&format!("users add {user} --role {user}"));
    }
    let (ann, bo) = (secure.kv(&secure.user("ann")).await, secure.kv(&secure.user("bo")).await);
    let lease = 7;
    ann.execute(Write::Grant { lease, ttl_s: 600 }).await.unwrap();
    ann.execute(Write::Put(Put::new("ann/secret", "v").with_lease(lease))).await.unwrap();

    let nested = |op| {
        let inner = Txn { failure: vec![op], ..Txn::default() };
        Txn { success: vec![Op::Txn(inner)], ..Txn::default() }
    };
    let (foreign, attach) = (Span::prefix("ann/"), Put::new("bo/k", "v").with_lease(lease));
    for write in [
        Write::Revoke { lease },
        Write::KeepAlive { lease },
        Write::Put(attach.clone()),
        Write::Txn(nested(Op::Put(attach))),
        Write::Txn(nested(Op::Put(Put::new("ann/k", "v")))),
        Write::Txn(nested(Op::Delete(Delete { keys: foreign.clone(), prev: false }))),
        Write::Compact { revision: 1 },
        Write::Configure(Configure::EnableEtcd),
        Write::Import(Import::Begin { revision: 9 }),
    ] {
        assert_denied(&bo.execute(write).await);
    }
    for read in [
        Read::Range(Range { revision: 1, ..Range::new(foreign.clone()) }),
        Read::Txn(nested(Op::Range(Range::new(foreign)))),
        Read::Lease { lease, keys: true },
        Read::Hash { revision: 0 },
        Read::Settings,
    ] {
        assert_denied(&bo.evaluate(read).await);
    }
    bo.execute(Write::Txn(nested(Op::Put(Put::new("bo/k", "v"))))).await.unwrap();
    ann.evaluate(Read::Lease { lease, keys: true }).await.unwrap();
    ann.execute(Write::KeepAlive { lease }).await.unwrap();
    assert_eq!(ann.execute(Write::Revoke { lease }).await.unwrap().revision, 2);
}
