//! The durable mode of the cache: one Redis server at every node, through faults.

mod failover;
mod import;
mod monitoring;
mod sentinel;

use std::time::Duration;

use synod_io::process::Signal;
use synod_redis_client::{Client as Finder, Connection, encode};
use synod_tls::Connector;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cache_clients::resp::Client;
use crate::cluster::{Cluster, run, synod, until};

async fn start(nodes: usize, settings: &str) -> Cluster {
    Cluster::start_with(
        nodes,
        &format!("services = ['kv', 'redis']\nredis.listen = '127.0.0.1:0'\n{settings}"),
    )
    .await
}

/// Waits until a node serves. Returns its address, and the leader.
pub(crate) async fn locate(cluster: &Cluster, node: usize) -> (String, usize) {
    let finder =
        Finder::new(vec![cluster.https[node - 1].clone()], Duration::from_secs(10)).durable();
    until("the node serves Redis clients", async || {
        let status = finder.durable_nodes().await.remove(0).ok().filter(|status| status.ready)?;
        Some((status.address?, status.leader? as usize))
    })
    .await
}

async fn connect(cluster: &Cluster, node: usize) -> Client {
    Client::open(&locate(cluster, node).await.0).await
}

/// The whole response, if the server answers.
async fn http_get(address: &str, path: &str) -> Option<String> {
    let mut stream = tokio::net::TcpStream::connect(address).await.ok()?;
    let request = format!("GET {path} HTTP/1.0\r\nhost: {address}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.ok()?;
    Some(response)
}

/// A counter of a node, over all its services.
async fn counter(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let metrics = http_get(&cluster.https[node - 1], "/metrics").await.unwrap();
    let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    value.unwrap_or_else(|| panic!("{name} is missing: {metrics}"))
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_backup_counts_the_keys_of_all_databases() {
    let cluster = start(1, "").await;
    let mut client = connect(&cluster, 1).await;
    client.expect(&[("SET a 1; SELECT 3; SET b 2", "+OK +OK +OK")]).await;

    let saved = cluster.synod_with_long_timeout(&["backup", "saved.backup"]);
    assert!(saved.code == Some(0) && saved.out.contains("redis: keys 2\n"), "{saved:?}");
}

#[tokio::test]
async fn keys_waits_and_subscriptions_outlive_the_leader_and_the_cluster() {
    let mut cluster = start(3, "").await;
    let leader = locate(&cluster, 1).await.1;
    let [first, second] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let (mut writer, mut worker, mut listener) = (
        connect(&cluster, first).await,
        connect(&cluster, second).await,
        connect(&cluster, second).await,
    );
    writer
        .expect(&[
            (
                "SELECT 3; SET lock me NX EX 600; ZADD due 1 a; XADD log 1-1 f v",
                "+OK +OK :1 $3 1-1",
            ),
            ("CONFIG SET maxmemory 64mb", "+OK"),
        ])
        .await;
    let sha =
        writer.send("SCRIPT LOAD return(redis.call('incr','runs'))").await.replace("$40 ", "");
    listener.expect(&[("PSUBSCRIBE news.*", "*3 $10 psubscribe $6 news.* :1")]).await;
    let job = tokio::spawn(async move { worker.send("BLPOP jobs 0").await });

    // Each increment runs once, whether the leader dies before, during or after it.
    for count in 1..=200 {
        if count == 100 {
            cluster.signal(leader, Signal::KILL);
        }
        assert_eq!(writer.send(&format!("EVALSHA {sha} 0")).await, format!(":{count}"));
    }
    writer.expect(&[("SELECT 0; RPUSH jobs one; PUBLISH news.a hello", "+OK :1 :1")]).await;
    assert_eq!(job.await.unwrap(), "*2 $4 jobs $3 one");
    assert_eq!(listener.receive().await, "*4 $8 pmessage $6 news.* $6 news.a $5 hello");

    cluster.kill_all();
    cluster.run_all();
    let expected = [
        (
            "EXISTS lock jobs; SELECT 3; SET lock you NX; ZSCORE due a; XLEN log",
            ":0 +OK $-1 $1 1 :1",
        ),
        (&format!("EVALSHA {sha} 0"), ":201"),
        ("CONFIG GET maxmemory", "*2 $9 maxmemory $8 67108864"),
    ];
    let mut client = connect(&cluster, leader).await;
    client.expect(&expected).await;

    // A load balancer must learn that the last node cannot serve.
    [first, second].into_iter().for_each(|node| cluster.kill(node));
    until("PING fails", async || client.send("PING").await.starts_with("-LOADING").then_some(()))
        .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn every_node_behaves_as_one_server() {
    let cluster = start(3, "redis.script_timeout_ms = 50").await;
    let (mut client, mut other) = (connect(&cluster, 1).await, connect(&cluster, 2).await);
    client
        .expect(&[
            (
                "MSET a 1 b 2; RENAME a c; MOVE b 1; DBSIZE; SWAPDB 0 1; KEYS *",
                "+OK +OK :1 :1 +OK *1 $1 b",
            ),
            (
                "MULTI; INCR b; PING; SELECT 1; INCR c; EXEC; SELECT 0",
                "+OK +QUEUED +QUEUED +QUEUED +QUEUED *4 :3 +PONG +OK :2 +OK",
            ),
            ("SELECT 16", "-ERR DB index is out of range"),
            // A script that a limit stops leaves nothing behind.
            (
                "EVAL redis.call('incr','b');while(1)do\tend 0; GET b",
                "-ERR Script exceeded the time limit ... $1 3",
            ),
            ("BLPOP none 0.01; GET b", "*-1 $1 3"),
            ("GEOADD g 1 1 a", "-ERR unknown command 'GEOADD': synod has no geo commands"),
            ("FUNCTION LIST", "-ERR synod has no functions..."),
            ("CONFIG SET maxmemory-policy allkeys-lru", "-ERR ... evicts nothing..."),
            ("WATCH b", "+OK"),
        ])
        .await;
    other
        .expect(&[(
            "INCR b; CONFIG SET notify-keyspace-events Ex; SUBSCRIBE __keyevent@0__:expired",
            ":4 +OK *3 $9 subscribe $22 __keyevent@0__:expired :1",
        )])
        .await;
    client.expect(&[("MULTI; INCR b; EXEC; SET brief 1 PX 20", "+OK +QUEUED *-1 +OK")]).await;
    assert_eq!(other.receive().await, "*3 $7 message $22 __keyevent@0__:expired $5 brief");

    // A full keyspace refuses what needs memory, and evicts nothing.
    client
        .expect(&[
            ("CONFIG SET maxmemory 1; SET x 1", "+OK -OOM ..."),
            (
                "EVAL redis.call('del','x');redis.call('setrange','x',9999,'v') 0; EXISTS x",
                "-OOM ... 'maxmemory'. :0",
            ),
            ("GET b; DEL b", "$1 4 :1"),
        ])
        .await;

    let mut connection =
        Connection::open(&Connector::default(), &locate(&cluster, 3).await.0).await.unwrap();
    let (mut request, mut replies) = (Vec::new(), Vec::new());
    for command in [
        "CLIENT REPLY SKIP",
        "DBSIZE",
        "ECHO a",
        "CLIENT REPLY OFF",
        "BLPOP none 0.01",
        "CONFIG GET save",
        "CLIENT REPLY ON",
    ] {
        encode(&mut request, &Vec::from_iter(command.split(' ')));
    }
    connection.exchange(&request, 2, &mut replies).await.unwrap();
    assert_eq!(replies, b"$1\r\na\r\n+OK\r\n");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn large_replies_arrive_whole_and_scripts_stop_near_the_quota() {
    let cluster = start(3, "limits.memory_quota_bytes = 16777216").await;
    let follower = locate(&cluster, 1).await.1 % 3 + 1;
    let mut client = connect(&cluster, follower).await;
    let mut reader = connect(&cluster, follower).await;
    let entry =
        tokio::spawn(async move { reader.send("XREAD BLOCK 0 STREAMS log 0; GET n").await });
    let long = "x".repeat(1_100_000);
    client
        .expect(&[
            (
                &format!("SET a {long}; INCR n; GET a; INCR n"),
                &format!("+OK :1 $1100000 {long} :2"),
            ),
            (
                "WATCH n; MULTI; INCR n; GETDEL a; EXEC",
                &format!("+OK +OK +QUEUED +QUEUED *2 :3 $1100000 {long}"),
            ),
            (&format!("XADD log 1-1 f {long}"), "$3 1-1"),
        ])
        .await;
    let expected = format!("*1 *2 $3 log *1 *2 $3 1-1 *2 $1 f $1100000 {long} $1 3");
    assert!(entry.await.unwrap() == expected, "the entry differs");

    let mut megabytes = 1;
    let script = "EVAL redis.call('del','none');redis.call('setrange',ARGV[1],1000000,'x') 0";
    while !client.send(&format!("{script} {megabytes}")).await.starts_with("-OOM") {
        megabytes += 1;
        assert!(megabytes < 25, "scripts grow without a limit");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn large_reads_run_once_and_unheard_messages_are_not_logged() {
    let cluster = start(3, "").await;
    let leader = locate(&cluster, 1).await.1;
    let follower = leader % 3 + 1;
    let mut client = connect(&cluster, follower).await;
    client.expect(&[("SETRANGE a 99999 x; SETRANGE b 1999999 x", ":100000 :2000000")]).await;

    // A slow follower leaves reads to the leader, and other services add some confirmations.
    let pipeline = ["GET a"; 100].join("; ") + "; GET b";
    until("the follower answers the pipeline after few confirmations", async || {
        let hits: u64 = client.info("keyspace_hits").await.parse().unwrap();
        let before = counter(&cluster, follower, "synod_reads_total").await;
        assert_eq!(client.send(&pipeline).await.matches("$100000 ").count(), 100);
        let confirmations = counter(&cluster, follower, "synod_reads_total").await - before;
        let has_run_once = client.info("keyspace_hits").await == (hits + 101).to_string();
        (has_run_once && confirmations < 10).then_some(())
    })
    .await;

    // `PUBSUB` sends the whole pipeline to the leader.
    let pipeline = pipeline + "; PUBSUB NUMPAT";
    let mut at_leader = connect(&cluster, leader).await;
    for node in [leader, follower] {
        let mut client = connect(&cluster, node).await;
        until("the leader answers the pipeline after few confirmations", async || {
            let hits: u64 = at_leader.info("keyspace_hits").await.parse().unwrap();
            let before = counter(&cluster, leader, "synod_reads_total").await;
            assert_eq!(client.send(&pipeline).await.matches("$100000 ").count(), 100);
            let confirmations = counter(&cluster, leader, "synod_reads_total").await - before;
            let has_run_once = at_leader.info("keyspace_hits").await == (hits + 101).to_string();
            (has_run_once && confirmations < 10).then_some(())
        })
        .await;
    }

    // The first messages make the idle nodes report their subscribers.
    until("messages cost no entries", async || {
        let before = counter(&cluster, leader, "synod_proposals_total").await;
        for _ in 0..20 {
            client.expect(&[("PUBLISH nobody hello", ":0")]).await;
        }
        (counter(&cluster, leader, "synod_proposals_total").await < before + 10).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_first_messages_of_a_subscriber_have_no_gap() {
    let cluster = start(3, "").await;
    let mut publisher = connect(&cluster, 1).await;
    let mut early = connect(&cluster, 1).await;
    early.send("PSUBSCRIBE *.shared").await;

    for round in 0..15 {
        let mut late = connect(&cluster, round % 3 + 1).await;
        let pair = format!("PUBLISH {round}.shared x; PUBLISH {round}.own x");
        let subscribe = format!("PSUBSCRIBE {round}.*");
        let publish = async {
            for _ in 0..5 {
                publisher.send(&pair).await;
            }
        };
        tokio::join!(publish, late.send(&subscribe));

        // `receive` returns only after new bytes have arrived, even if it has buffered a message.
        publisher.send(&pair).await;
        let first = late.receive().await;
        publisher.send(&pair).await;
        assert_ne!(first, late.receive().await, "the channels alternate");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_cluster_without_tls_can_require_a_password() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("password"), "\u{feff}sesame\r\n").unwrap();
    let cluster =
        start(1, &format!("redis.password_file = {:?}", dir.path().join("password"))).await;
    let steps = [
        ("GET a", "-NOAUTH ..."),
        (r#"AUTH default """#, "-WRONGPASS ..."),
        ("AUTH sesam", "-WRONGPASS ..."),
        ("AUTH sesame; SET a 1; RESET; GET a", "+OK +OK +RESET -NOAUTH ..."),
    ];
    connect(&cluster, 1).await.expect(&steps).await;

    let get = || cluster.command(&["redis", "get", "a", "--timeout", "60s"]);
    assert!(run(&mut get()).err.contains("set REDISCLI_AUTH"));
    assert_eq!(run(get().env("REDISCLI_AUTH", "sesame")).out, "1\n");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_command_of_the_sharded_cache_names_that_of_durable_redis() {
    let cluster = start(1, "").await;
    for (words, code) in [
        ("cache get a", 3),
        ("cache status", 3),
        ("cache get a --durable", 2),
        ("cache import dump.rdb", 2),
        ("cache export dump.rdb --delete-extra", 2),
    ] {
        let ran = cluster.synod(&Vec::from_iter(words.split(' ')));
        assert!(ran.code == Some(code) && ran.err.contains("`synod redis"), "{words}: {ran:?}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_new_cluster_with_the_cache_prints_the_durable_address_first() {
    let dir = tempfile::tempdir().unwrap();
    let ask = |words: &str| run(synod(dir.path()).args(words.split(' ')));
    let printed = ask("up cache --detach --port 0 --nodes 1 --dir .").out;
    let status = ask("redis status --wait --cluster cluster.toml").out;
    assert_eq!(ask("down --dir .").code, Some(0));
    let first = printed.split("redis://").nth(1).unwrap().lines().next().unwrap();
    assert!(status.contains(first) && status.contains("leader"), "{printed}{status}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_pop_that_has_waited_for_room_keeps_its_deadline() {
    let cluster = start(1, "").await;
    let mut pops = Vec::new();
    for _ in 0..5 {
        let mut worker = connect(&cluster, 1).await;
        pops.push(tokio::spawn(async move { worker.send("BLPOP jobs 15").await }));
    }
    let mut pusher = connect(&cluster, 1).await;
    tokio::time::sleep(Duration::from_secs(10)).await;

    // All workers but two compete for the last item. A new timeout would last another 15 s.
    pusher.send(&format!("RPUSH jobs {0} {0} {0}", "x".repeat(1_100_000))).await;
    let replies = futures_util::future::try_join_all(pops);
    let replies = tokio::time::timeout(Duration::from_secs(13), replies).await.unwrap().unwrap();
    assert!(replies.iter().filter(|reply| *reply == "*-1").count() >= 2);
}
