//! A cluster is upgraded node by node while clients write.

mod older_commands;
mod services;

use std::collections::BTreeSet;
use std::time::Duration;

use rustix::process::Signal;
use synod_runtime::PeerVersion;

use crate::cluster::{Cluster, until};
use crate::history::Load;
use crate::serving::get;

const CALL: Duration = Duration::from_secs(20);

/// The versions that the sessions of a node speak, if it has one with each of the others.
fn spoken(cluster: &Cluster, node: usize) -> Option<BTreeSet<u64>> {
    let page = get(&cluster.https[node - 1], "/status");
    let status: serde_json::Value = serde_json::from_str(page.lines().last()?).ok()?;
    let peers = status["peers"].as_array()?;
    let versions = peers.iter().map(|peer| peer["version"].as_u64());
    versions.collect::<Option<_>>()
}

async fn load(cluster: &Cluster) -> Load {
    let load = Load::start(&cluster.kv(CALL).await, 50, 500);
    load.next_write().await;
    load
}

/// Stops the nodes one after the other and starts each as `next` does, under load.
async fn roll(cluster: &mut Cluster, load: &Load, mut next: impl FnMut(&mut Cluster, usize)) {
    for node in 1..=3 {
        cluster.signal(node, Signal::TERM);
        assert_eq!(cluster.ended(node).await, Some(0));
        load.next_write().await;
        next(cluster, node);
        cluster.ready().await;
        load.next_write().await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_cluster_comes_to_speak_the_newest_version_under_load_and_nothing_is_lost() {
    let mut cluster = Cluster::start_with(3, "[limits]\npeer_version = 2").await;
    let versions = until("the first has met the others", async || spoken(&cluster, 1)).await;
    assert_eq!(versions, BTreeSet::from([2]));
    let load = load(&cluster).await;
    roll(&mut cluster, &load, |cluster, node| {
        let file = cluster.config(node);
        let old = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, old.replace("peer_version = 2", "")).unwrap();
        cluster.run(node);
    })
    .await;
    for node in 1..=3 {
        let newest = u64::from(PeerVersion::NEWEST.0);
        let speaks_newest = async || (spoken(&cluster, node)? == [newest].into()).then_some(());
        until("all sessions speak the newest version", speaks_newest).await;
    }
    load.check().await;
}
