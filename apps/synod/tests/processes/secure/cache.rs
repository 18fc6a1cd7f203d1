//! The cache of a secure cluster: TLS, `AUTH`, and permissions on keys.

use serde_json::Value;
use tokio::time::timeout;

use super::{MINUTE, Secure};
use crate::cache_clients::resp::Client;
use crate::cluster::until;

/// Starts two nodes, and returns the cluster and plain addresses of the first.
async fn start() -> (Secure, [String; 2]) {
    let secure = Secure::start(2, r#""kv", "cache""#).await;
    let addresses = until("each node leads a shard", async || {
        let (_, answer) = secure.http(&secure.user("root"), "GET /cache/status", "").await;
        let status: Value = serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()?;
        let [first, second] = [0, 1].map(|shard| status["shards"][shard]["primary"].as_u64());
        let address = |port: &str| status["hosts"][0][port].as_str().map(String::from);
        (first? != second?).then_some([address("cluster")?, address("plain")?])
    });
    let addresses = addresses.await;
    (secure, addresses)
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_durable_mode_takes_plain_passwords_if_asked_and_drops_a_removed_user() {
    let settings = "services = ['kv', 'redis']\nredis.listen = '127.0.0.1:0'\nredis.allow_plain_passwords = true";
    let secure = Secure::start_with(1, settings).await;
    secure.done("roles grant app read,write redis app:");
    secure.done("users add ann --role app");
    let login = format!("AUTH {}", secure.done("users token ann web").trim());
    let status: Value = serde_json::from_str(&secure.done("redis status --wait --json")).unwrap();
    let address = status["nodes"][0]["address"].as_str().unwrap();

    let mut ann = Client::open(address).await;
    ann.expect(&[
        ("GET app:a", "-NOAUTH ..."),
        (&login, "+OK"),
        ("RPUSH app:a 1", ":1"),
        ("LMOVE app:a secret LEFT LEFT", "-NOPERM ..."),
        ("SORT app:a GET secret*", "-NOPERM ..."),
        ("EVAL return(redis.call('get','secret')) 0", "-...NOPERM ..."),
        ("SUBSCRIBE secret", "-NOPERM ..."),
        ("MONITOR", "-NOPERM ..."),
    ])
    .await;
    let wait =
        tokio::spawn(async move { ann.expect(&[("BLPOP app:jobs 0", "-NOAUTH ...")]).await });
    secure.done("users remove ann");
    secure.done("redis set app:jobs 1");
    timeout(MINUTE, wait).await.unwrap().unwrap();
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_cache_serves_users_over_tls_within_their_permissions() {
    let (secure, [cluster, plain]) = start().await;
    secure.done("roles grant app read,write cache app:");
    secure.with(&[], "users add ann --role app --password", "first-secret\n").expect_code(0);
    let token = secure.done("users token ann web");

    Client::open(&cluster).await.expect(&[("PING", "-ERR this port speaks TLS only...")]).await;
    let mut stranger = Client::open_with(&secure.anonymous(), &cluster).await;
    let refusals = [
        ("GET app:1", "-NOAUTH ..."),
        ("CLUSTER NODES", "-NOAUTH ..."),
        ("HELLO 3", "-NOAUTH ..."),
        // A request has few arguments before the login.
        ("DEL a b c d e f g h i j", "-ERR Protocol error: invalid multibulk length"),
    ];
    stranger.expect(&refusals).await;

    let mut root = Client::open_with(&secure.user("root"), &plain).await;
    root.expect(&[("SET secret{a} 1", "+OK"), ("SET secret{b} 1", "+OK")]).await;
    let mut ann = Client::open_with(&secure.anonymous(), &plain).await;
    ann.expect(&[("AUTH ann first-secret", "+OK"), ("AUTH ann wrong", "-WRONGPASS ...")]).await;
    // One of these slots is served by the other node.
    for tag in ["{a}", "{b}"] {
        let script = |key| format!("EVAL return(redis.call('incr','{key}{tag}')) 1 app:{tag}");
        let (own, foreign) = (script("app:"), script("secret"));
        ann.expect(&[(&own, ":1"), (&foreign, "-...NOPERM ...")]).await;
    }
    let denials = [
        ("GET secret{a}", "-NOPERM permission denied: ann lacks read on cache..."),
        ("FLUSHALL", "-NOPERM ..."),
        ("CONFIG SET maxmemory 1", "-NOPERM ..."),
        ("MULTI", "+OK"),
        ("DEL app:{a}", "+QUEUED"),
    ];
    ann.expect(&denials).await;
    secure.done("roles revoke app write cache app:");
    ann.expect(&[("EXEC", "-EXECABORT ..."), ("EXISTS app:{a}", ":1")]).await;

    let mut web = Client::open_with(&secure.anonymous(), &plain).await;
    web.expect(&[(&format!("AUTH {}", token.trim()), "+OK"), ("EXISTS app:{a}", ":1")]).await;
    secure.done("users revoke-token ann web");
    web.expect(&[("EXISTS app:{a}", "-NOAUTH ...")]).await;
    let mut hello = Client::open_with(&secure.anonymous(), &cluster).await;
    assert!(hello.send("HELLO 3 AUTH ann first-secret").await.starts_with("%7 $6 server "));
    let mut certified = Client::open_with(&secure.user("ann"), &cluster).await;
    certified.expect(&[("CLIENT RESTRICT", "-ERR unknown subcommand ...")]).await;
}
