//! The log of nodes on standard error, and that serving does not depend on it.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use tokio::task::JoinSet;

use crate::cluster::{Cluster, until};
use crate::serving::{counter_of, reports_ready};

const PROGRAM: &str = env!("CARGO_BIN_EXE_synod");

/// A node whose log goes there serves, counts the lines that are lost, and stops when it is asked to.
async fn survives_with(level: &str, log: Stdio) {
    let mut cluster = Cluster::make(1, "");
    cluster.run_logging(1, Path::new(PROGRAM), level, log);
    cluster.ready().await;
    let kv = cluster.kv(Duration::from_secs(20)).await;
    until("lines are lost, and nothing else", async || {
        let mut puts = JoinSet::new();
        for _ in 0..1_000 {
            let kv = kv.clone();
            puts.spawn(async move { kv.put("k", "v").await.unwrap() });
        }
        puts.join_all().await;
        (counter_of(&cluster, 1, "synod_log_lines_lost_total")? > 0).then_some(())
    })
    .await;
    reports_ready(&cluster.https[0]).await;
    cluster.signal(1, Signal::TERM);
    assert_eq!(cluster.ended(1).await, Some(0));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_survives_logging_to_a_full_disk() {
    survives_with("info", File::options().write(true).open("/dev/full").unwrap().into()).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_survives_a_closed_log_pipe() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    survives_with("info", writer.into()).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_survives_a_blocked_log_pipe() {
    let (mut reader, writer) = std::io::pipe().unwrap();
    survives_with("trace", writer.into()).await;
    let mut logged = Vec::new();
    reader.read_to_end(&mut logged).unwrap();
    assert!(!logged.is_empty(), "as much as the pipe holds");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_failed_command_keeps_its_exit_code_when_its_output_is_lost() {
    let cluster = Cluster::make(1, "");
    for arguments in [&["kv", "get", "k", "--timeout-ms", "200"][..], &["up", "--nodes", "0"]] {
        let expected = cluster.command(arguments).output().unwrap().status.code();
        let full = File::options().write(true).open("/dev/full").unwrap();
        let unheard = cluster.command(arguments).stderr(full).status().unwrap().code();
        assert_eq!(unheard, expected, "{arguments:?}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn sighup_has_a_node_go_on_with_its_log_under_the_same_name() {
    let mut cluster = Cluster::start(1).await;
    let (log, old) = (cluster.path("node1.log"), cluster.path("node1.log.1"));
    std::fs::rename(&log, &old).unwrap();
    cluster.signal(1, Signal::HUP);
    until("the log goes on", async || {
        std::fs::read_to_string(&log).ok().filter(|log| log.contains("SIGHUP"))
    })
    .await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "k", "v"]).code, Some(0));
    cluster.signal(1, Signal::TERM);
    assert_eq!(cluster.ended(1).await, Some(0));
    let [before, after] = [old, log].map(|log| std::fs::read_to_string(log).unwrap());
    assert!(before.contains("serving") && !before.contains("SIGHUP"), "{before}");
    assert!(after.contains("stopped"), "{after}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_that_has_logged_serving_stops_gracefully() {
    let mut cluster = Cluster::make(1, "");
    // A single signal would often miss a short gap.
    for _ in 0..10 {
        let (reader, writer) = std::io::pipe().unwrap();
        cluster.run_logging(1, Path::new(PROGRAM), "info", writer);
        let mut lines = BufReader::new(reader).lines();
        assert!(lines.any(|line| line.unwrap().contains("serving")));
        cluster.signal(1, Signal::TERM);
        assert_eq!(cluster.ended(1).await, Some(0));
    }
}
