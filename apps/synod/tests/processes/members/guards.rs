//! Changes of members that would do harm, or that meet a failure.

use synod_consensus::Change;
use synod_engine::NodeId;
use synod_kv_client::{NotOperated, Operator, Options};
use synod_kv_etcd::messages::MemberRemoveRequest;
use synod_store_client::{Client, Conflicts, Keyspace, View};

use super::{members, voters};
use crate::cluster::{Cluster, TIMEOUT, until};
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
    let etcd = synod_kv_etcd::Client::connect(&url).await.unwrap();
    let refusal = etcd.call(&MemberRemoveRequest { id: 3 }).await.unwrap_err();
    assert!(format!("{refusal:?}").contains("synod members remove"), "{refusal:?}");

    cluster.kill(3);
    is_refused(&cluster, &[3], "last copies of data in store").await;
    assert_eq!(voters(&cluster).await, [1, 2, 3]);
    members(&cluster, &["remove", "3", "--accept-data-loss"]).await;
    assert_eq!(voters(&cluster).await, [1, 2]);
}

#[tokio::test]
async fn the_leader_refuses_to_drop_last_chunks() {
    let cluster = Cluster::start_with(2, r#"services = ["kv", "fs"]"#).await;
    crate::fs::healthy(&synod_fs_client::Client::new(&cluster.https, Default::default()), 2).await;
    members(&cluster, &["drain", "1"]).await;
    std::fs::write(cluster.path("file"), vec![7; 300_000]).unwrap();
    let put = cluster.synod_with_long_timeout(&["fs", "put", "--copies", "1", "file", "/file"]);
    assert_eq!(put.code, Some(0), "{put:?}");
    is_refused(&cluster, &[2], "last copies of data in fs").await;
}
