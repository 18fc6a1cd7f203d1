//! Backups from the directory of a stopped node.

use synod_engines::EngineName;
use synod_fs_client::Layout;
use synod_store_client::{Conflicts, Keyspace, View};

use super::json_output;
use super::outside::{Both, SERVICES, path};
use crate::cluster::Cluster;
use crate::store::surely;

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_killed_node_is_saved_up_to_its_last_write_on_every_engine() {
    for engine in [EngineName::Raft, EngineName::Paxos, EngineName::Zab] {
        let mut both = Both::of(Cluster::start_on(engine, 1, SERVICES).await).await;
        both.fill().await;
        let expected = (both.rows().await, both.tree().await);
        assert_eq!(both.synod("backup saved --from node1").await.code, Some(6), "the node runs");
        assert_eq!(both.synod("kv put first 1").await.code, Some(0));
        both.cluster.kill_all();
        json_output(&both.synod("backup saved --from node1.toml --json").await);

        // The founding relates this backup to those of other members.
        let founding = synod_runtime::Founding::stored(&both.cluster.path("node1")).unwrap();
        let saved = std::fs::read(both.cluster.path("saved")).unwrap();
        assert!(String::from_utf8_lossy(&saved).contains(&founding.unwrap().to_string()));

        let mut new = both.restored("saved").await;
        assert!((new.rows().await, new.tree().await) == expected, "{engine}");

        // The log of a restored node begins with a snapshot.
        assert_eq!(new.synod("kv put second 2").await.code, Some(0));
        new.cluster.kill_all();
        let ran = new.synod("backup again --from node1").await;
        assert!(ran.code == Some(0) && ran.out.contains("kv: keys 2,"), "{engine}: {ran:?}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_stopped_node_reports_the_data_that_only_other_nodes_have() {
    let mut both = Both::start(3).await;
    let single = Keyspace { name: "single".into(), n: 1, conflicts: Conflicts::Siblings };
    surely(async || both.store.create(&single).await).await;
    both.store.until(View::is_settled).await.unwrap();
    let layout = Layout { copies: 1, chunk_bytes: 64 << 10 };
    both.files.create(&path("/f"), layout).await.unwrap().write(0, vec![7; 1 << 20]).await.unwrap();
    both.cluster.kill_all();

    // Any one node may lag, or hold all chunks.
    let mut said = String::new();
    for node in 1..=3 {
        let ran = both.synod(&format!("backup saved{node} --from node{node}")).await;
        assert_eq!(ran.code, Some(if ran.err.contains("MISSING") { 4 } else { 0 }), "{ran:?}");
        said += &ran.err;
    }
    assert!(said.contains("store \"keyspace single\"") && said.contains("fs \"/f\""), "{said}");
}
