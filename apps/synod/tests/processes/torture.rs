//! `synod torture`: correct services pass it, and data loss and stalls are found.

use std::path::Path;

use serde_json::Value;
use synod_client::{Options, status_of};
use synod_engines::EngineName;
use synod_harness::workload::http::health;

use crate::cluster::{Cluster, Ran, TIMEOUT, run, synod, until};

/// Runs a torture in `dir`; returns its result and its final JSON object.
fn torture(dir: &Path, arguments: &[&str]) -> (Ran, Value) {
    let mut command = synod(dir);
    command.args(["torture", "--json", "--dir", "torture"]).args(arguments);
    let ran = run(&mut command);
    let end = last_line(&ran);
    (ran, end)
}

fn last_line(ran: &Ran) -> Value {
    let line = ran.out.lines().last().unwrap_or_else(|| panic!("the output is empty: {ran:?}"));
    serde_json::from_str(line).unwrap()
}

pub(crate) async fn a_cluster_survives_torture_and_the_torture_goes_on_where_it_ended(
    engine: EngineName,
) {
    let dir = tempfile::tempdir().unwrap();
    let short = ["--round-seconds", "8", "--recovery-seconds", "120", "--duration"];
    let begin = [&["--engine", engine.name(), "--seed", "3"], &short[..], &["8s"]].concat();
    let (ran, end) = torture(dir.path(), &begin);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!((&end["verdict"], &end["rounds"]), (&"ok".into(), &1.into()), "{ran:?}");
    assert!(end["done"].as_u64() > Some(100), "{end}");
    assert!(end["faults"].as_object().is_some_and(|faults| faults.len() > 2), "{end}");
    let page = std::fs::read_to_string(dir.path().join("torture/report.html")).unwrap();
    assert!(page.contains("<svg") && page.contains("kill"));

    let (ran, _) = torture(dir.path(), &begin);
    assert_eq!(ran.code, Some(6), "a directory is not used twice by accident: {ran:?}");

    let longer = format!("{}s", end["elapsed_ms"].as_u64().unwrap() / 1_000 + 6);
    let again = [&["--resume"], &short[..], &[&longer]].concat();
    let (ran, end) = torture(dir.path(), &again);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!((&end["verdict"], &end["rounds"]), (&"ok".into(), &2.into()), "{ran:?}");
}

#[test]
#[ignore = "long: takes over a minute on busy cores"]
fn storage_nodes_survive_torture_and_end_balanced() {
    let dir = tempfile::tempdir().unwrap();
    for (arguments, refusal) in [
        ("fs --storage-nodes 5 --faults kill,bitflip", "the fault `bitflip` does not work"),
        ("fs --storage-nodes 4", "at least 5"),
        ("kv --storage-nodes 5", "torture kv does not support --storage-nodes"),
    ] {
        let (ran, _) = torture(dir.path(), &arguments.split(' ').collect::<Vec<_>>());
        assert!(ran.code == Some(2) && ran.out.contains(refusal), "{ran:?}");
    }
    let arguments = ["fs", "--storage-nodes", "5", "--duration", "6s", "--rate", "30"];
    let (ran, end) = torture(dir.path(), &arguments);
    assert_eq!((ran.code, &end["verdict"]), (Some(0), &"ok".into()), "{ran:?}");
    assert!(end["faults"].as_object().is_some_and(|faults| faults.len() > 1), "{end}");
    let (ran, _) = torture(dir.path(), &["--resume"]);
    assert!(ran.code == Some(2) && ran.out.contains("cannot be resumed"), "{ran:?}");
}

