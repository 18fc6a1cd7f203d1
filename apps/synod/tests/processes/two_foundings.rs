//! Nodes that start without their volumes: what they forward and serve, and what operators see.

use std::fs;

use serde_json::Value;
use synod_cluster::config::Node;
use synod_http::rejoin::find_waiting;
use synod_tls::Connector;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cache_cluster::FREE_PORTS;
use crate::cluster::{Cluster, until};
use crate::kv_http::Reply;
use crate::serving::get;

/// Kills `nodes`, and starts each on its other directory. That is empty at the first call.
pub(crate) fn swap_volumes(cluster: &mut Cluster, nodes: &[usize]) {
    nodes.iter().for_each(|node| cluster.kill(*node));
    for node in nodes {
        let [dir, other, aside] =
            ["node", "other", "aside"].map(|name| cluster.path(&format!("{name}{node}")));
        fs::create_dir_all(&other).unwrap();
        for (from, to) in [(&dir, &aside), (&other, &dir), (&aside, &other)] {
            fs::rename(from, to).unwrap();
        }
        cluster.run(*node);
    }
}

async fn send(cluster: &Cluster, node: usize, request: &str, headers: &str) -> Reply {
    Reply::open(&Connector::default(), &cluster.https[node - 1], request, headers, b"").await
}

async fn succeeds(cluster: &Cluster, node: usize, request: &str, headers: &str) {
    until(request, async || {
        (send(cluster, node, request, headers).await.code == 200).then_some(())
    })
    .await;
}

async fn founding_of(cluster: &Cluster, node: usize) -> Option<String> {
    until("the node answers", async || cluster.status(node).await).await;
    let page = send(cluster, node, "GET /status", "").await.text().await;
    serde_json::from_str::<Value>(&page).unwrap()["founding"].as_str().map(String::from)
}

/// Waits until `status` and `doctor` print `lines`. Neither may advise giving data up.
async fn is_explained(cluster: &Cluster, lines: &[&str]) {
    for command in ["status", "doctor"] {
        let text = until(&format!("{command} prints {lines:?}"), async || {
            let text = cluster.synod(&[command]).out;
            lines.iter().all(|line| text.contains(line)).then_some(text)
        })
        .await;
        eprintln!("{text}");
        assert!(!text.contains("synod recover") && !text.contains("synod repair"), "{text}");
    }
}

