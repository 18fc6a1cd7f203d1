//! Changes of members that would do harm, or that meet a failure.

use rustix::process::Signal;
use synod_client::{NotOperated, Operator, Options};
use synod_consensus::Change;
use synod_engine::NodeId;
use synod_kv_etcd::messages::MemberRemoveRequest;
use synod_store_client::{Client, Conflicts, Keyspace, View};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::{members, up, voters};
use crate::cluster::{Cluster, TIMEOUT, run, until};
use crate::store::surely;

/// Sends a bare removal, as the commands of older releases do, until it is refused with `words`.
async fn is_refused(cluster: &Cluster, nodes: &[u64], words: &str) {
    until("the removal is refused", async || {
        let changes = nodes.iter().map(|node| Change::Remove(NodeId(*node))).collect();
        let mut operator = Operator::new(cluster.clients.clone(), Options::default());
        let error = operator.change(changes).await.unwrap_err();
        matches!(error, NotOperated::NotDone(why) if why.contains(words)).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn every_port_refuses_to_drop_last_rows_unless_the_loss_is_accepted() {
    let mut cluster = Cluster::start_with(3, r#"services = ["kv", "etcd", "store"]"#).await;
    let store = Client::new(&cluster.https).within(TIMEOUT);
    store.until(View::is_settled).await.unwrap();
    is_refused(&cluster, &[2, 3], "one member at a time").await;

    let keyspace = Keyspace { name: "single".into(), n: 1, conflicts: Conflicts::Siblings };
    surely(async || store.create(&keyspace).await).await;
    for leader in ["1", "2"] {
        members(&cluster, &["lead", leader]).await;
        is_refused(&cluster, &[3], "last copies of data in store").await;
    }
    let url = format!("http://{}", cluster.clients[0]);
    let etcd = synod_kv_etcd::client::Client::connect(&url).await.unwrap();
    // A leader that gets no answer from the store in time refuses without this advice.
    until("the etcd API names the command", async || {
        let refusal = etcd.call(&MemberRemoveRequest { id: 3 }).await.unwrap_err();
        format!("{refusal:?}").contains("synod members remove").then_some(())
    })
    .await;

    cluster.kill(3);
    is_refused(&cluster, &[3], "last copies of data in store").await;
    assert_eq!(voters(&cluster).await, [1, 2, 3]);
    members(&cluster, &["remove", "3", "--accept-data-loss"]).await;
    assert_eq!(voters(&cluster).await, [1, 2]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_leader_refuses_to_drop_last_chunks() {
    let cluster = Cluster::start_with(2, r#"services = ["kv", "fs"]"#).await;
    crate::fs::healthy(&synod_fs_client::Client::new(&cluster.https, Default::default()), 2).await;
    members(&cluster, &["drain", "1"]).await;
    std::fs::write(cluster.path("file"), vec![7; 300_000]).unwrap();
    let put = cluster.synod_with_long_timeout(&["fs", "put", "--copies", "1", "file", "/file"]);
    assert_eq!(put.code, Some(0), "{put:?}");
    is_refused(&cluster, &[2], "last copies of data in fs").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_voter_is_a_successor_only_in_an_interrupted_replacement() {
    let mut cluster = Cluster::start_with(3, r#"services = ["kv", "store"]"#).await;
    Client::new(&cluster.https).within(TIMEOUT).until(View::is_settled).await.unwrap();
    let new = cluster.join();
    up(&cluster, new).await;
    let address = cluster.clients[new - 1].clone();

    // Rows move only while all nodes run, so the replacement cannot end.
    cluster.kill(2);
    cluster.led().await;
    let mut replace = cluster
        .command(&["members", "replace", "3", &address, "--timeout-ms", "60000"])
        .spawn()
        .unwrap();
    until("the successor votes", async || (voters(&cluster).await.len() == 4).then_some(())).await;
    replace.kill().unwrap();
    replace.wait().unwrap();
    cluster.run(2);

    for (old, successor) in [("3", &cluster.clients[0]), ("1", &address)] {
        let ran = cluster.synod_with_long_timeout(&["members", "replace", old, successor]);
        assert!(ran.code == Some(3) && ran.err.contains("already votes"), "{ran:?}");
    }
    members(&cluster, &["replace", "3", &address]).await;
    assert_eq!(voters(&cluster).await, [1, 2, 4]);
    let ran = cluster.synod_with_long_timeout(&["members", "demote", "4"]);
    assert!(ran.code == Some(0) && ran.err.contains("fell from 1 to 0"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_addition_outlasts_a_leader_that_dies_at_its_start() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.ready().await;
    let new = cluster.join();
    up(&cluster, new).await;

    // The command calls the new node once it has found the leader. A relay shows that moment.
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut add = cluster.command(&["members", "add", &relay.local_addr().unwrap().to_string()]);
    let adding = tokio::task::spawn_blocking(move || run(&mut add));
    let relaying = async {
        loop {
            let (mut caller, _) = relay.accept().await.unwrap();
            // A stopped process, like a dead host, makes every call wait for its timeout.
            cluster.signal(leader, Signal::STOP);
            let mut node = TcpStream::connect(&cluster.clients[new - 1]).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut caller, &mut node).await });
        }
    };
    let ran = tokio::select! {
        ran = adding => ran.unwrap(),
        ran = relaying => ran,
    };
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_removed_node_fails_both_probes_and_one_that_waits_to_join_is_alive() {
    let mut cluster = Cluster::start(3).await;
    cluster.kill(3);
    members(&cluster, &["remove", "3"]).await;
    members(&cluster, &["remove", "2"]).await;
    cluster.run(3);
    cluster.join();
    for (node, path, answer) in [
        (1, "/healthz", "200 OK"),
        (2, "/healthz", "removed: "),
        (2, "/readyz", "removed: "),
        (3, "/healthz", "removed: "),
        (3, "/readyz", "removed: "),
        (4, "/healthz", "200 OK"),
    ] {
        up(&cluster, node).await;
        let page = until(&format!("{path} of node {node} says {answer}"), async || {
            let page = crate::serving::get(&cluster.https[node - 1], path);
            page.contains(answer).then_some(page)
        })
        .await;
        assert_eq!(page.starts_with("HTTP/1.1 503"), answer != "200 OK", "{page}");
    }
}
