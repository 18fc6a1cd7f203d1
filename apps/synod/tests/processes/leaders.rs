//! `members lead` and a planned stop move the leaders of all services.

use rustix::process::Signal;
use serde_json::Value;
use synod_engines::EngineName;

use crate::cluster::{Cluster, steady, until};
use crate::serving::get;

/// The leader of each service, as `node` knows it.
fn leaders(cluster: &Cluster, node: usize) -> Vec<Option<u64>> {
    let page = get(&cluster.https[node - 1], "/status");
    let status: Value = serde_json::from_str(page.split_once("\r\n\r\n").unwrap().1).unwrap();
    status["services"].as_object().unwrap().values().map(|log| log["leader"].as_u64()).collect()
}

pub(crate) async fn every_service_moves_on_request_and_before_a_stop(engine: EngineName) {
    let settings = format!("services = ['kv', 'queue', 'fs']\n{}", steady(engine));
    let mut cluster = Cluster::start_on(engine, 3, &settings).await;
    until("all services have leaders", async || {
        (leaders(&cluster, 1).iter().flatten().count() == 3).then_some(())
    })
    .await;
    for node in [2, 1] {
        cluster.synod_with_long_timeout(&["members", "lead", &node.to_string()]).expect_code(0);
        until("the node leads all", async || {
            (leaders(&cluster, node) == [Some(node as u64); 3]).then_some(())
        })
        .await;
    }

    cluster.signal(1, Signal::TERM);
    assert_eq!(cluster.ended(1).await, Some(0));
    let log = cluster.log(1);
    let last_lines = log.split_once("stopping").unwrap().1;
    assert!(last_lines.matches("leadership").count() >= 3, "{last_lines}");
}