/// Whether the cache of node 1 serves a link from node `caller`.
async fn cache_serves(cluster: &Cluster, caller: u64) -> bool {
    synod_host::declare_services();
    let file = Node::read(&cluster.config(1)).unwrap();
    let mut link = TcpStream::connect(&file.me().peer).await.unwrap();
    let bytes = [&b"SYNPROXY"[..], &caller.to_le_bytes(), &1_u64.to_le_bytes(), b"PING\r\n"];
    link.write_all(&bytes.concat()).await.unwrap();
    link.read_u8().await.is_ok_and(|first| first == b'+')
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn no_request_passes_between_two_foundings_and_both_are_named() {
    let services = format!("services = ['kv', 'cache']\n{FREE_PORTS}");
    let mut cluster = Cluster::start_with(3, &services).await;
    succeeds(&cluster, 3, "PUT /kv/old", "").await;
    cluster.kill(3);
    swap_volumes(&mut cluster, &[1, 2]);
    cluster.ready().await;
    cluster.run(3);
    until("node 3 answers", async || cluster.status(3).await).await;

    assert_eq!(send(&cluster, 3, "PUT /kv/new", "").await.code, 503);
    until("the cache serves node 2", async || cache_serves(&cluster, 2).await.then_some(())).await;
    assert!(!cache_serves(&cluster, 3).await);

    let old = founding_of(&cluster, 3).await.unwrap();
    let new = founding_of(&cluster, 1).await.unwrap();
    let header = |id: &str| format!("synod-founding: {id}\r\n");
    assert_eq!(send(&cluster, 1, "PUT /kv/new", &header(&old)).await.code, 503);
    succeeds(&cluster, 1, "PUT /kv/new", &header(&new)).await;
    is_explained(&cluster, &[&format!("{old} has node 3"), &format!("{new} has nodes 1, 2")]).await;

    swap_volumes(&mut cluster, &[1, 2]);
    cluster.ready().await;
    succeeds(&cluster, 3, "GET /kv/old", "").await;
    until("doctor is content", async || (cluster.synod(&["doctor"]).code == Some(0)).then_some(()))
        .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn empty_nodes_beside_an_intact_one_serve_nothing_and_say_why() {
    let mut cluster = Cluster::start(3).await;
    succeeds(&cluster, 3, "PUT /kv/old", "").await;
    let old = founding_of(&cluster, 3).await.unwrap();
    swap_volumes(&mut cluster, &[1, 2]);

    is_explained(&cluster, &["node 1 waits", "node 2 waits", "put its volume back"]).await;
    assert_eq!(founding_of(&cluster, 1).await, None);
    let readiness = get(&cluster.https[0], "/readyz");
    assert!(readiness.starts_with("HTTP/1.1 503") && readiness.contains("volume"), "{readiness}");
    assert_eq!(send(&cluster, 1, "GET /kv/old?stale", "").await.code, 503);
    let query = synod_kv_core::message::Query::Get { key: "old".into() };
    let read = synod_client::look(&cluster.clients[0], &query, 0, &Default::default()).await;
    assert!(read.is_err(), "{read:?}");

    swap_volumes(&mut cluster, &[1, 2]);
    cluster.ready().await;
    assert_eq!(founding_of(&cluster, 1).await, Some(old));
    succeeds(&cluster, 1, "GET /kv/old", "").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn empty_nodes_found_nothing_beside_one_that_waits_for_a_volume() {
    let mut cluster = Cluster::start(3).await;
    succeeds(&cluster, 3, "PUT /kv/old", "").await;
    cluster.kill_all();
    fs::rename(cluster.path("node3/log"), cluster.path("away")).unwrap();
    cluster.run(3);
    until("node 3 waits", async || {
        let waiting = find_waiting(cluster.clients[2..].iter().map(String::as_str)).await;
        waiting.first().map(drop)
    })
    .await;
    for node in [1, 2] {
        fs::remove_dir_all(cluster.path(&format!("node{node}"))).unwrap();
        cluster.run(node);
    }
    for node in [1, 2] {
        until("the node names its witness", async || {
            let log = cluster.log(node);
            log.contains("node 3 belongs to an existing cluster").then_some(())
        })
        .await;
        assert_eq!(founding_of(&cluster, node).await, None);
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_file_of_one_founding_reaches_no_other() {
    let terminal = crate::manual::Terminal::new();
    let ran = terminal.bash(
        r#"trap 'synod down' EXIT
        synod up queue fs --nodes 1 --detach && cp synod-data/cluster.toml old.toml || exit 9
        synod kv put a 1 --cluster old.toml && synod down && rm -r synod-data/node1 || exit 10
        synod node --config synod-data/node1.toml --found && synod up --detach || exit 11
        for words in 'kv put b 2' 'queue push b' 'fs mkdir /b'; do
            synod $words --cluster old.toml --timeout-ms 2000 2>>refusals && exit 12
        done
        grep -q 'on purpose' refusals || exit 16
        synod doctor --cluster old.toml 2>>refusals && exit 14
        synod backup kv.backup --without fs --cluster old.toml 2>>refusals && exit 15
        cat refusals
        grep -q 'belongs to founding' refusals && synod kv put c 3 || exit 13
        sed -i '/^#:founding/d' old.toml && synod kv put d 4 --cluster old.toml"#,
    );
    assert_eq!(ran.code, Some(0), "{ran:?}");
}