#[test]
#[ignore = "long: takes over a minute on busy cores"]
fn all_services_go_on_beside_a_greedy_one() {
    let dir = tempfile::tempdir().unwrap();
    for (arguments, refusal) in [
        (["all", "--greeds", "redis:fame"], "there is no greed `redis:fame`"),
        (["kv", "--greeds", "disk"], "torture kv does not support --greeds"),
    ] {
        let (ran, _) = torture(dir.path(), &arguments);
        assert!(ran.code == Some(2) && ran.out.contains(refusal), "{ran:?}");
    }

    let arguments = "all --duration 15s --greed-seconds 4 --election-timeout-ms 5000 \
                     --recovery-seconds 120 --greeds redis:responses,redis:memory,etcd:link";
    let (ran, end) = torture(dir.path(), &arguments.split(' ').collect::<Vec<_>>());
    let lacks = ["cannot get disks of their own", "raise `ulimit -Hn`"];
    if ran.code == Some(2) && lacks.iter().any(|lack| ran.out.contains(lack)) {
        return synod_skip::skipped(&ran.out);
    }
    assert_eq!((ran.code, &end["verdict"]), (Some(0), &"ok".into()), "{ran:?}");
    // On a busy machine, a greed may end before it meets its limit.
    assert!(
        end["greeds"][0]["met_limit"].is_boolean() && end["judged"].as_u64() > Some(60),
        "{end}"
    );
}

