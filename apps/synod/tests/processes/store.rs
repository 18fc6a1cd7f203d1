//! The tunable store in real processes.

mod damage;
mod expiry;
mod operations;

use std::cell::Cell;
use std::io::{Read, Write};
use std::time::Duration;

use rustix::process::Signal;
use synod_store_client::{Client, Conflicts, Error, Keyspace, View};
use tokio::sync::watch;

use crate::cluster::{Cluster, until};
use crate::volumes::declare_replaced;

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start_with(3, "services = [\"kv\", \"store\"]").await;
    let store = Client::new(&cluster.https).within(Duration::from_secs(60));
    for address in &cluster.https {
        Client::new([address])
            .within(Duration::from_secs(60))
            .until(View::is_settled)
            .await
            .unwrap();
    }
    (cluster, store)
}

/// Repeats a command until its outcome is known. It must exit with `code` and print `words`.
async fn expect_output(cluster: &Cluster, command: &str, code: i32, words: &str) {
    let arguments = Vec::from_iter(command.split(' '));
    let known = async || Some(cluster.synod(&arguments)).filter(|ran| ran.code != Some(4));
    let ran = until(&format!("the outcome of `{command}` is known"), known).await;
    let is_printed = format!("{}{}", ran.out, ran.err).contains(words);
    assert!(ran.code == Some(code) && is_printed, "{command}: {ran:?}");
}

/// Makes a write that must succeed. The client does not repeat one that a slow replica has left in doubt.
pub(crate) async fn surely<T>(write: impl AsyncFn() -> Result<T, Error>) {
    let known = async || Some(write().await).filter(|it| !matches!(it, Err(Error::Unknown(_))));
    until("the outcome of a write is known", known).await.unwrap();
}

