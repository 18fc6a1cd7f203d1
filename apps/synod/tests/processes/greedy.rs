//! Clients that use or abandon more than their share of resources. Other clients must still be
//! served, and no well-behaved client may be disconnected.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use synod_client::wire::{FromServer, HELLO};
use synod_client::{KvClient, Reason, WriteError};
use synod_kv_core::limits::{MAX_COMPARED_KEYS, MAX_LEASE_MS, MAX_SESSIONS, MAX_TXN_ACTIONS};
use synod_kv_core::message::{
    Action, Command, Compare, Op, Query, Rejected, Relation, Response, Span, Target, Txn,
};
use synod_kv_core::mvcc;
use synod_kv_core::wire::{Outcome, write_command, write_query};
use tokio::task::JoinSet;

use crate::cache_clients::resp::Client as Redis;
use crate::cluster::{Cluster, until};
use crate::serving::counter_of;

const CALL: Duration = Duration::from_secs(60);
const SMALL_QUOTA: &str = "[limits]\nmemory_quota_bytes = 8388608";

/// Sends all of `requests`, the hello first, and reads until `count` of them are answered.
fn answers(cluster: &Cluster, requests: &[u8], count: usize) -> Vec<Outcome> {
    let mut stream = TcpStream::connect(&cluster.clients[0]).unwrap();
    stream.set_read_timeout(Some(CALL)).unwrap();
    let mut writer = stream.try_clone().unwrap();
    let mut hello = Vec::new();
    HELLO.write_frame(&mut hello);
    let requests = [&hello[..], requests].concat();
    let writes = std::thread::spawn(move || writer.write_all(&requests));
    let (mut received, mut chunk) = (BytesMut::new(), vec![0; 1 << 20]);
    let mut outcomes = Vec::new();
    while outcomes.len() < count {
        match FromServer::read(&mut received).unwrap() {
            Some(FromServer::Reply(reply)) => outcomes.push(reply.outcome),
            Some(FromServer::Hello(_) | FromServer::Welcome(_) | FromServer::Members(_)) => {}
            Some(other) => panic!("after {} answers: {other:?}", outcomes.len()),
            None => {
                let read = stream.read(&mut chunk).unwrap();
                assert!(read > 0, "it left after {} answers", outcomes.len());
                received.extend_from_slice(&chunk[..read]);
            }
        }
    }
    writes.join().unwrap().unwrap();
    outcomes
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_list_that_grows_without_maxmemory_stops_only_redis() {
    let services = "services = ['kv', 'redis']\nredis.listen = '127.0.0.1:0'";
    let cluster = Cluster::start_with(1, &format!("{services}\n{SMALL_QUOTA}")).await;
    let mut redis = Redis::open(&crate::redis::locate(&cluster, 1).await.0).await;
    let push = format!("RPUSH jobs {}", "x".repeat(100_000));
    let mut length = 0;
    while redis.send(&push).await == format!(":{}", length + 1) {
        length += 1;
        assert!(length < 200, "the list grows without a limit");
    }
    redis.expect(&[(&push, "-OOM ...")]).await;

    let kv = cluster.kv(CALL).await;
    for key in ["a", "b", "c"] {
        kv.put(key, vec![0; 100_000]).await.unwrap();
    }
}

/// A client fills all session slots with day-long leases and disconnects.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn sessions_that_were_left_behind_keep_nobody_from_writing() {
    let cluster = Cluster::start(1).await;
    let mut opens = Vec::new();
    for id in 0..=MAX_SESSIONS as u64 {
        write_command(id, &Command::Open { lease_ms: MAX_LEASE_MS }, &mut opens);
    }
    let outcomes = answers(&cluster, &opens, MAX_SESSIONS + 1);
    let full = Rejected::TooManySessions { max_sessions: MAX_SESSIONS as u64 };
    assert!(outcomes.contains(&Outcome::Written(Response::Rejected(full))));
    let kv = cluster.kv(CALL).await;
    kv.put("k", "v").await.unwrap();
    assert!(counter_of(&cluster, 1, "synod_client_sessions_closed_early_total") > Some(0));
    assert!(counter_of(&cluster, 1, "synod_client_sessions") > Some(0));
}

/// The client requests twice the limit of unread responses, and reads all of them.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_client_that_asks_for_much_at_once_and_reads_it_gets_all_of_it() {
    let cluster = Cluster::start(1).await;
    let kv = cluster.kv(CALL).await;
    kv.put("large", vec![7; 1 << 20]).await.unwrap();
    let mut gets = Vec::new();
    for id in 0..128 {
        write_query(id, &Query::Get { key: "large".into() }, &mut gets);
    }
    let outcomes = answers(&cluster, &gets, 128);
    let is_whole =
        |outcome: &Outcome| matches!(outcome, Outcome::Read(answer) if answer.revision() == 1);
    assert!(outcomes.iter().all(is_whole));
    assert_eq!(counter_of(&cluster, 1, "synod_client_stalled_total"), Some(0));
}

