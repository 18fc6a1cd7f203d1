//! The cache's plain port forwards commands with the permissions of its client, not of its node.

use synod_redis_client::{Client, Outcome};

use super::{MINUTE, Secure, TLS};

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_forwarded_script_has_the_permissions_of_its_user() {
    let ports = "[cache]\nlisten = \"127.0.0.1:0\"\nplain_listen = \"127.0.0.1:0\"";
    let mut secure = Secure::make(3, &format!("services = [\"kv\", \"cache\"]\n{ports}\n{TLS}"));
    secure.configure_clients();
    secure.0.run_all();
    secure.ready().await;
    for words in
        ["roles grant own read,write cache ann/", "users add ann --role own", "cache status --wait"]
    {
        secure.done(words);
    }
    let nodes = secure.0.https.clone();
    let ann = secure.user("ann").scope(async { Client::new(nodes, MINUTE) }).await;
    let script = b"return redis.call('set', ARGV[1], 1)";
    crate::cluster::until("ann may write", async || ann.call(&[b"SET", b"ann/x", b"1"]).await.ok())
        .await;
    // These hash tags belong to three different shards.
    for tag in ["a", "b", "c"] {
        let (own, other) = (format!("ann/{{{tag}}}"), format!("bo/{{{tag}}}"));
        let (own, other) = (own.as_bytes(), other.as_bytes());
        assert_eq!(ann.call(&[b"EVAL", script, b"1", own, own]).await.unwrap(), b"+OK\r\n");
        assert_eq!(ann.call(&[b"GET", other]).await.unwrap_err().outcome, Outcome::Denied);
        let denied = ann.call(&[b"EVAL", script, b"1", own, other]).await.unwrap_err();
        assert!(denied.reason.contains("NOPERM"), "{denied}");
    }
    assert_eq!(secure.done("cache keys bo/*"), "");
}
