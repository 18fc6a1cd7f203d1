//! Replication between real nodes, which are paused, killed and disconnected. All keys have the
//! tag `{b}`, and so lie in one shard.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use synod_redis_client::{Client as Cache, Connection, reply};
use synod_tls::Connector;
use tokio::time::timeout;

use super::resp::Client;
use super::{address, settled, start};
use crate::cluster::{Cluster, TIMEOUT, until};

/// The slot of the tag `{b}`.
const SLOT: u64 = 3300;

fn shard(status: &Value) -> &Value {
    let covers = |range: &Value| range[0].as_u64() <= Some(SLOT) && Some(SLOT) <= range[1].as_u64();
    let mut shards = status["shards"].as_array().unwrap().iter();
    shards.find(|shard| shard["ranges"].as_array().unwrap().iter().any(covers)).unwrap()
}

/// The nodes of the shard's primary and replica, and the third node.
fn roles(status: &Value) -> [usize; 3] {
    let [primary, replica] =
        [0, 1].map(|copy| shard(status)["copies"][copy]["host"].as_u64().unwrap() as usize);
    [primary, replica, 6 - primary - replica]
}

/// Repeats a pipeline until none of its replies is an error.
async fn insist(client: &mut Client, pipeline: &str) -> String {
    let is_error = |replies: &String| replies.starts_with('-') || replies.contains(" -");
    until(pipeline, async || Some(client.send(pipeline).await).filter(|replies| !is_error(replies)))
        .await
}

async fn counter(status: &Value, node: usize, name: &str) -> u64 {
    Client::open(address(status, node, "cluster")).await.info(name).await.parse().unwrap()
}

async fn wait_for_replica(client: &mut Client) {
    until("the replica confirms a write", async || {
        (client.send("SET {b}mark 1; WAIT 1 1000").await == "+OK :1").then_some(())
    })
    .await;
}

async fn is_replica_in_sync(cluster: &Cluster, primary: usize, replica: usize) -> bool {
    let cache = Cache::new(vec![cluster.https[primary - 1].clone()], TIMEOUT);
    let status = until("the primary has a status", async || cache.status().await.ok()).await;
    let status = serde_json::to_value(status).unwrap();
    let mut copies = shard(&status)["copies"].as_array().unwrap().iter();
    copies.any(|copy| copy["host"] == replica && copy["in_sync"] == true)
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_replica_resumes_after_a_broken_link_and_is_copied_after_a_restart() {
    let (mut cluster, status) = start(false).await;
    let [primary, replica, third] = roles(&status);
    let mut client = Client::open(address(&status, third, "plain")).await;
    let padding = "x".repeat(1000);
    let fill = Vec::from_iter((0..500).map(|key| format!("RPUSH {{b}}{key} {padding}")));
    insist(&mut client, &fill.join("; ")).await;
    wait_for_replica(&mut client).await;

    let resumed = counter(&status, primary, "sync_partial_ok").await;
    let mut direct = Client::open(address(&status, primary, "cluster")).await;
    direct.send("CLIENT KILL TYPE replica").await;
    until("the stream resumes", async || {
        (counter(&status, primary, "sync_partial_ok").await > resumed).then_some(())
    })
    .await;

    cluster.kill(replica);
    assert_eq!(insist(&mut client, "SET {b}alone 1; WAIT 1 50").await, "+OK :0");
    let copies = counter(&status, primary, "sync_full").await;
    cluster.run(replica);
    let mut round = 0;
    until("the new replica confirms a write", async || {
        let writes = (round..round + 20).map(|key| format!("RPUSH {{b}}{} {key}", key % 500));
        round += 20;
        let replies = client.send(&(Vec::from_iter(writes).join("; ") + "; WAIT 1 1")).await;
        replies.ends_with(" :1").then_some(())
    })
    .await;
    assert!(counter(&status, primary, "sync_full").await > copies);

    settled(&cluster);
    let read = Vec::from_iter((0..500).map(|key| format!("LRANGE {{b}}{key} 0 -1"))).join("; ");
    let before = insist(&mut client, &read).await;
    wait_for_replica(&mut client).await;
    cluster.kill(primary);
    assert!(insist(&mut client, &read).await == before, "the replica's lists differ");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn safe_mode_survives_a_paused_replica_and_a_paused_primary() {
    let (cluster, status) = start(true).await;
    let [primary, replica, third] = roles(&status);
    let mut client = Client::open(address(&status, third, "plain")).await;

    cluster.signal(replica, Signal::STOP);
    insist(&mut client, "SET {b}key alone").await;
    // Hosts sample their status every 200 ms.
    until("the replica is out of sync", async || {
        (!is_replica_in_sync(&cluster, primary, replica).await).then_some(())
    })
    .await;
    cluster.signal(replica, Signal::CONT);
    until("the replica is in sync again", async || {
        is_replica_in_sync(&cluster, primary, replica).await.then_some(())
    })
    .await;
    settled(&cluster);

    insist(&mut client, "SET {b}key old").await;
    let old_address = address(&status, primary, "cluster");
    let mut old = Connection::open(&Connector::default(), old_address).await.unwrap();
    old.call(&[b"PING"]).await.unwrap();
    cluster.signal(primary, Signal::STOP);
    assert_eq!(insist(&mut client, "GET {b}key").await, "$3 old");
    insist(&mut client, "SET {b}key new").await;

    // The read is already in the socket when the old primary wakes up.
    let mut read = std::pin::pin!(old.call(&[b"GET", b"{b}key"]));
    assert!(timeout(Duration::from_millis(50), &mut read).await.is_err());
    cluster.signal(primary, Signal::CONT);
    if let Some(answer) = read.await.ok().filter(|answer| reply::error(answer).is_none()) {
        assert_eq!(reply::bulk(&answer), Some(&b"new"[..]));
    }
    settled(&cluster);
    assert_eq!(insist(&mut client, "GET {b}key").await, "$3 new");
}