fn request(address: &str, method: &str, path: &str, body: &str) -> String {
    let mut stream = std::net::TcpStream::connect(address).unwrap();
    let head = format!("connection: close\r\ncontent-length: {}", body.len());
    write!(stream, "{method} /{path} HTTP/1.1\r\n{head}\r\n\r\n{body}").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

fn keys(view: &View) -> u64 {
    view.nodes.iter().filter_map(|it| it.holdings).map(|it| it.keys).sum()
}

#[tokio::test]
async fn the_last_node_of_three_writes_one_copy_also_after_a_restart_and_refuses_two() {
    let (mut cluster, store) = start().await;
    expect_output(&cluster, "store put gone soon --w all --timeout-ms 60000", 0, "written").await;
    cluster.kill(2);
    cluster.signal(3, Signal::STOP);
    store.until(|view| view.nodes[1..].iter().all(|it| it.trouble.is_some())).await.unwrap();
    cluster.kill_all();
    cluster.run(1);
    store.until(|view| view.ring.epoch > 0).await.unwrap();
    expect_output(
        &cluster,
        "store put two copies --w 2 --timeout-ms 3000",
        3,
        "node 2 is down; node 3 is down; nothing was changed",
    )
    .await;
    expect_output(&cluster, "store put one copy --w 1 --timeout-ms 60000", 0, "eventual").await;
    expect_output(&cluster, "store delete gone --w one --timeout-ms 60000", 0, "deleted").await;
    cluster.run(2);
    cluster.run(3);
    expect_output(&cluster, "store status --wait --timeout-ms 60000", 0, "settled").await;
    cluster.kill(1);
    assert_eq!(cluster.synod(&["store", "scan", "--timeout-ms", "60000"]).out, "one\tcopy\n");
    expect_output(&cluster, "store get gone --timeout-ms 60000", 1, "no such key").await;
    expect_output(&cluster, "store get one --r 4", 2, "N, which is 3").await;
    expect_output(&cluster, "store get one --keyspace nowhere", 2, "no keyspace").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn nodes_come_go_and_lose_their_rows_under_load_and_no_write_is_lost() {
    let (mut cluster, store) = start().await;
    let keyspace = Keyspace { name: "single".into(), n: 1, conflicts: Conflicts::Siblings };
    surely(async || store.create(&keyspace).await).await;
    let (single, (stop, stopped)) = (store.keyspace("single"), watch::channel(false));
    for key in 0..50 {
        surely(async || single.put(key.to_string(), "the only copy").await).await;
    }
    let writer = store.clone();
    let load = tokio::spawn(async move {
        let mut written = Vec::new();
        for key in (0_u64..).take_while(|_| !*stopped.borrow()).map(|key| key.to_string()) {
            written.extend(writer.put(key.clone(), key.clone()).await.map(|_| key));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        written
    });
    let new = cluster.join();
    let replace = ["members", "replace", "3", &cluster.clients[new - 1]];
    until("the members change", async || {
        (cluster.synod_aside(&replace).await.code == Some(0)).then_some(())
    })
    .await;
    cluster.kill(3);
    assert_eq!(single.scan("", 0).await.unwrap().entries.len(), 50);
    let before = store.status().await.unwrap().ring.nodes;
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.path("node2/store")).unwrap();
    declare_replaced(&cluster, 2, "store");
    cluster.run(2);
    store.until(|view| view.is_settled() && view.ring.nodes != before).await.unwrap();
    stop.send_replace(true);
    let written = load.await.unwrap();
    assert!(written.len() > 10);
    store.until(|view| keys(view) >= 3 * written.len() as u64).await.unwrap();
    cluster.kill(1);
    for key in written {
        assert_eq!(store.get(key.clone()).await.unwrap().values, [key]);
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn over_http_a_value_is_a_body_and_siblings_are_a_choice() {
    let (cluster, store) = start().await;
    // While a replica stands still, calls are refused with 503 or left in doubt with 504.
    let refusals = Cell::new(0);
    let answers = async |method: &str, path: &str, body: &str, code: u16, words: &str| {
        let answer = until(&format!("the replicas answer {method} /{path}"), async || {
            let answer = request(&cluster.https[1], method, path, body);
            refusals.set(refusals.get() + u64::from(answer.starts_with("HTTP/1.1 503")));
            (!matches!(answer.get(9..12), Some("503" | "504"))).then_some(answer)
        })
        .await;
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {code}")) && answer.contains(words),
            "{answer}"
        );
    };
    let key = "store/keys/default/a/b%20c";
    answers("GET", key, "", 404, "synod-context").await;
    answers("PUT", key, "milk", 204, "synod-guarantee: regular").await;
    let read = store.get("a/b c").await.unwrap();
    store.replace(&read, "eggs").await.unwrap();
    answers("PUT", &format!("{key}?w=all&context={}", read.context), "tea", 204, "").await;
    answers("GET", key, "", 300, r#"["eggs","tea"]"#).await;
    answers(
        "PUT",
        &format!("store/keys/default/other?context={}", read.context),
        "",
        400,
        "context",
    )
    .await;
    answers("PUT", key, &"x".repeat(600_000), 400, "524288 bytes, not 600000").await;
    answers("PUT", &format!("{key}?w=all&sloppy"), "both", 204, "synod-guarantee: sloppy").await;
    answers("GET", &format!("{key}?r=one"), "", 200, "\r\n\r\nboth").await;
    answers("GET", "store/keys/default?prefix=a/", "", 200, r#""key":"a/b c""#).await;
    answers("DELETE", key, "", 204, "").await;
    answers("GET", key, "", 404, "no such key").await;
    answers("POST", "store/v2/calls", "nonsense", 400, "not a list").await;
    let refused = format!("synod_store_calls_refused_total {}", 2 + refusals.get());
    answers("GET", "metrics", "", 200, &refused).await;
    let largest = vec![7_u8; 512 << 10];
    surely(async || store.put(&b"\xff"[..], largest.clone()).await).await;
    answers("GET", "store/keys/default/%ff", "", 200, "content-length: 524288").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_new_keyspace_is_known_at_once_at_every_node() {
    let (cluster, _) = start().await;
    for (number, other) in cluster.https.iter().cycle().take(12).enumerate() {
        let keyspace = format!(r#"{{"name":"k{number}","n":3,"conflicts":"siblings"}}"#);
        until("the keyspace exists", async || {
            let answer = request(&cluster.https[0], "POST", "store/keyspaces", &keyspace);
            answer.starts_with("HTTP/1.1 200").then_some(())
        })
        .await;
        let answer = request(other, "PUT", &format!("store/keys/k{number}/a"), "v");
        assert!(!answer.starts_with("HTTP/1.1 400"), "{answer}");
    }
    let answer = request(&cluster.https[1], "PUT", "store/keys/absent/a", "v");
    assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("no keyspace"), "{answer}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_panic_in_the_rows_stops_only_the_store_of_that_node() {
    let (mut cluster, store) = start().await;
    cluster.prepare_panic(1).await;
    store.until(View::is_settled).await.unwrap();
    expect_output(&cluster, "store put old row --w all --timeout-ms 60000", 0, "written").await;

    cluster.stop_by_panic(1, "store").await;
    expect_output(&cluster, "store put new row --timeout-ms 60000", 0, "written").await;

    cluster.signal(1, Signal::TERM);
    assert_eq!(cluster.ended(1).await, Some(0));
    cluster.run(1);
    store.until(View::is_settled).await.unwrap();
    for key in ["old", "new"] {
        let get = format!("store get {key} --r all --timeout-ms 60000");
        expect_output(&cluster, &get, 0, "row").await;
    }
}
