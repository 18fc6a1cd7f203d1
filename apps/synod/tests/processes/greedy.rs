//! Clients that use or abandon more than their share of resources. Other clients must still be
//! served, and no well-behaved client may be disconnected.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use synod_kv_client::{Clerk, Reason, WriteError};
use synod_kv_core::limits::{MAX_COMPARED_KEYS, MAX_LEASE_MS, MAX_SESSIONS, MAX_TXN_ACTIONS};
use synod_kv_core::message::{
    Action, Command, Compare, Query, Rejected, Relation, Response, Span, Target, Txn,
};
use synod_kv_core::wire::{FromServer, Hello, Outcome, PROTOCOL, write_command, write_query};

use crate::cluster::{Cluster, until};
use crate::serving::counter_of;

const CALL: Duration = Duration::from_secs(20);

/// Sends all of `requests`, the hello first, and reads until `count` of them are answered.
fn answers(cluster: &Cluster, requests: &[u8], count: usize) -> Vec<Outcome> {
    let mut stream = TcpStream::connect(&cluster.clients[0]).unwrap();
    stream.set_read_timeout(Some(CALL)).unwrap();
    let mut writer = stream.try_clone().unwrap();
    let mut hello = Vec::new();
    Hello { protocol: PROTOCOL, cluster: None }.write(&mut hello);
    let requests = [&hello[..], requests].concat();
    let writes = std::thread::spawn(move || writer.write_all(&requests));
    let (mut received, mut chunk) = (BytesMut::new(), vec![0; 1 << 20]);
    let mut outcomes = Vec::new();
    while outcomes.len() < count {
        match FromServer::read(&mut received).unwrap() {
            Some(FromServer::Reply(reply)) => outcomes.push(reply.outcome),
            Some(FromServer::Welcome(_) | FromServer::Members(_)) => {}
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

/// A client fills all session slots with day-long leases and disconnects.
#[tokio::test]
async fn sessions_that_were_left_behind_keep_nobody_from_writing() {
    let cluster = Cluster::start(1).await;
    let mut opens = Vec::new();
    for id in 0..=MAX_SESSIONS as u64 {
        write_command(id, &Command::Open { lease_ms: MAX_LEASE_MS }, &mut opens);
    }
    let outcomes = answers(&cluster, &opens, MAX_SESSIONS + 1);
    let full = Rejected::TooManySessions { max_sessions: MAX_SESSIONS as u64 };
    assert!(outcomes.contains(&Outcome::Written(Response::Rejected(full))));
    let clerk = cluster.clerk(CALL).await;
    clerk.put("k", "v").await.unwrap();
    assert!(counter_of(&cluster, 1, "synod_client_sessions_closed_early_total") > Some(0));
    assert!(counter_of(&cluster, 1, "synod_client_sessions") > Some(0));
}

/// The client requests twice the limit of unread responses, and reads all of them.
#[tokio::test]
async fn a_client_that_asks_for_much_at_once_and_reads_it_gets_all_of_it() {
    let cluster = Cluster::start(1).await;
    let clerk = cluster.clerk(CALL).await;
    clerk.put("large", vec![7; 1 << 20]).await.unwrap();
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

/// Fills the store with this number of keys.
async fn fill(clerk: &Clerk, keys: usize) {
    let keys: Vec<_> = (0..keys).collect();
    for keys in keys.chunks(MAX_TXN_ACTIONS) {
        let put = |key| Action::Put {
            key: format!("key-{key:07}").into(),
            value: "v".into(),
            prev: false,
        };
        let success = keys.iter().map(put).collect();
        clerk.txn(Txn { success, ..Txn::default() }).await.unwrap();
    }
}

#[tokio::test]
async fn a_transaction_that_would_block_all_others_is_refused_with_the_reason() {
    let cluster = Cluster::start(1).await;
    let clerk = cluster.clerk(CALL).await;
    fill(&clerk, MAX_COMPARED_KEYS + 2).await;
    let txn = |target, relation| {
        let compare = Compare { keys: Span::prefix("key-"), relation, target };
        let put = Action::Put { key: "done".into(), value: Bytes::new(), prev: false };
        Txn { compares: vec![compare; MAX_TXN_ACTIONS], success: vec![put], failure: vec![] }
    };
    let refused = clerk.txn(txn(Target::Value("v".into()), Relation::Equal)).await;
    let Err(WriteError::NotDone(Reason::BadRequest(why))) = &refused else { panic!("{refused:?}") };
    assert!(why.contains("more than 100000 keys"), "{why}");
    assert_eq!(clerk.get("done").await.unwrap(), None);
    let done = clerk.txn(txn(Target::Version(0), Relation::Greater)).await.unwrap();
    assert!(done.succeeded);
}

/// Two idle clients occupy all connection slots.
#[tokio::test]
async fn a_connection_at_rest_gives_way_to_who_comes() {
    let cluster = Cluster::start_with(1, "[limits]\nmax_connections = 2").await;
    let idle = [cluster.clerk(CALL).await, cluster.clerk(CALL).await];
    until("somebody else is served", async || {
        (cluster.synod(&["kv", "put", "k", "v"]).code == Some(0)).then_some(())
    })
    .await;
    for clerk in idle {
        assert!(clerk.get("k").await.unwrap().is_some(), "it comes again");
    }
}
