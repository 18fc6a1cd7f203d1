//! Expiry from the write of a value to the restore of a backup.

use synod_store_client::Expiry;

use super::*;

/// Waits until the key is absent at a quorum.
async fn expired(store: &Client, key: &'static str) {
    let is_gone = async || store.get(key).await.ok().filter(|entry| entry.values.is_empty());
    until(&format!("{key} has expired"), is_gone).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn expiry_is_undone_by_no_absent_node_and_no_restore() {
    let mut cluster = Cluster::make(3, "services = [\"kv\", \"store\"]");
    cluster.run_all();
    let store = Client::new(&cluster.https).within(Duration::from_secs(60));
    expect_output(&cluster, "store put k before --w all --timeout-ms 60000", 0, "written").await;
    let create = "store keyspace create sessions --ttl 1d --timeout-ms 60000";
    expect_output(&cluster, create, 0, " 1d ").await;
    let sessions = store.keyspace("sessions");
    surely(async || sessions.put("usual", "v").await).await;
    let deadline = sessions.get_timed("usual").await.unwrap().1[0].unwrap();
    let put = "store put kept v -k sessions --ttl never --timeout-ms 60000";
    expect_output(&cluster, put, 0, "written").await;

    // Node 3 keeps the value before the one that expires.
    cluster.kill(3);
    let brief = store.expiring(Expiry::After(Duration::from_secs(3)));
    surely(async || brief.put("k", "brief").await).await;
    cluster.synod_with_long_timeout(&["backup", "saved", "--json"]).expect_code(0);
    expired(&store, "k").await;
    cluster.run(3);
    expect_output(&cluster, "store get k --r all --timeout-ms 60000", 1, "no such key").await;
    // Each node frees the value on its own, and keeps the two keys of `sessions`.
    store.until(|view| view.is_settled() && keys(view) == 3 * 2).await.unwrap();

    expect_output(&cluster, "store keyspace drop sessions --timeout-ms 60000", 0, "default").await;
    let restore = "restore saved --into cluster.toml --overwrite --timeout-ms 60000";
    expect_output(&cluster, restore, 0, "").await;
    assert!(store.get("k").await.unwrap().values.is_empty());
    let restored = sessions.get_timed("usual").await.unwrap().1[0].unwrap();
    assert_eq!(restored.unix_ms, deadline.unix_ms);
    expect_output(&cluster, "store ttl usual -k sessions --timeout-ms 60000", 0, "23h5").await;
    expect_output(&cluster, "store ttl kept -k sessions --timeout-ms 60000", 0, "never").await;

    // Without a majority, a restarted node still takes a value that expires.
    cluster.kill_all();
    cluster.run(1);
    expect_output(&cluster, "store put k alone --ttl 1h --w 1 --timeout-ms 60000", 0, "written")
        .await;
}
