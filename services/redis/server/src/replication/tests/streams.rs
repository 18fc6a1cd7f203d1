//! The stream from a primary to its replica.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use tokio::time::timeout;

use super::hosts::{FIRST, Hosts, call, node, until};
use crate::replication::{Unavailable, disconnect_replicas};

/// Time for which a test watches that something does not happen.
const A_WHILE: Duration = Duration::from_millis(100);

#[tokio::test]
async fn a_full_copy_under_writes_ends_with_equal_contents() {
    let mut hosts = Hosts::start(3, false).await;
    hosts.fill(0).await;
    let churn = hosts.churn(0).await;
    hosts.terms.get_mut(&FIRST).unwrap().copies = vec![node(0), node(2)];
    hosts.publish().await;
    hosts.record(FIRST, 1).await;
    churn.stop().await;
    hosts.sync(FIRST).await;
    assert!(hosts.contents(0, FIRST).len() > 5000);
    assert!(hosts.contents(0, FIRST) == hosts.contents(2, FIRST));
    assert!(hosts.host(1).shards().is_empty());
}

#[tokio::test]
async fn a_broken_link_resumes_without_a_full_copy() {
    let mut hosts = Hosts::start(2, false).await;
    let churn = hosts.churn(0).await;
    for resumed in 1..=3 {
        assert_eq!(disconnect_replicas(hosts.host(0)), 1);
        until("the stream resumes", || hosts.counter(0, "sync_partial_ok") >= resumed).await;
    }
    churn.stop().await;
    hosts.sync(FIRST).await;
    assert_eq!(hosts.counter(0, "sync_full"), 1);
    assert_eq!(hosts.contents(0, FIRST), hosts.contents(1, FIRST));
}

#[tokio::test]
async fn a_handover_pauses_writes_and_needs_no_full_copy() {
    let mut hosts = Hosts::start(2, false).await;
    call(&mut hosts.connect(0).await, "SET key 1").await.unwrap();
    hosts.terms.get_mut(&FIRST).unwrap().handover_to = Some(node(1));
    hosts.publish().await;
    let shard = hosts.host(0).shard(FIRST).unwrap();
    let admit = |is_write| shard.lock().replication.admit(Some(0), is_write);
    assert_eq!((admit(false), admit(true)), (Ok(()), Err(Unavailable::Frozen)));
    until("the replica is ready", || hosts.copy(0, FIRST).handover_ready == Some(node(1))).await;
    hosts.elect(FIRST, 1, &[0, 1]).await;
    let mut client = hosts.connect(1).await;
    assert_eq!(call(&mut client, "INCR key").await.unwrap(), ":2");
    assert_eq!(call(&mut client, "WAIT 1 0").await.unwrap(), ":1");
    assert_eq!((hosts.counter(1, "sync_full"), hosts.counter(1, "sync_partial_ok")), (0, 1));
}

#[tokio::test]
async fn a_deposed_primary_loses_the_writes_that_its_successor_lacks() {
    let mut hosts = Hosts::start(2, false).await;
    hosts.idle = Some(1);
    hosts.publish().await;
    let mut client = hosts.connect(0).await;
    call(&mut client, "SET lost 1").await.unwrap();
    assert_eq!(call(&mut client, "WAIT 1 20").await.unwrap(), ":0");
    hosts.idle = None;
    hosts.elect(FIRST, 1, &[0, 1]).await;
    call(&mut hosts.connect(1).await, "SET kept 1").await.unwrap();
    hosts.sync(FIRST).await;
    assert_eq!(Vec::from_iter(hosts.contents(0, FIRST).into_keys()), ["kept"]);
    assert_eq!(hosts.counter(1, "sync_partial_err"), 1);
    assert_eq!(call(&mut client, "WAIT 1 0").await.unwrap(), ":0");
}

#[tokio::test]
async fn a_replica_keeps_its_data_when_the_primary_returns_empty_in_the_same_epoch() {
    let mut hosts = Hosts::start(2, false).await;
    call(&mut hosts.connect(0).await, "SET key 1").await.unwrap();
    hosts.sync(FIRST).await;
    for copies in [vec![node(1)], vec![node(0), node(1)]] {
        hosts.terms.get_mut(&FIRST).unwrap().copies = copies;
        hosts.publish().await;
    }
    until("the replica has refused a copy", || hosts.counter(0, "sync_partial_err") >= 2).await;
    assert_eq!((hosts.contents(0, FIRST).len(), hosts.contents(1, FIRST).len()), (0, 1));
}

#[tokio::test]
async fn safe_mode_holds_replies_until_the_loss_of_the_replica_is_recorded() {
    let mut hosts = Hosts::start_with_timeout(2, true, 4500).await;
    let (mut writer, mut reader) = (hosts.connect(0).await, hosts.connect(0).await);
    assert_eq!(call(&mut writer, "SET key 1").await.unwrap(), "+OK");
    assert_eq!(hosts.contents(1, FIRST).len(), 1);
    hosts.idle = Some(1);
    hosts.publish().await;
    let before = hosts.copy(0, FIRST).progress;
    let write = tokio::spawn(async move { call(&mut writer, "INCR key").await.unwrap() });
    until("the write has run", || hosts.copy(0, FIRST).progress > before).await;
    let mut read = tokio::spawn(async move { call(&mut reader, "GET key").await.unwrap() });
    until("the replica is lost", || hosts.copy(0, FIRST).wanted.replicas.is_empty()).await;
    assert!(timeout(A_WHILE, &mut read).await.is_err() && !write.is_finished());
    hosts.record(FIRST, 0).await;
    assert_eq!((write.await.unwrap(), read.await.unwrap()), (":2".into(), "$1\r\n2".into()));
}

