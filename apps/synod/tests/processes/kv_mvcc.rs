//! Old revisions and large requests over the native protocol.

use std::time::Duration;

use bytes::Bytes;
use synod_client::{Filter, Happened, KvClient, RequestError, WatchError, WatchOptions};
use synod_kv_core::message::Span;
use synod_kv_core::mvcc::{Delete, Error, Op, Output, Page, Put, Range, Read, Txn, Write};

use crate::cluster::Cluster;

const MINUTE: Duration = Duration::from_secs(60);

async fn page(kv: &KvClient, range: Range) -> Page {
    match kv.evaluate(Read::Range(range)).await.unwrap().output {
        Output::Range(page) => page,
        other => panic!("not a page: {other:?}"),
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn long_reads_are_paged_and_a_huge_deletion_ends_a_watch_as_compacted() {
    let cluster = Cluster::start(1).await;
    let kv = cluster.kv(MINUTE).await;
    let value = Bytes::from(vec![b'v'; 4_000]);
    for batch in 0..20 {
        let put = |number| Op::Put(Put::new(format!("k{batch:02}{number:02}"), value.clone()));
        let txn = Txn { success: (0..100).map(put).collect(), ..Txn::default() };
        kv.execute(Write::Txn(txn)).await.unwrap();
    }
    let all = Range::new(Span::all());
    let cut = page(&kv, all.clone()).await;
    assert_eq!((cut.keys.len(), cut.count, cut.more), (258, 2_000, true));
    let whole = Txn { success: vec![Op::Range(all.clone())], ..Txn::default() };
    let refused = kv.evaluate(Read::Txn(whole)).await;
    assert!(matches!(refused, Err(RequestError::Store(Error::AnswerTooLarge))), "{refused:?}");

    let options = WatchOptions { keys: Span::all(), from: None, filter: Filter::All, prev: true };
    let (mut watcher, _) = kv.watch(options).await.unwrap();
    let deleted = kv.execute(Write::Delete(Delete { keys: Span::all(), prev: false })).await;
    assert_eq!(deleted.unwrap().output, Output::Delete { deleted: 2_000, prev: vec![] });
    let ended = loop {
        match watcher.next_batch().await {
            Ok(Happened { events, .. }) => assert!(events.is_empty(), "half a revision"),
            Err(error) => break error,
        }
    };
    assert!(matches!(ended, WatchError::Compacted { compacted: 21 }), "{ended:?}");
    let before = page(&kv, Range { revision: 20, keys_only: true, ..all }).await;
    assert_eq!((before.keys.len(), before.more), (2_000, false));

    assert_eq!(cluster.synod(&["kv", "history", "--limit", "1K"]).code, Some(2));
    let limited = cluster.synod_with_long_timeout(&["kv", "history", "--limit", "1M"]);
    assert_eq!(limited.out, "0 B of at most 1.0 MiB; the oldest readable revision is 21\n");
}
