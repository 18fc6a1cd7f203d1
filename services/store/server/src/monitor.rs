//! Samples the values that change without an event: the wall clock, the state of the disk, and the
//! engine's view. The views feed the metrics, the health history and the operator's log.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use synod_runtime::Disk;
use synod_store_core::{Request, View};
use tokio::time::sleep;

use crate::relay::members;
use crate::server::{Rings, Server};

/// Interval between samples. It equals the engine's tick, at which peers get the samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// Runs for as long as the node does.
pub(crate) async fn run(server: &Server, rings: &Rings) {
    let mut logged = BTreeSet::new();
    loop {
        server.mail.lock().is_removed = rings.is_removed();
        let wall_us = synod_io::clock::now_us();
        let is_disk_low = rings.status().disk == Disk::Low || server.mail.lock().condition.is_full;
        server.notify(Request::Surroundings { wall_us, is_disk_low });
        // A ring becomes due by time too, so the leader repeats this request with each sample.
        let cluster = server.mail.cluster();
        if let Some(members) = cluster.and_then(|cluster| members(&rings.status().log, &cluster)) {
            server.notify(Request::Lead(members));
        }
        if let Ok(view) = server.view().await {
            server.mail.lock().history.observe(&view, Instant::now());
            server.survivors.observe(&view.ring, rings);
            let lines = summary(&view);
            lines.difference(&logged).for_each(|line| tracing::info!("store: {line}"));
            logged = lines;
        }
        sleep(SAMPLE_INTERVAL).await;
    }
}

fn summary(View { ring, nodes, .. }: &View) -> BTreeSet<String> {
    let holders = Vec::from_iter(ring.next.keys().map(|node| node.0));
    let data =
        format!("data {} nodes {holders:?}", if ring.is_moving() { "moves to" } else { "is on" });
    let nodes = nodes
        .iter()
        .map(|node| format!("node {} {}", node.node.0, node.trouble.as_deref().unwrap_or("is up")));
    nodes.chain([data]).filter(|_| ring.epoch > 0).collect()
}