#[tokio::test]
async fn a_deposed_primary_closes_the_connections_of_held_replies() {
    let mut hosts = Hosts::start(2, true).await;
    hosts.idle = Some(1);
    hosts.publish().await;
    let (mut client, before) = (hosts.connect(0).await, hosts.copy(0, FIRST).progress);
    let write = tokio::spawn(async move { call(&mut client, "SET key 1").await });
    until("the write has run", || hosts.copy(0, FIRST).progress > before).await;
    hosts.idle = None;
    hosts.elect(FIRST, 1, &[0, 1]).await;
    assert!(write.await.unwrap().is_err());
}

#[tokio::test]
async fn only_conditional_writes_scripts_and_transactions_wait_for_the_replica_by_default() {
    let mut hosts = Hosts::start(2, false).await;
    let mut plain = hosts.connect(0).await;
    assert_eq!(call(&mut plain, "SET lock first NX").await.unwrap(), "+OK");
    assert_eq!(hosts.contents(1, FIRST).len(), 1);
    hosts.idle = Some(1);
    hosts.publish().await;

    let mut held = Vec::new();
    for lines in [
        &["SET a 1 PX 60000 nx"][..],
        &["SETNX b 1"],
        &["PEXPIRE lock 60000"],
        &["PERSIST lock"],
        &["GETEX lock EX 60"],
        &["ZADD c CH NX 1 member"],
        &["EVAL return(redis.call('SET',KEYS[1],1)) 1 d"],
        &["MULTI", "SET e 1", "EXEC"],
    ] {
        let (mut client, before) = (hosts.connect(0).await, hosts.copy(0, FIRST).progress);
        held.push(tokio::spawn(async move {
            for line in lines {
                call(&mut client, line).await?;
            }
            std::io::Result::Ok(())
        }));
        until("the write has run", || hosts.copy(0, FIRST).progress > before).await;
    }
    for line in ["SET f nx EX 60", "GET a", "INCR g", "ZADD c 1 nx", "GETEX a"] {
        assert!(!call(&mut plain, line).await.unwrap().starts_with('-'), "{line}");
    }

    hosts.idle = None;
    hosts.elect(FIRST, 1, &[0, 1]).await;
    for write in held {
        assert!(write.await.unwrap().is_err(), "the successor lacks this write");
    }
}

#[tokio::test]
async fn a_reply_that_waits_ends_the_pause_of_the_sender() {
    let hosts = Hosts::start(2, false).await;
    let mut client = hosts.connect(0).await;
    let shard = hosts.host(0).shard(FIRST).unwrap();
    let ack_requested = shard.lock().replication.ack_requested.clone();
    let requested = ack_requested.notified();
    assert_eq!(call(&mut client, "SET lock first NX").await.unwrap(), "+OK");
    assert!(timeout(A_WHILE, requested).await.is_ok());
}

#[tokio::test]
async fn a_replica_never_holds_half_of_a_script() {
    let hosts = Hosts::start(2, false).await;
    let mut client = hosts.connect(0).await;
    let writes = tokio::spawn(async move {
        let script = b"for i = 1, 50 do redis.call('SET', KEYS[1] .. i, string.rep('x', 4000)) end";
        for round in 0..20 {
            let key = format!("{{{round}}}");
            client.call(&[b"EVAL", script, b"1", key.as_bytes()]).await.unwrap();
        }
    });
    let replica = hosts.host(1).shard(FIRST).unwrap();
    until("the replica has all keys", || {
        let keys = replica.lock().keyspace.len();
        assert_eq!(keys % 50, 0);
        keys == 1000
    })
    .await;
    writes.await.unwrap();
}

#[tokio::test]
async fn a_half_changed_primary_serves_nothing_and_leaves_its_replica_whole() {
    let mut hosts = Hosts::start(2, false).await;
    call(&mut hosts.connect(0).await, "SET key 1").await.unwrap();
    hosts.sync(FIRST).await;
    let contents = hosts.contents(1, FIRST);

    let shard = hosts.host(0).shard(FIRST).unwrap();
    let write = AssertUnwindSafe(|| {
        let _state = shard.lock();
        // This bypasses the hook, with which other tests of this program detect any panic.
        resume_unwind(Box::new(()))
    });
    catch_unwind::<_, ()>(write).unwrap_err();
    hosts.host(0).panic.raised().await;

    // The election still names this host, until it has stopped.
    hosts.publish().await;
    assert_eq!(shard.lock().replication.admit(Some(0), false), Err(Unavailable::NotPrimary));
    assert_eq!(shard.lock().replication.saved_position(), None);
    tokio::time::sleep(A_WHILE).await;
    assert_eq!(hosts.contents(1, FIRST), contents);
}
