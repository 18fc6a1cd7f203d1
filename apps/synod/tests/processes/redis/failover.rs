//! The durable mode: jobs avoid a dead node, and pipelines share their commits.

use std::time::Duration;

use serde_json::Value;
use synod_io::process::Signal;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{connect, locate, start};
use crate::cache_clients::resp::Client;
use crate::cluster::{Cluster, TIMEOUT, until};
use crate::serving::get;

/// Sends a pipeline. Returns its replies, and the number of entries that the log has got meanwhile.
async fn counted(cluster: &Cluster, client: &mut Client, pipeline: &str) -> (String, u64) {
    let leader = locate(cluster, 1).await.1;
    let last_index = || {
        let page = get(&cluster.https[leader - 1], "/status");
        let status: Value = serde_json::from_str(page.split_once("\r\n\r\n").unwrap().1).unwrap();
        status["services"]["redis"]["last"].as_u64().unwrap()
    };
    let before = last_index();
    (client.send(pipeline).await, last_index() - before)
}

/// Starts three nodes. Returns the leader, and the followers.
async fn start_three() -> (Cluster, [usize; 3]) {
    let cluster = start(3, "").await;
    for node in 1..=3 {
        connect(&cluster, node).await.expect(&[("SET warm 1", "+OK")]).await;
    }
    let leader = locate(&cluster, 1).await.1;
    (cluster, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_job_that_is_pushed_after_a_follower_has_stopped_stays_in_its_queue() {
    let (cluster, [leader, victim, _]) = start_three().await;
    let mut worker = connect(&cluster, victim).await;
    let job = tokio::spawn(async move { worker.send("BRPOP jobs 0").await });
    let mut neighbour = connect(&cluster, victim).await;
    until("the worker is blocked", async || {
        (neighbour.info("blocked_clients").await == "1").then_some(())
    })
    .await;
    // The request follows the worker's wait on the same link.
    neighbour.expect(&[("LLEN jobs", ":0")]).await;

    // As in a power cut, no connection is closed.
    cluster.signal(victim, Signal::STOP);
    let mut producer = connect(&cluster, leader).await;
    producer.expect(&[("LPUSH jobs one; LLEN jobs", ":1 :1")]).await;

    cluster.signal(victim, Signal::CONT);
    assert_eq!(job.await.unwrap(), "*2 $4 jobs $3 one");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_follower_that_resumes_pops_nothing_for_a_client_that_has_left() {
    let (cluster, [leader, victim, _]) = start_three().await;
    let mut neighbour = connect(&cluster, victim).await;
    neighbour.expect(&[("LLEN jobs", ":0")]).await;
    let address = locate(&cluster, victim).await.0;
    let mut worker = Client::open(&address).await;
    worker.expect(&[("RPOP jobs", "$-1")]).await;

    // The worker times out, and so does a second one whose connection only the kernel has accepted.
    cluster.signal(victim, Signal::STOP);
    let mut producer = connect(&cluster, leader).await;
    producer.expect(&[("LPUSH jobs one two", ":2")]).await;
    for mut worker in [worker, Client::open(&address).await] {
        timeout(Duration::from_millis(350), worker.send("RPOP jobs")).await.unwrap_err();
    }

    cluster.signal(victim, Signal::CONT);
    neighbour.expect(&[("RPOP nothing", "$-1")]).await;
    until("the node has ended both connections", async || {
        (neighbour.info("connected_clients").await == "1").then_some(())
    })
    .await;
    neighbour.expect(&[("LLEN jobs", ":2")]).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn items_whose_client_has_left_return_once_also_under_another_leader() {
    let (mut cluster, [leader, follower, third]) = start_three().await;
    let mut observer = connect(&cluster, follower).await;
    observer.expect(&[("RPUSH jobs a b c d; ZADD due 1.5 a; SADD ids a", ":4 :1 :1")]).await;
    // The node has answered since the pushes, so the next pops need no probe.
    observer.expect(&[("LMOVE jobs jobs LEFT LEFT", "$1 a")]).await;
    let mut worker = TcpStream::connect(locate(&cluster, follower).await.0).await.unwrap();

    // The pops run once the other nodes resume, by when their connection has been reset.
    cluster.signal(leader, Signal::STOP);
    cluster.signal(third, Signal::STOP);
    let pops = "LPOP jobs 2\r\nRPOP jobs\r\nZPOPMIN due\r\nSPOP ids\r\nINCR popped\r\n";
    worker.write_all(pops.as_bytes()).await.unwrap();
    until("the node has passed the pops on", async || {
        observer.send("CLIENT LIST").await.contains("cmd=incr").then_some(())
    })
    .await;
    worker.set_zero_linger().unwrap();
    drop(worker);
    cluster.signal(leader, Signal::CONT);
    cluster.signal(third, Signal::CONT);
    until("the connection has ended", async || {
        (!observer.send("CLIENT LIST").await.contains("cmd=incr")).then_some(())
    })
    .await;
    cluster.kill(leader);

    let mut reader = connect(&cluster, third).await;
    until("the items are back", async || {
        let found = reader.send("LRANGE jobs 0 -1; ZSCORE due a; SCARD ids").await;
        (found == "*4 $1 a $1 b $1 c $1 d $3 1.5 :1").then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_pipeline_of_transactions_and_local_commands_shares_its_entries() {
    let (cluster, [_, follower, _]) = start_three().await;
    let mut client = connect(&cluster, follower).await;

    let round = "SELECT 1; WATCH n; MULTI; INCR n; EXPIRE n 600; EXEC; PING; CLIENT SETNAME me; \
        SELECT 2; WATCH n; INCR n; UNWATCH; SCRIPT LOAD return(1); EVAL return(redis.call('incr','n')) 0";
    let sha = client.send("SCRIPT LOAD return(1)").await;
    let expected = (1..=100).map(|count| {
        let (odd, even) = (2 * count - 1, 2 * count);
        format!(
            "+OK +OK +OK +QUEUED +QUEUED *2 :{count} :1 +PONG +OK +OK +OK :{odd} +OK {sha} :{even}"
        )
    });
    let (replies, entries) = counted(&cluster, &mut client, &[round; 100].join("; ")).await;
    assert_eq!(replies, Vec::from_iter(expected).join(" "));
    assert!(entries <= 10, "{entries} entries");

    client
        .expect(&[
            ("GET n; WATCH n; INCR n; MULTI; INCR n; EXEC", "$3 200 +OK :201 +OK +QUEUED *-1"),
            ("GET x; MULTI; INCR n; NOPE; EXEC", "$-1 +OK +QUEUED -ERR unknown ... -EXECABORT ..."),
            ("GET x; MULTI; INCR n; DISCARD; GET n", "$-1 +OK +QUEUED +OK $3 201"),
            // A blocked command waits in its own database, and the rest follows it.
            ("SELECT 3; BLPOP n 0.01; SELECT 1; PING; GET n", "+OK *-1 +OK +PONG $3 100"),
            ("GET x; SELECT 3; BLPOP n 0.01; SELECT 2", "$-1 +OK *-1 +OK"),
            ("GET n", "$3 201"),
            (
                "SUBSCRIBE a; SUBSCRIBE b; UNSUBSCRIBE a; GET n; UNSUBSCRIBE b; GET n",
                "*3 $9 subscribe $1 a :1 *3 $9 subscribe $1 b :2 *3 $11 unsubscribe $1 a :1 \
                 -ERR Can't execute ... *3 $11 unsubscribe $1 b :0 $3 201",
            ),
        ])
        .await;

    let mut monitor = connect(&cluster, follower).await;
    monitor.expect(&[("MONITOR", "+OK")]).await;
    client.expect(&[("EVAL return(redis.call('get','n')) 0", "$3 201")]).await;
    let mut lines = Vec::new();
    timeout(TIMEOUT, monitor.0.exchange(&[], 2, &mut lines)).await.unwrap().unwrap();
    let lines = String::from_utf8(lines).unwrap();
    assert!(lines.ends_with("[2 lua] \"get\" \"n\"\r\n"), "{lines}");
}