#[test]
#[ignore = "long: takes over a minute on busy cores"]
fn all_services_heal_from_flipped_bits() {
    let dir = tempfile::tempdir().unwrap();
    let (ran, end) = torture(dir.path(), &["all", "--bits", "10", "--recovery-seconds", "120"]);
    assert_eq!((ran.code, &end["verdict"]), (Some(0), &"ok".into()), "{ran:?}");
    for files in ["log", "chunks", "rows"] {
        let flips = &end["flips"][files];
        assert!(flips["bits"].as_u64() > Some(0) && flips["bits_healed"] == flips["bits"], "{end}");
    }
    assert_eq!(end["flips"]["log"]["faults_reported"], 1, "{end}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_cluster_survives_hung_syncs_and_errors() {
    let dir = tempfile::tempdir().unwrap();
    let arguments = "kv --faults hang,errors --duration 3s --recovery-seconds 120";
    let (ran, end) = torture(dir.path(), &Vec::from_iter(arguments.split(' ')));
    if end["skipped"]["hang"].is_string() {
        return synod_skip::skipped(&end["skipped"].to_string());
    }
    assert_eq!((ran.code, &end["verdict"]), (Some(0), &"ok".into()), "{ran:?}");
}

/// Writes a script that runs `before`, and then synod. Returns its path.
fn wrapped_program(dir: &Path, before: &str) -> String {
    let path = dir.join("wrapped");
    let synod = synod(dir).get_program().display().to_string();
    std::fs::write(&path, format!("#!/bin/sh\n{before}\nexec '{synod}' \"$@\"\n")).unwrap();
    std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    path.display().to_string()
}

#[test]
#[ignore = "ci: starts real processes"]
fn an_alarm_in_a_log_fails_a_run_that_the_clients_pass() {
    for (line, code, verdict) in
        [("a task panicked", 8, "died"), ("it differs from 2", 9, "violation")]
    {
        let dir = tempfile::tempdir().unwrap();
        let program = wrapped_program(dir.path(), &format!("echo '{line}' >&2"));
        let arguments = ["kv", "--faults", "slow", "--duration", "1s", "--program", &program];
        let (ran, end) = torture(dir.path(), &arguments);
        assert_eq!((ran.code, &end["verdict"]), (Some(code), &verdict.into()), "{ran:?}");
        assert!(end["told"].to_string().contains(line), "{end}");
    }
}

/// Tortures this service, and wipes the data of a majority once `written` holds. Checks the
/// resulting report.
async fn lose_a_majority(
    service: &str,
    cluster: &mut Cluster,
    nodes: &[usize],
    written: impl AsyncFn() -> bool,
) {
    let dir = cluster.path("torture").display().to_string();
    let file = cluster.path("cluster.toml").display().to_string();
    let arguments = ["--dir", &dir, "--attach", &file, "--duration", "15s"];
    let torture = ["torture", service, "--json", "--recovery-seconds", "15"];
    let mut command = cluster.command(&[&torture[..], &arguments].concat());
    let torture = tokio::task::spawn_blocking(move || run(&mut command));
    until("much is written", async || written().await.then_some(())).await;
    cluster.kill_all();
    for &node in nodes {
        std::fs::remove_dir_all(cluster.path(&format!("node{node}"))).unwrap();
        cluster.run(node);
    }
    let ran = torture.await.unwrap();
    let end = last_line(&ran);
    assert_eq!((ran.code, &end["verdict"]), (Some(9), &"violation".into()), "{ran:?}");
    let kept = cluster.path("torture/kept/round-1.jsonl").display().to_string();
    assert!(end["told"].as_str().is_some_and(|details| details.contains(&kept)), "{end}");
    assert_eq!(cluster.synod(&["check", &kept]).code, Some(9), "the saved history is illegal too");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_majority_that_loses_its_data_is_found() {
    let mut cluster = Cluster::start(3).await;
    let address = cluster.clients[0].clone();
    let written = async || {
        let status = status_of(&address, &Options::default()).await;
        status.is_ok_and(|status| status.log.commit.0 > 500)
    };
    lose_a_majority("kv", &mut cluster, &[1, 2], written).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_majority_that_loses_its_tasks_is_found() {
    let mut cluster = Cluster::start_with(3, "services = [\"kv\", \"queue\"]").await;
    let address = cluster.https[0].clone();
    let written =
        async || health(&address, "queue").await.is_some_and(|health| health.applied > 500);
    // Named queues need a feature level, which does not rise while a member is absent. With two nodes,
    // no write would complete, and only a lucky read would show the loss.
    lose_a_majority("queue", &mut cluster, &[1, 2, 3], written).await;
}

/// Injects early expiry from outside: to the torture's clients, a lease that another client revokes
/// looks like one that has expired.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_lease_that_ends_early_is_found_through_both_protocols() {
    let cluster = Cluster::start_with(1, "services = [\"kv\", \"etcd\"]").await;
    let (kv, file) = (cluster.kv(TIMEOUT).await, cluster.path("cluster.toml"));
    for service in ["kv", "etcd"] {
        let mut command = cluster.command(&["torture", service, "--json", "--dir", service]);
        command.args(["--duration", "2s", "--rate", "30", "--attach"]).arg(&file);
        let torture = tokio::task::spawn_blocking(move || run(&mut command));
        while !torture.is_finished() {
            for lease in kv.leases().await.unwrap() {
                kv.revoke(lease).await.ok();
            }
            tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        }
        let ran = torture.await.unwrap();
        let details = last_line(&ran)["told"].to_string();
        assert!(ran.code == Some(9) && details.contains("expired early"), "{service}: {ran:?}");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_etcd_api_survives_torture() {
    survives("etcd");
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_queue_survives_torture() {
    survives("queue");
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_tunable_store_survives_torture() {
    survives("store");
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_cache_survives_torture() {
    survives("cache");
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_durable_mode_of_the_cache_survives_torture() {
    survives("redis");
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_s3_api_survives_torture() {
    survives("s3");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_round_of_s3_leaves_nothing_for_later_drains_to_move() {
    let dir = tempfile::tempdir().unwrap();
    let arguments = "torture s3 --nodes 1 --faults kill --duration 3s --dir .";
    run(synod(dir.path()).args(arguments.split(' '))).expect_code(0);

    let mut cluster = Cluster::adopt(dir);
    cluster.run(1);
    let trash = until("the node lists its trash", async || {
        Some(cluster.synod(&["fs", "trash"])).filter(|ran| ran.code == Some(0))
    });
    assert_eq!(trash.await.out, "");
}

#[test]
#[ignore = "ci: starts real processes"]
fn zookeepers_protocol_survives_torture() {
    survives("zookeeper");
}

fn survives(service: &str) {
    let dir = tempfile::tempdir().unwrap();
    let faults = ["--faults", "kill,stop,partition,lead", "--recovery-seconds", "120"];
    let (ran, end) = torture(dir.path(), &[&[service, "--duration", "8s"], &faults[..]].concat());
    assert_eq!((ran.code, &end["verdict"]), (Some(0), &"ok".into()), "{ran:?}");
    assert!(end["done"].as_u64() > Some(100), "{end}");
}

/// Runs one short round. The round extends itself until a fault was injected and enough writes have
/// completed, so the result does not depend on the speed of the machine.
fn survives_briefly(service: &str, arguments: &str) {
    let dir = tempfile::tempdir().unwrap();
    let arguments = format!("{service} --duration 3s --recovery-seconds 120 {arguments}");
    let (ran, end) = torture(dir.path(), &Vec::from_iter(arguments.split(' ')));
    assert_eq!((ran.code, &end["verdict"]), (Some(0), &"ok".into()), "{ran:?}");
    assert!(end["done"].as_u64() > Some(2), "{end}");
    assert!(end["faults"].as_object().is_some_and(|faults| !faults.is_empty()), "{end}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_file_system_survives_torture() {
    survives_briefly("fs", "--faults kill,bitflip --clients 4 --rate 40 --keys 4 --seed 1");
}

#[test]
#[ignore = "ci: starts real processes"]
fn the_cluster_manager_survives_torture() {
    survives_briefly("tasks", "--faults kill,agent,task --clients 2 --seed 1");
}

#[test]
#[ignore = "ci: starts real processes"]
fn jobs_survive_torture() {
    survives_briefly("job", "--faults kill --clients 1 --seed 1");
}

#[test]
#[ignore = "ci: starts real processes"]
fn unsupported_flags_and_faults_are_refused_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let refusals = [
        ("job --engine zab", "--engine"),
        ("job --rate 5", "--rate"),
        ("job --faults kill,partition", "`partition`"),
        ("vm --nodes 5", "--nodes"),
        ("vm --faults torn", "`torn`"),
        ("tasks --keys 5", "--keys"),
        ("tasks --attach 127.0.0.1:0", "--attach"),
        ("tasks --faults churn", "`churn`"),
        ("fs --faults agent", "`agent`"),
        ("cache --faults bitflip", "`bitflip`"),
        ("all --faults greed,hang", "`greed`"),
        ("all --faults hang --bits 5", "--bits"),
        ("all --bits 5 --duration 1m", "--bits"),
    ];
    let without_engine = (!cfg!(feature = "vm")).then_some(("vm", "--features vm"));
    for (arguments, named) in refusals.into_iter().chain(without_engine) {
        let ran = run(synod(dir.path()).arg("torture").args(arguments.split(' ')));
        assert!(ran.code == Some(2) && ran.err.contains(named), "{arguments}: {ran:?}");
        assert!(!dir.path().join("synod-torture").exists(), "{arguments}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_stalled_cluster_is_found() {
    let mut cluster = Cluster::start(3).await;
    let dir = cluster.path("torture").display().to_string();
    let servers = cluster.clients.join(",");
    let arguments = ["--dir", &dir, "--attach", &servers, "--duration", "5s"];
    let arguments = [&["torture", "--json", "--recovery-seconds", "5"], &arguments[..]].concat();
    let mut command = cluster.command(&arguments);
    let torture = tokio::task::spawn_blocking(move || run(&mut command));
    until("something is written", async || {
        (cluster.status(1).await?.log.commit.0 > 50).then_some(())
    })
    .await;
    cluster.kill(1);
    cluster.kill(2);
    let ran = torture.await.unwrap();
    assert_eq!((ran.code, &last_line(&ran)["verdict"]), (Some(12), &"stalled".into()), "{ran:?}");
}
