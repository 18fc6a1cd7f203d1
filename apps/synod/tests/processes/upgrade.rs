//! The gate: a node serves only from feature level 7 on, and runs only beside release 0.1.6.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use crate::cluster::{Cluster, three_ports, until};
use crate::serving::get;

/// The stopped cluster of release 0.1.1, at feature level 0, on free ports.
fn old_cluster() -> Cluster {
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../../released/0.1.1/stored.tar.xz");
    let dir = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.args(["xJf", archive, "--strip-components=1", "data"]).current_dir(dir.path());
    assert!(tar.status().unwrap().success());

    let firsts = [(); 3].map(|()| three_ports());
    for name in ["cluster.toml", "node1.toml", "node2.toml", "node3.toml"] {
        let path = dir.path().join(name);
        // The stored apps would outlive the test.
        let mut text = fs::read_to_string(&path).unwrap().replace(", \"tasks\"", "");
        for (node, first) in (1..).zip(firsts) {
            for port in 0..3 {
                let old = format!("127.0.0.1:{}\"", 16100 + 100 * port + node);
                text = text.replace(&old, &format!("127.0.0.1:{}\"", first + port));
            }
        }
        fs::write(path, text).unwrap();
    }
    Cluster::adopt(dir)
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn old_data_is_served_only_once_the_member_that_is_down_is_removed() {
    let mut cluster = old_cluster();
    cluster.run(1);
    cluster.run(2);
    cluster.led().await;
    for command in ["status", "doctor"] {
        let explains = async || {
            let out = cluster.synod(&[command]).out;
            let parts = ["at feature level 0", "node 3 is down", "synod members remove"];
            parts.iter().all(|part| out.contains(part)).then_some(())
        };
        until("the command explains the wait", explains).await;
    }

    for node in 1..=2 {
        assert!(!cluster.status(node).await.unwrap().is_ready);
        let http = &cluster.https[node - 1];
        assert!(get(http, "/healthz").contains(" 200 "));
        for path in ["/readyz", "/kv/a", "/store/keys/default/a", "/webhdfs/v1/?op=LISTSTATUS"] {
            let page = get(http, path);
            assert!(page.contains(" 503 ") && page.contains("feature level 7"), "{path}: {page}");
        }
    }
    for command in ["kv put a b", "kv get a --reads stale", "queue push a"] {
        let words = Vec::from_iter(command.split(' ').chain(["--timeout-ms", "500"]));
        let refused = cluster.synod(&words);
        assert!(matches!(refused.code, Some(3 | 5)), "{command}: {refused:?}");
    }
    for command in ["kv get a", "queue status", "fs ls /"] {
        let words = Vec::from_iter(command.split(' ').chain(["--timeout-ms", "500"]));
        // On a busy machine, a node can be too slow to explain.
        let explains = async || cluster.synod(&words).err.contains("feature level").then_some(());
        until("the failure names its cause", explains).await;
    }
    let examined = cluster.synod(&["doctor"]).out;
    assert!(!examined.contains("has a disk") && !examined.contains("lacks 0"), "{examined}");
    assert!(cluster.synod(&["status"]).out.contains("waits for the upgrade"));
    let running = cluster.synod_with_long_timeout(&["members", "remove", "2"]);
    assert!(running.code == Some(3) && running.err.contains("node 2 runs"), "{running:?}");
    let log = cluster.log(1);
    assert!(!log.contains("snapshot written") && !log.contains("has a disk"), "{log}");

    let unsure = cluster.synod_with_long_timeout(&["members", "remove", "3"]);
    assert!(unsure.code == Some(3) && unsure.err.contains("holds last copies"), "{unsure:?}");
    let removed =
        cluster.synod_with_long_timeout(&["members", "remove", "3", "--accept-data-loss"]);
    assert_eq!(removed.code, Some(0), "{removed:?}");
    cluster.ready().await;
    for command in ["kv put a b", "queue push a", "fs ls /many", "store keyspace list"] {
        let served = cluster.synod_with_long_timeout(&Vec::from_iter(command.split(' ')));
        assert_eq!(served.code, Some(0), "{command}: {served:?}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn old_data_is_served_even_if_its_log_is_too_full_to_raise_the_level() {
    let mut cluster = old_cluster();
    for node in 1..=3 {
        let file = cluster.path(&format!("node{node}.toml"));
        let text = fs::read_to_string(&file).unwrap();
        let tiny = "snapshot_every_bytes = 1\nmax_log_bytes = 2";
        fs::write(file, text.replace("snapshot_every_bytes = 65536", tiny)).unwrap();
        cluster.run(node);
    }
    cluster.ready().await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_new_cluster_needs_only_a_majority_and_a_restarted_node_not_even_that() {
    let mut cluster = Cluster::make(3, "");
    cluster.run(1);
    cluster.run(2);
    cluster.ready().await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "a", "b"]).code, Some(0));

    // Without its commit index, the node cannot replay its log up to the level.
    cluster.kill_all();
    fs::remove_file(cluster.path("node1/committed")).ok();
    cluster.run(1);
    until("the node answers", async || cluster.status(1).await).await;
    let page = get(&cluster.https[0], "/readyz");
    assert!(page.contains("no leader is known"), "{page}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_older_peer_and_a_low_peer_version_are_refused_with_advice() {
    let mut cluster = Cluster::start(1).await;
    let peer = cluster.status(1).await.unwrap().contact.address;
    let mut hello = Vec::new();
    synod_codec::frame::write(1, 0, &mut hello, |out| {
        out.extend_from_slice(b"synod/p2\x0d\x00");
        // The cluster, the caller, this node, the caller's incarnation, and the purpose: a link.
        synod_codec::encode(&(cluster.id, 2u64, 1u64, 7u64, 0u8), out);
    });
    let mut stream = TcpStream::connect(peer).unwrap();
    stream.write_all(&hello).unwrap();
    let mut refusal = Vec::new();
    stream.read_to_end(&mut refusal).unwrap();
    assert!(refusal.ends_with(b"synod/p2\x0f\x00\x02\x0f"), "{refusal:?}");
    let advice = "stop all nodes to upgrade, or upgrade to 0.1.6 first";
    until("the advice is logged", async || cluster.log(1).contains(advice).then_some(())).await;

    let held = cluster.join_with("[limits]\npeer_version = 13");
    assert_ne!(cluster.ended(held).await, Some(0));
    assert!(cluster.log(held).contains("remove `peer_version`, and either stop all nodes"));
}
