//! Leases, old revisions and large requests over the native protocol, also during an upgrade.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use synod_client::{Filter, Happened, KvClient, RequestError, WatchError, WatchOptions};
use synod_kv_core::message::Span;
use synod_kv_core::mvcc::{Delete, Error, Op, Output, Page, Put, Range, Read, Txn, Write};

use crate::cluster::{Cluster, until};

const MINUTE: Duration = Duration::from_secs(60);

async fn page(kv: &KvClient, range: Range) -> Page {
    match kv.evaluate(Read::Range(range)).await.unwrap().output {
        Output::Range(page) => page,
        other => panic!("not a page: {other:?}"),
    }
}

/// Nodes 1 and 2 run this program, and node 3 is too old for leases until it is restarted.
async fn leases_wait_for_node_3(mut cluster: Cluster) {
    cluster.ready().await;
    let kv = cluster.kv(MINUTE).await;
    kv.put("old", "1").await.unwrap();
    let grant = Write::Grant { lease: 1, ttl_s: 600 };
    let refused = kv.execute(grant.clone()).await;
    let is_refused =
        matches!(refused, Err(RequestError::Store(Error::NotUpgraded) | RequestError::OldServer));
    assert!(is_refused, "{refused:?}");
    assert_eq!(kv.put("old", "2").await.unwrap(), 2, "the session goes on");

    cluster.kill(3);
    let file = fs::read_to_string(cluster.config(3)).unwrap();
    fs::write(cluster.config(3), file.replace("peer_version = 6", "")).unwrap();
    cluster.run(3);
    until("the level rises", async || kv.execute(grant.clone()).await.ok()).await;
    kv.execute(Write::Put(Put::new("new", "3").with_lease(1))).await.unwrap();
    let old = page(&kv, Range { revision: 1, ..Range::new(Span::all()) }).await;
    assert_eq!((old.count, &old.keys[0].value()[..]), (1, &b"1"[..]));

    let mut hashes = Vec::new();
    for node in 1..=3 {
        let reader = cluster.reader(node, MINUTE).await;
        let hash = async || reader.evaluate(Read::Hash { revision: 3 }).await.ok();
        hashes.push(until("the node has the keys", hash).await);
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn leases_wait_for_a_node_that_is_held_back() {
    let mut cluster = Cluster::make(3, "[limits]");
    let file = fs::read_to_string(cluster.config(3)).unwrap();
    fs::write(cluster.config(3), file.replacen("[limits]", "[limits]\npeer_version = 6", 1))
        .unwrap();
    cluster.run_all();
    leases_wait_for_node_3(cluster).await;
}

#[tokio::test]
#[ignore = "long: needs an earlier release in SYNOD_OLD"]
async fn leases_wait_for_a_node_of_an_older_release() {
    let Some(program) = std::env::var_os("SYNOD_OLD") else {
        return synod_skip::skipped("set SYNOD_OLD to the path of an older synod");
    };
    let mut cluster = Cluster::make(3, "");
    cluster.run(1);
    cluster.run(2);
    cluster.led().await;
    cluster.run_program(3, &PathBuf::from(program).canonicalize().unwrap());
    leases_wait_for_node_3(cluster).await;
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
