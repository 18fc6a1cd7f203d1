//! The steps of `synod zookeeper import`, and the figures that ZooKeeper's alerts read.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use synod_zookeeper_client::{Acl, Request};
use synod_zookeeper_core::Identity;
use tokio::task::spawn_blocking;

use super::ensemble::{Ensemble, Program, has_zookeeper};
use super::{EPHEMERAL, SERVICE, addresses, ask, children, client, create, read, word};
use crate::cluster::{Cluster, Ran, expect, run, until};
use crate::serving::counter_of;

fn import(cluster: &Cluster, old: &Ensemble, flags: &[&str]) -> Ran {
    cluster.synod_with_long_timeout(
        &[&["zk", "import", old.data(1).to_str().unwrap()], flags].concat(),
    )
}

#[tokio::test]
#[ignore = "ci: needs ZooKeeper"]
async fn the_check_names_each_gap_and_the_copy_needs_consent() {
    if !has_zookeeper() {
        return;
    }
    let sasl = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    let mut old = Ensemble::standalone(Program::ZooKeeper, "", sasl).await;
    let writer = client(&[old.address(1)]);
    create(&writer, "/large", &[0; 5_000], 0).await;
    create(&writer, "/closed", b"", 0).await;
    create(&writer, "/closed/child", b"", 0).await;
    let acl =
        vec![Acl { permissions: Acl::ALL, identity: Identity::new("sasl", "app@EXAMPLE.COM") }];
    ask(&writer, &Request::SetAcl { path: "/closed", acl, version: -1 }).await.unwrap();
    old.kill(1);
    old.configure(1, "enforce.auth.enabled=true\nenforce.auth.schemes=digest");

    let cluster =
        Cluster::start_with(1, &format!("{SERVICE}\nzookeeper.max_request_bytes = 4096")).await;
    let servers = addresses(&cluster).await;
    let gaps =
        ["gap kerberos:", "gap sasl:", "gap large-nodes: /large", "not checked: required logins"];
    expect(&import(&cluster, &old, &["--check"]), 1, &gaps);
    let config = old.path("zoo1.cfg");
    let config = ["--config", config.to_str().unwrap()];
    expect(
        &import(&cluster, &old, &config),
        3,
        &["--accept kerberos,sasl,large-nodes,logins,limits"],
    );
    expect(&import(&cluster, &old, &["--accept", "all"]), 2, &["not \"all\""]);
    assert_eq!(children(&client(&servers), "/").await, ["zookeeper"]);

    let accept = ["--accept", "kerberos,sasl,large-nodes"];
    expect(&import(&cluster, &old, &accept), 0, &["compare: 6 equal"]);
    expect(
        &import(&cluster, &old, &[&accept[..], &["--replace"]].concat()),
        3,
        &["gap protected:"],
    );
    for step in [&["--check"][..], &[]] {
        let flags = [&accept[..], &["--replace", "--digest", "app:typo"], step].concat();
        expect(
            &import(&cluster, &old, &flags),
            if step.is_empty() { 3 } else { 1 },
            &["gap protected:"],
        );
    }
    assert_eq!(children(&client(&servers), "/").await, ["closed", "large", "zookeeper"]);

    // The two files come from another machine. A refused setting hides no other gap.
    let copied = old.path("copied.cfg");
    std::fs::write(old.path("copied.dynamic"), "server.1=a:1:2;2181\nserver.2=b:1:2;2181").unwrap();
    for (more, is_refused) in [("", false), ("authProvider.1=Custom", true)] {
        let text = format!(
            "dataDir=/nonexistent\ndynamicConfigFile=/nonexistent/copied.dynamic\n\
             enforce.auth.enabled=true\nenforce.auth.schemes=digest\n{more}"
        );
        std::fs::write(&copied, text).unwrap();
        let ran = import(&cluster, &old, &["--check", "--config", copied.to_str().unwrap()]);
        expect(&ran, 1, &["gap logins:"]);
        assert_eq!(ran.out.contains("gap settings:"), is_refused, "{ran:?}");
    }
}

