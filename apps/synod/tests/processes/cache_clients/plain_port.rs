//! The plain port, command by command. The keys `b`, `c` and `a` lie in the first, second and last
//! third of the slots.

use std::collections::BTreeSet;

use synod_cache_client::{Connection, encode, reply};
use synod_tls::Connector;

use super::{address, settled, start};

const LOAD: &str = "SCRIPT LOAD return(redis.call('incr',KEYS[1]))";

pub(crate) struct Client(pub Connection);

impl Client {
    pub(crate) async fn open(address: &str) -> Self {
        Self(Connection::open(&Connector::default(), address).await.unwrap())
    }

    /// Sends commands, separated by `; `, as one pipeline. Returns the replies with spaces in place
    /// of line ends.
    pub(crate) async fn send(&mut self, pipeline: &str) -> String {
        let (mut request, mut replies) = (Vec::new(), Vec::new());
        for command in pipeline.split("; ") {
            encode(&mut request, &Vec::from_iter(command.split(' ')));
        }
        self.0.exchange(&request, pipeline.split("; ").count(), &mut replies).await.unwrap();
        String::from_utf8(replies).unwrap().replace("\r\n", " ").trim_end().into()
    }

    /// Waits for a message of a subscription.
    pub(crate) async fn receive(&mut self) -> String {
        let mut message = Vec::new();
        tokio::time::timeout(crate::cluster::TIMEOUT, self.0.exchange(&[], 1, &mut message))
            .await
            .unwrap()
            .unwrap();
        String::from_utf8(message).unwrap().replace("\r\n", " ").trim_end().into()
    }

    /// Checks that the replies to each pipeline contain a text.
    pub(crate) async fn expect(&mut self, steps: &[(&str, &str)]) {
        for (pipeline, text) in steps {
            let replies = self.send(pipeline).await;
            assert!(replies.contains(text), "{pipeline}: {replies}");
        }
    }

    /// Takes one step of a scan, and returns the next cursor.
    async fn scan(&mut self, cursor: &[u8], keys: &mut Vec<Vec<u8>>) -> Vec<u8> {
        let page =
            self.0.call(&[b"SCAN", cursor, b"MATCH", b"key*", b"COUNT", b"20"]).await.unwrap();
        let [cursor, found] = Vec::from_iter(reply::elements(&page))[..] else {
            panic!("{page:?}")
        };
        keys.extend(reply::elements(found).map(Vec::from));
        reply::bulk(cursor).unwrap().into()
    }
}

#[tokio::test]
async fn commands_on_many_slots_are_split_gathered_or_refused() {
    let (_cluster, status) = start(false).await;
    let mut client = Client::open(address(&status, 1, "plain")).await;
    client
        .expect(&[
            ("INFO server", "redis_mode:standalone"),
            ("MSET a 1 b 2 c 3; MGET c x a b a", "+OK *5 $1 3 $-1 $1 1 $1 2 $1 1"),
            ("INCR a; INCR b; PING; INCR c; NOPE; INCR a", ":2 :3 +PONG :4 -ERR unknown"),
            ("EXISTS a b x a; TOUCH a c; DBSIZE; KEYS [ab]", ":3 :2 :3 *2"),
            ("WAIT 1 9000; WAIT x 0", ":1 -ERR"),
            ("RENAME a b; MSETNX x 1 y 2; GET a", "-CROSSSLOT the keys of MSETNX"),
            ("RENAME a {a}2; UNLINK {a}2 b x; DEL a c", "+OK :2 :1"),
            ("MULTI; SET a 1; SET b 2; EXEC", "CROSSSLOT"),
            ("EXISTS a b; MSET a 1 b 2 c 3", ":0 +OK"),
            ("MULTI; SET a 1; PING; MGET a {a}2; EXEC", "*3 +OK +PONG *2 $1 1 $-1"),
            ("MULTI; INCR a; FLUSHDB; EXEC; GET a", "part of a transaction $1 1"),
            ("MULTI; EXEC", "+OK *0"),
            ("WATCH a b", "-CROSSSLOT"),
            ("WATCH a; MULTI; INCR b; EXEC", "-CROSSSLOT"),
            ("EVAL return(1) 2 a b", "-CROSSSLOT"),
            ("EVAL return(7) 0", ":7"),
            ("EVAL return(redis.call('keys','*')) 0", "sees one shard"),
            ("EVAL return(redis.call('flushall')) 1 a", "sees one shard"),
            // A script's own error must not be taken for a refusal, and be run again.
            ("EVAL redis.call('incr',KEYS[1]);return{err='TRYAGAIN'} 1 c; GET c", "$1 4"),
        ])
        .await;

    // The replies of a long pipeline leave in several windows.
    client.expect(&[("SETRANGE a 99999 x", ":100000")]).await;
    assert_eq!(client.send(&["GET a"; 100].join("; ")).await.matches("$100000").count(), 100);

    let mut other = Client::open(address(&status, 2, "plain")).await;
    for key in ["a", "b", "c"] {
        let (watch, exec) = (format!("WATCH {key}"), format!("MULTI; SET {key} 1; EXEC"));
        client.expect(&[(&watch, "+OK"), (&exec, "*1 +OK"), (&watch, "+OK")]).await;
        other.send(&format!("INCR {key}")).await;
        client.expect(&[(&exec, "*-1"), (&format!("{watch}; UNWATCH"), "+OK +OK")]).await;
        other.send(&format!("INCR {key}")).await;
        client.expect(&[(&exec, "*1 +OK")]).await;
    }
    client
        .expect(&[
            ("HELLO 3", "standalone"),
            ("FLUSHALL; DBSIZE; MGET a b c", "+OK :0 *3 _ _ _"),
            ("HSET a f 1; HSET b f 1; HGETALL a; HGETALL b", "%1 $1 f $1 1 %1"),
        ])
        .await;
}