async fn fill(kv: &KvClient, keys: usize) {
    let keys: Vec<_> = (0..keys).collect();
    for keys in keys.chunks(MAX_TXN_ACTIONS) {
        let put = |key| Action::Put {
            key: format!("key-{key:07}").into(),
            value: "v".into(),
            prev: false,
        };
        let success = keys.iter().map(put).collect();
        kv.txn(Txn { success, ..Txn::default() }).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_transaction_that_would_block_all_others_is_refused_with_the_reason() {
    let cluster = Cluster::start(1).await;
    let kv = cluster.kv(CALL).await;
    fill(&kv, MAX_COMPARED_KEYS + 2).await;
    let txn = |target, relation| {
        let compare = Compare { keys: Span::prefix("key-"), relation, target };
        let put = Action::Put { key: "done".into(), value: Bytes::new(), prev: false };
        Txn { compares: vec![compare; MAX_TXN_ACTIONS], success: vec![put], failure: vec![] }
    };
    let refused = kv.txn(txn(Target::Value("v".into()), Relation::Equal)).await;
    let Err(WriteError::NotDone(Reason::BadRequest(why))) = &refused else { panic!("{refused:?}") };
    assert!(why.contains("more than 100000 keys"), "{why}");
    assert_eq!(kv.get("done").await.unwrap(), None);
    let done = kv.txn(txn(Target::Version(0), Relation::Greater)).await.unwrap();
    assert!(done.succeeded);

    let read = mvcc::Op::Range(mvcc::Range::new(Span::all()));
    let nested = mvcc::Op::Txn(mvcc::Txn { success: vec![read], ..mvcc::Txn::default() });
    let success = vec![mvcc::Op::Put(mvcc::Put::new("k", "v")), nested];
    let refused = kv.execute(mvcc::Write::Txn(mvcc::Txn { success, ..mvcc::Txn::default() }));
    let why = refused.await.unwrap_err().to_string();
    assert!(why.contains("more than 100000 keys"), "{why}");

    // Deletions have a far higher limit.
    kv.execute(mvcc::Write::Delete(mvcc::Delete { keys: Span::all(), prev: false })).await.unwrap();
}

/// Each transaction needs more than half of the node's permits, so it commits in a batch of its own.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn long_writes_enter_the_log_one_at_a_time() {
    const WRITERS: u64 = 24;
    let cluster = Cluster::start(1).await;
    fill(&cluster.kv(CALL).await, 700).await;
    let compare = Compare {
        keys: Span::prefix("key-"),
        relation: Relation::Equal,
        target: Target::Version(1),
    };
    let txn = Txn { compares: vec![compare; MAX_TXN_ACTIONS], ..Txn::default() };
    let mut clients = Vec::new();
    for _ in 0..WRITERS {
        let kv = cluster.kv(CALL).await;
        kv.put("opens the session", "").await.unwrap();
        clients.push(kv);
    }

    let batches = || counter_of(&cluster, 1, "synod_commit_batch_entries_count").unwrap();
    let before = batches();
    let writes = clients.iter().cloned().map(|kv| {
        let txn = txn.clone();
        async move { assert!(kv.txn(txn).await.unwrap().succeeded) }
    });
    JoinSet::from_iter(writes).join_all().await;
    assert!(batches() - before >= WRITERS);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn sessions_that_keep_too_many_responses_are_closed() {
    let cluster = Cluster::start_with(1, SMALL_QUOTA).await;
    let kv = cluster.kv(CALL).await;
    kv.put("large", vec![7; 1 << 20]).await.unwrap();
    let send = |command: Command| {
        let mut request = Vec::new();
        write_command(0, &command, &mut request);
        answers(&cluster, &request, 1).remove(0)
    };
    for _ in 0..24 {
        let opened = send(Command::Open { lease_ms: MAX_LEASE_MS });
        let Outcome::Written(Response::Opened { session, .. }) = opened else {
            panic!("{opened:?}")
        };
        let success = vec![Action::Get { keys: Span::One("large".into()), limit: 1 }];
        let op = Op::Txn(Txn { success, ..Txn::default() });
        send(Command::Write { session, number: 1, answered_below: 1, op });
    }
    until("only the surplus is closed", async || {
        let kept_bytes = counter_of(&cluster, 1, "synod_kv_unacknowledged_bytes")?;
        (14 << 20..=16 << 20).contains(&kept_bytes).then_some(())
    })
    .await;
    kv.put("k", "v").await.unwrap();
}

/// Each client stays within its own limits, and the timeout for a stalled one never passes.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn clients_that_never_read_share_one_bound() {
    let cluster =
        Cluster::start_with(1, &format!("{SMALL_QUOTA}\nstall_timeout_ms = 600000")).await;
    let kv = cluster.kv(CALL).await;
    kv.put("large", vec![7; 1 << 20]).await.unwrap();
    let mut requests = Vec::new();
    HELLO.write_frame(&mut requests);
    (0..16).for_each(|id| write_query(id, &Query::Get { key: "large".into() }, &mut requests));

    let mut deaf = Vec::new();
    until("a client is disconnected", async || {
        let mut stream = TcpStream::connect(&cluster.clients[0]).unwrap();
        stream.write_all(&requests).unwrap();
        deaf.push(stream);
        assert!(counter_of(&cluster, 1, "synod_client_unread_bytes").unwrap() < 36 << 20);
        kv.put("k", "v").await.unwrap();
        counter_of(&cluster, 1, "synod_client_stalled_total").filter(|count| *count > 0)
    })
    .await;
    assert!(kv.get("large").await.unwrap().is_some());

    drop(deaf);
    until("the replies are freed", async || {
        counter_of(&cluster, 1, "synod_client_unread_bytes").filter(|bytes| *bytes == 0)
    })
    .await;
}

/// Two idle clients occupy all connection slots.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_connection_at_rest_gives_way_to_who_comes() {
    let cluster = Cluster::start_with(1, "[limits]\nmax_connections = 2").await;
    let idle = [cluster.kv(CALL).await, cluster.kv(CALL).await];
    until("somebody else is served", async || {
        (cluster.synod(&["kv", "put", "k", "v"]).code == Some(0)).then_some(())
    })
    .await;
    for kv in idle {
        assert!(kv.get("k").await.unwrap().is_some(), "it comes again");
    }
}