#[tokio::test]
#[ignore = "ci: needs ZooKeeper"]
async fn a_rehearsal_beside_a_running_zookeeper_is_compared_and_replaced() {
    if !has_zookeeper() {
        return;
    }
    let mut old = Ensemble::standalone(
        Program::ZooKeeper,
        "",
        "maxSessionTimeout=4000\nminSessionTimeout=4000",
    )
    .await;
    let writer = client(&[old.address(1)]);
    for path in ["/a", "/a/b", "/done", "/busy"] {
        create(&writer, path, &[0; 500_000], 0).await;
    }
    let cluster = Cluster::start_with(1, SERVICE).await;
    let servers = addresses(&cluster).await;
    let under_writes = async |flags: &[&str]| {
        let mut command =
            cluster.command(&[&["zk", "import", old.data(1).to_str().unwrap()], flags].concat());
        let import = spawn_blocking(move || run(&mut command));
        while !import.is_finished() {
            ask(&writer, &Request::SetData { path: "/busy", data: Some(b""), version: -1 })
                .await
                .unwrap();
        }
        import.await.unwrap()
    };
    expect(&under_writes(&[]).await, 1, &["written during the copy", "nothing was changed"]);
    expect(&under_writes(&["--live"]).await, 0, &["compare: different: \"/busy\""]);

    ask(&writer, &Request::Delete { path: "/done", version: -1 }).await.unwrap();
    create(&writer, "/a/lock", b"", EPHEMERAL).await;
    old.kill(1);
    expect(&import(&cluster, &old, &["--compare"]), 1, &["only in synod: \"/done\""]);
    expect(&import(&cluster, &old, &[]), 3, &["gap not-empty:"]);
    expect(
        &import(&cluster, &old, &["--replace"]),
        3,
        &["gap extra: only synod has 1 nodes: \"/done\""],
    );
    expect(
        &import(&cluster, &old, &["--delete-extra"]),
        0,
        &["0 different, 0 only in the source, 0 only in synod"],
    );

    let new = client(&servers);
    until("the session expires", async || read(&new, "/a/lock").await.err()).await;
    expect(&import(&cluster, &old, &["--compare"]), 0, &["6 equal, 1 expired"]);
    ask(&new, &Request::SetAcl { path: "/a/b", acl: Acl::for_anyone(Acl::READ), version: -1 })
        .await
        .unwrap();
    expect(&import(&cluster, &old, &["--compare"]), 1, &["different: \"/a/b\""]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_nodes_of_a_rehearsal_are_deleted_in_batches() {
    const NODES: usize = 1_500;
    let cluster = Cluster::start_with(1, SERVICE).await;
    let servers = addresses(&cluster).await;
    let writer = client(&servers);
    create(&writer, "/app", b"", 0).await;
    let paths = Vec::from_iter((0..NODES).map(|number| format!("/app/{number}")));
    join_all(paths.iter().map(|path| create(&writer, path, b"", 0))).await;
    writer.close().await;
    expect(&cluster.synod_with_long_timeout(&["zk", "export", "old"]), 0, &[]);

    let count = || counter_of(&cluster, 1, "synod_log_syncs_total").unwrap();
    let before = count();
    let import = ["zk", "import", "old", "--without-log", "--replace"];
    expect(&cluster.synod_with_long_timeout(&import), 0, &["0 different"]);
    let syncs = count() - before;
    assert!(syncs < NODES as u64 / 5, "{syncs} syncs");
}

/// The numbers of `mntr`. There are none while the server does not serve.
async fn figures(server: &str) -> BTreeMap<String, f64> {
    let answer = word(server, "mntr").await;
    let pairs = answer.lines().filter_map(|line| line.strip_prefix("zk_")?.split_once('\t'));
    pairs.filter_map(|(name, value)| Some((name.into(), value.parse().ok()?))).collect()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_figures_of_common_alerts_follow_syncs_snapshots_and_elections() {
    let mut cluster = Cluster::start_with(3, &format!("{SERVICE}\nlog.snapshot_every = 20")).await;
    let mut servers = addresses(&cluster).await;
    let writer = client(&servers);
    for number in 0..100 {
        create(&writer, &format!("/{number}"), b"", 0).await;
    }
    let leader = until("a node leads", async || {
        let modes = join_all(servers.iter().map(|server| word(server, "srvr"))).await;
        modes.iter().position(|answer| answer.contains("Mode: leader"))
    })
    .await;
    servers.remove(leader);
    let before = until("a snapshot is timed", async || {
        Some(figures(&servers[0]).await).filter(|now| now.get("snapshottime_sum") > Some(&0.0))
    })
    .await;
    assert!(before["fsynctime_sum"] > 0.0 && before["election_time_count"] >= 1.0, "{before:?}");
    assert!(before["pending_syncs"] == 0.0 && before.contains_key("fsync_threshold_exceed_count"));
    assert!(before["cnt_election_time"] >= 1.0);
    for name in ["fsynctime", "snapshottime"] {
        assert!(before[&format!("sum_{name}")] + 1.0 >= before[&format!("{name}_sum")].floor());
    }

    cluster.kill(leader + 1);
    until("the election is counted", async || {
        let now = figures(&servers[0]).await;
        (now.get("election_time_count") > before.get("election_time_count")).then_some(())
    })
    .await;
}