#[tokio::test]
async fn waits_and_messages_cross_nodes() {
    let (_cluster, status) = start(false).await;
    let mut client = Client::open(address(&status, 1, "plain")).await;
    let mut listener = Client::open(address(&status, 2, "plain")).await;
    listener.expect(&[("SUBSCRIBE news", ":1")]).await;
    client.expect(&[("PUBLISH news hello", ":")]).await;
    assert_eq!(listener.receive().await, "*3 $7 message $4 news $5 hello");

    for key in ["a", "b", "c"] {
        let mut worker = Client::open(address(&status, 3, "plain")).await;
        let job = tokio::spawn(async move {
            worker.send(&format!("BLPOP {key} 0.05; BZPOPMIN {key} 0")).await
        });
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        client.expect(&[(&format!("ZADD {key} 1 job"), ":1")]).await;
        assert!(job.await.unwrap().ends_with(&format!("*3 $1 {key} $3 job $1 1")));
    }
}

#[tokio::test]
async fn pipelines_scripts_and_scans_continue_across_a_failover() {
    let (mut cluster, status) = start(true).await;
    let mut client = Client::open(address(&status, 1, "plain")).await;
    let pairs: String = (0..300).map(|index| format!(" key{index} 1")).collect();
    client.expect(&[(&format!("MSET{pairs}"), "+OK")]).await;
    let sha = client.send(LOAD).await.replace("$40 ", "");
    let mut keys = Vec::new();
    let mut cursor = b"0".to_vec();
    while keys.len() < 130 {
        cursor = client.scan(&cursor, &mut keys).await;
    }
    let mut watcher = Client::open(address(&status, 1, "plain")).await;
    watcher.send("WATCH c").await;

    cluster.kill(2);
    let pipeline = format!("EVALSHA {sha} 1 a; EVALSHA {sha} 1 b; EVALSHA {sha} 1 c");
    let expected: Vec<_> = (1..=50).map(|count| format!(":{count} :{count} :{count}")).collect();
    assert_eq!(client.send(&vec![&pipeline[..]; 50].join("; ")).await, expected.join(" "));
    watcher.expect(&[("MULTI; INCR c; EXEC", "*-1")]).await;
    while cursor != b"0" {
        cursor = client.scan(&cursor, &mut keys).await;
    }
    assert_eq!(BTreeSet::from_iter(keys).len(), 300);

    // The restarted node has lost the script, and is a primary again.
    cluster.run(2);
    settled(&cluster);
    client.expect(&[(&pipeline, ":51 :51 :51"), ("DBSIZE", ":303")]).await;
}
