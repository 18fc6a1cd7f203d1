//! Tools for operators: `synod doctor`, `synod node --check`, and notifications to systemd.

use std::fs;

use crate::cluster::{Cluster, until};
use crate::conformance::namespace::is_isolated;
use crate::serving::get;

/// Waits until `synod doctor` exits with `code` and prints all of `lines`.
async fn doctor_reports(cluster: &Cluster, code: i32, lines: &[&str]) {
    let mut last = String::new();
    until(&format!("the doctor says {lines:?}"), async || {
        let ran = cluster.synod(&["doctor", "--cluster", &cluster.https[0]]);
        if last != ran.out {
            eprintln!("{}{}", ran.out, ran.err);
        }
        last = ran.out;
        (ran.code == Some(code) && lines.iter().all(|line| last.contains(line))).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn status_and_doctor_show_who_uses_what() {
    let cluster = Cluster::start(1).await;
    for (command, usage) in [("status", "/usage"), ("doctor", "/usage/1")] {
        until("the table shows the log", async || {
            let text = cluster.synod(&[command]).out;
            text.lines().any(|row| row.starts_with(" disk ") && row.contains(" log ")).then_some(())
        })
        .await;
        until("JSON has the share of a service", async || {
            cluster.synod(&[command, "--json"]).out.lines().find_map(|line| {
                let line: serde_json::Value = serde_json::from_str(line).unwrap();
                line.pointer(usage)?["kv"]["memory_guaranteed_bytes"].as_u64()
            })
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_doctor_finds_members_that_are_refused_full_or_down() {
    let mut cluster = Cluster::make(3, "");
    assert_eq!(cluster.synod(&["node", "--config", "node1.toml", "--found"]).code, Some(0));
    (1..=3).for_each(|node| cluster.run_by_default(node));
    cluster.ready().await;
    doctor_reports(&cluster, 0, &["ok       members", "ok       machines", "ok       clocks"])
        .await;
    doctor_reports(&cluster, 0, &["hint     backup: no node takes"]).await;
    let metrics = get(&cluster.https[0], "/metrics");
    for read in ["\nsynod_log_sync_seconds_count ", "\nsynod_log_sync_seconds_bucket{le=\"0.08"] {
        assert!(metrics.contains(read), "the doctor reads {read:?} in {metrics}");
    }
    cluster.kill(3);
    doctor_reports(&cluster, 1, &["PROBLEM  members: node 3 does not answer at"]).await;
    fs::remove_dir_all(cluster.path("node3")).unwrap();
    let file = fs::read_to_string(cluster.config(3)).unwrap();
    let greedy = "[limits]\ndisk_reserve_bytes = 1000000000000000000\n[[node]]";
    fs::write(cluster.config(3), file.replacen("[[node]]", greedy, 1)).unwrap();
    cluster.run(3);
    let lines = ["PROBLEM  links: nodes 1 and 3 are running", "PROBLEM  free disk: node 3"];
    doctor_reports(&cluster, 1, &lines).await;
    cluster.kill(2);
    doctor_reports(&cluster, 1, &["PROBLEM  leaders: kv has no leader"]).await;
}

#[tokio::test]
#[ignore = "ci: needs a network namespace"]
async fn a_node_that_other_machines_reach_needs_tls_or_insecure() {
    if !is_isolated("true", "it needs a network namespace") {
        return;
    }
    let mut cluster = Cluster::make(1, "");
    let exposed = cluster.https[0].replace("127.0.0.1", "0.0.0.0");
    let file = fs::read_to_string(cluster.config(1)).unwrap();
    let file = format!("{file}[listen]\nhttp = {exposed:?}\n");
    fs::write(cluster.config(1), &file).unwrap();
    for check in [&["--check"][..], &[]] {
        let ran = cluster.synod(&[&["node", "--config", "node1.toml"], check].concat());
        let output = format!("{}{}", ran.out, ran.err);
        let names_remedies = output.contains("synod init") && output.contains("--insecure");
        assert!(ran.code == Some(2) && output.contains(&exposed) && names_remedies, "{ran:?}");
        assert!(!cluster.path("node1").exists());
    }

    fs::write(cluster.config(1), format!("insecure = true\n{file}")).unwrap();
    cluster.run(1);
    cluster.ready().await;
    doctor_reports(&cluster, 0, &["`insecure` is set"]).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_check_locates_errors_in_a_file_and_starts_nothing() {
    let mut cluster = Cluster::make(1, "");
    let good = fs::read_to_string(cluster.config(1)).unwrap();
    let check = |cluster: &Cluster, (from, to): (&str, &str), code, words: &str| {
        fs::write(cluster.path("checked.toml"), good.replacen(from, to, 1)).unwrap();
        let ran = cluster.synod(&["node", "--check", "--config", "checked.toml"]);
        let output = format!("{}{}", ran.out, ran.err);
        assert!(ran.code == Some(code) && output.contains(words), "{to}: {ran:?}");
    };
    check(&cluster, ("", ""), 0, "ok       dir");
    assert!(!cluster.path("node1").exists());
    check(&cluster, ("engine", "engin"), 2, "line 3");
    check(
        &cluster,
        ("[[node]]", "services = [\"kv\", \"mail\"]\n[[node]]"),
        2,
        "no service \"mail\"",
    );
    // An address for documentation, which no host has; nothing is sent there.
    check(&cluster, ("peer = \"127.0.0.1", "peer = \"192.0.2.1"), 2, "listen: peer = \"192.0.2.1");
    check(&cluster, ("\"node1\"", "\"cluster.toml\""), 2, "PROBLEM  dir");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    check(
        &cluster,
        (&cluster.clients[0], &taken.local_addr().unwrap().to_string()),
        2,
        "cannot listen",
    );
    let tasks = ("[[node]]", "services = [\"kv\", \"tasks\"]\n[[node]]");
    fs::create_dir(cluster.path("node1")).unwrap();
    for (file, words) in [("tasks.toml", "PROBLEM  services"), ("groups.toml", "PROBLEM  dir")] {
        let file = cluster.path("node1").join(file);
        fs::write(&file, "nonsense").unwrap();
        check(&cluster, tasks, 2, words);
        fs::remove_file(file).unwrap();
    }
    cluster.run(1);
    cluster.ready().await;
    check(&cluster, ("", ""), 0, "ok       listen");
    check(&cluster, ("00c1", "00c2"), 2, "belongs to cluster 00000000000000c1");
    check(&cluster, ("raft", "zab"), 2, "zab cannot read it");
}

#[test]
#[ignore = "ci: starts real processes"]
#[cfg(target_os = "linux")]
fn a_node_notifies_systemd_without_a_majority_and_when_it_stops() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};
    use std::process::Stdio;
    use std::time::Duration;

    use rustix::process::{Pid, Signal, kill_process};

    let cluster = Cluster::make(3, "");
    let path = cluster.path("notify").display().to_string();
    let addresses = [SocketAddr::from_pathname(&path), SocketAddr::from_abstract_name(&path)];
    for (address, name) in addresses.into_iter().zip([path.clone(), format!("@{path}")]) {
        let systemd = UnixDatagram::bind_addr(&address.unwrap()).unwrap();
        systemd.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let notification = || {
            let mut bytes = [0; 64];
            systemd.recv(&mut bytes).map(|count| bytes[..count].to_vec()).ok()
        };
        let mut command = cluster.command(&["node", "--config", "node1.toml"]);
        let mut node = command.env("NOTIFY_SOCKET", name).stderr(Stdio::null()).spawn().unwrap();
        let first = notification();
        let listens = std::net::TcpStream::connect(&cluster.clients[0]).is_ok();
        kill_process(Pid::from_child(&node), Signal::TERM).unwrap();
        assert_eq!(
            [first, notification()],
            [Some(b"READY=1".to_vec()), Some(b"STOPPING=1".to_vec())]
        );
        assert!(node.wait().unwrap().success() && listens);
    }
}
