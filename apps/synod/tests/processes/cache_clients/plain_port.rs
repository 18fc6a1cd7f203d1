//! The plain port, command by command. The keys `b`, `c` and `a` lie in the first, second and last
//! third of the slots.

use std::collections::BTreeSet;

use synod_redis_client::reply;

use super::resp::Client;
use super::{address, settled, start};

const LOAD: &str = "SCRIPT LOAD return(redis.call('incr',KEYS[1]))";

/// Takes one step of a scan, and returns the next cursor.
async fn scan(client: &mut Client, cursor: &[u8], keys: &mut Vec<Vec<u8>>) -> Vec<u8> {
    let page = client.0.call(&[b"SCAN", cursor, b"MATCH", b"key*", b"COUNT", b"20"]).await.unwrap();
    let [cursor, found] = Vec::from_iter(reply::elements(&page))[..] else { panic!("{page:?}") };
    keys.extend(reply::elements(found).map(Vec::from));
    reply::bulk(cursor).unwrap().into()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn commands_on_many_slots_are_split_gathered_or_refused() {
    let (_cluster, status) = start(false).await;
    let mut client = Client::open(address(&status, 1, "plain")).await;
    assert_eq!(client.info("redis_mode").await, "standalone");
    client
        .expect(&[
            ("MSET a 1 b 2 c 3; MGET c x a b a", "+OK *5 $1 3 $-1 $1 1 $1 2 $1 1"),
            (
                "INCR a; INCR b; PING; INCR c; NOPE; INCR a",
                ":2 :3 +PONG :4 -ERR unknown command ... :3",
            ),
            ("EXISTS a b x a; TOUCH a c; DBSIZE; KEYS [a]", ":3 :2 :3 *1 $1 a"),
            ("KEYS [ab]", "*2 $1 ... $1 ..."),
            ("WAIT 1 9000; WAIT x 0", ":1 -ERR ..."),
            (
                "RENAME a b; MSETNX x 1 y 2; GET a",
                "-CROSSSLOT the keys of RENAME ... -CROSSSLOT the keys of MSETNX ... $1 3",
            ),
            ("RENAME a {a}2; UNLINK {a}2 b x; DEL a c", "+OK :2 :1"),
            ("MULTI; SET a 1; SET b 2; EXEC", "+OK +QUEUED +QUEUED -CROSSSLOT ..."),
            ("EXISTS a b; MSET a 1 b 2 c 3", ":0 +OK"),
            (
                "MULTI; SET a 1; PING; MGET a {a}2; EXEC",
                "+OK +QUEUED +QUEUED +QUEUED *3 +OK +PONG *2 $1 1 $-1",
            ),
            (
                "MULTI; INCR a; FLUSHDB; EXEC; GET a",
                "+OK +QUEUED +QUEUED -EXECABORT FLUSHDB concerns all shards... $1 1",
            ),
            ("MULTI; EXEC", "+OK *0"),
            ("WATCH a b", "-CROSSSLOT ..."),
            ("WATCH a; MULTI; INCR b; EXEC", "+OK +OK +QUEUED -CROSSSLOT ..."),
            ("EVAL return(1) 2 a b", "-CROSSSLOT ..."),
            ("EVAL return(7) 0", ":7"),
            ("EVAL return(redis.call('keys','*')) 0", "-ERR a script sees one shard..."),
            ("EVAL return(redis.call('flushall')) 1 a", "-ERR a script sees one shard..."),
            // A script's own error must not be taken for a refusal, and be run again.
            (
                "EVAL redis.call('incr',KEYS[1]);return{err='TRYAGAIN'} 1 c; GET c",
                "-TRYAGAIN... $1 4",
            ),
        ])
        .await;

    // The replies of a long pipeline leave in several windows.
    client.expect(&[("SETRANGE a 99999 x", ":100000")]).await;
    let value = format!("$100000 1{}x", "\0".repeat(99_998));
    assert!(client.send(&["GET a"; 100].join("; ")).await == [&value[..]; 100].join(" "));

    let mut other = Client::open(address(&status, 2, "plain")).await;
    for key in ["a", "b", "c"] {
        let (watch, exec) = (format!("WATCH {key}"), format!("MULTI; SET {key} 1; EXEC"));
        client.expect(&[(&watch, "+OK"), (&exec, "+OK +QUEUED *1 +OK"), (&watch, "+OK")]).await;
        other.send(&format!("INCR {key}")).await;
        client
            .expect(&[(&exec, "+OK +QUEUED *-1"), (&format!("{watch}; UNWATCH"), "+OK +OK")])
            .await;
        other.send(&format!("INCR {key}")).await;
        client.expect(&[(&exec, "+OK +QUEUED *1 +OK")]).await;
    }
    assert!(client.send("HELLO 3").await.contains(" $4 mode $10 standalone "));
    client
        .expect(&[
            ("FLUSHALL; DBSIZE; MGET a b c", "+OK :0 *3 _ _ _"),
            ("HSET a f 1; HSET b f 1; HGETALL a; HGETALL b", ":1 :1 %1 $1 f $1 1 %1 $1 f $1 1"),
        ])
        .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn waits_and_messages_cross_nodes() {
    let (_cluster, status) = start(false).await;
    let mut client = Client::open(address(&status, 1, "plain")).await;
    let mut listener = Client::open(address(&status, 2, "plain")).await;
    listener.expect(&[("SUBSCRIBE news", "*3 $9 subscribe $4 news :1")]).await;
    client.expect(&[("PUBLISH news hello", ":1")]).await;
    assert_eq!(listener.receive().await, "*3 $7 message $4 news $5 hello");

    for key in ["a", "b", "c"] {
        let mut worker = Client::open(address(&status, 3, "plain")).await;
        let job = tokio::spawn(async move {
            worker.send(&format!("BLPOP {key} 0.05; BZPOPMIN {key} 0")).await
        });
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        client.expect(&[(&format!("ZADD {key} 1 job"), ":1")]).await;
        assert_eq!(job.await.unwrap(), format!("*-1 *3 $1 {key} $3 job $1 1"));
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn pipelines_scripts_and_scans_continue_across_a_failover() {
    let (mut cluster, status) = start(true).await;
    let mut client = Client::open(address(&status, 1, "plain")).await;
    let pairs: String = (0..300).map(|index| format!(" key{index} 1")).collect();
    client.expect(&[(&format!("MSET{pairs}"), "+OK")]).await;
    let sha = client.send(LOAD).await.replace("$40 ", "");
    let mut keys = Vec::new();
    let mut cursor = b"0".to_vec();
    while keys.len() < 130 {
        cursor = scan(&mut client, &cursor, &mut keys).await;
    }
    let mut watcher = Client::open(address(&status, 1, "plain")).await;
    watcher.send("WATCH c").await;

    cluster.kill(2);
    let pipeline = format!("EVALSHA {sha} 1 a; EVALSHA {sha} 1 b; EVALSHA {sha} 1 c");
    let expected: Vec<_> = (1..=50).map(|count| format!(":{count} :{count} :{count}")).collect();
    assert_eq!(client.send(&vec![&pipeline[..]; 50].join("; ")).await, expected.join(" "));
    watcher.expect(&[("MULTI; INCR c; EXEC", "+OK +QUEUED *-1")]).await;
    while cursor != b"0" {
        cursor = scan(&mut client, &cursor, &mut keys).await;
    }
    assert_eq!(BTreeSet::from_iter(keys).len(), 300);

    // The restarted node has lost the script, and is a primary again.
    cluster.run(2);
    settled(&cluster);
    client.expect(&[(&pipeline, ":51 :51 :51"), ("DBSIZE", ":303")]).await;
}
