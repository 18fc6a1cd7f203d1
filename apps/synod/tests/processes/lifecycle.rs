//! The cluster's own state: the feature level, draining, planned restarts, and the reports of nodes.

use std::fs;

use rustix::process::Signal;
use serde_json::Value;

use crate::cluster::{Cluster, until};
use crate::serving::get;

/// The cluster's state as `node` has applied it, once `is_expected` holds.
async fn await_state(cluster: &Cluster, node: usize, is_expected: impl Fn(&Value) -> bool) {
    until("the node has the expected state of the cluster", async || {
        cluster.status(node).await?;
        let page = get(&cluster.https[node - 1], "/health/services");
        let health: Value = serde_json::from_str(page.lines().last()?).ok()?;
        is_expected(&health["cluster"]).then_some(())
    })
    .await;
}

/// Waits until `synod status` prints all of `parts`. The command leaves out nodes that answer late.
async fn await_status(cluster: &Cluster, parts: &[&str]) {
    until(&format!("status prints {parts:?}"), async || {
        let status = cluster.synod_with_long_timeout(&["status"]).out;
        parts.iter().all(|part| status.contains(part)).then_some(())
    })
    .await;
}

fn edit(cluster: &Cluster, node: usize, from: &str, to: &str) {
    let text = fs::read_to_string(cluster.config(node)).unwrap();
    fs::write(cluster.config(node), text.replacen(from, to, 1)).unwrap();
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_drain_is_shown_until_it_is_cancelled_and_never_takes_the_last_voter() {
    let cluster = Cluster::start(2).await;
    await_state(&cluster, 1, |state| state["level"] == 9).await;
    assert_eq!(cluster.synod_with_long_timeout(&["members", "drain", "2"]).code, Some(0));
    await_state(&cluster, 2, |state| state["draining"][0] == 2).await;
    let keys = cluster.synod_with_long_timeout(&["kv", "range"]).out;
    assert_eq!(keys, "", "the state is not among the keys");
    await_status(&cluster, &[", draining", "drain 2 --cancel"]).await;
    let metrics = get(&cluster.https[1], "/metrics");
    for series in
        ["synod_feature_level 9", "synod_problems{service=\"cluster\",severity=\"warning\"} 1"]
    {
        assert!(metrics.contains(series), "{metrics}");
    }
    for (node, why) in [("1", "the last voter"), ("9", "not a member")] {
        let refused = cluster.synod_with_long_timeout(&["members", "drain", node]);
        assert!(refused.code == Some(3) && refused.err.contains(why), "{refused:?}");
    }
    assert_eq!(
        cluster.synod_with_long_timeout(&["members", "drain", "2", "--cancel"]).code,
        Some(0)
    );
    await_state(&cluster, 1, |state| state["draining"][0].is_null()).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_announces_its_restart_and_status_gives_the_reason_for_a_low_disk() {
    let mut cluster = Cluster::start(3).await;
    await_state(&cluster, 3, |state| state["level"] == 9).await;
    cluster.signal(3, Signal::TERM);
    assert_eq!(cluster.ended(3).await, Some(0));
    await_state(&cluster, 1, |state| state["restarting"]["3"].is_u64()).await;
    await_status(&cluster, &["planned restart"]).await;
    cluster.run(3);
    await_state(&cluster, 1, |state| state["restarting"]["3"].is_null()).await;

    cluster.kill(3);
    edit(&cluster, 3, "[[node]]", "[limits]\ndisk_reserve_bytes = 1000000000000000000\n[[node]]");
    cluster.run(3);
    await_status(&cluster, &["PROBLEM  cluster: node 3 refuses all writes"]).await;
}
