//! The log of nodes on standard error, and that serving does not depend on it.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use tokio::task::JoinSet;

use crate::cluster::{Cluster, until};
use crate::serving::{counter_of, says_ready};

const PROGRAM: &str = env!("CARGO_BIN_EXE_synod");

/// A node whose log goes there serves, counts the lines that are lost, and stops when it is asked to.
async fn lives_with(level: &str, log: Stdio) {
    let mut cluster = Cluster::make(1, "");
    cluster.run_telling(1, Path::new(PROGRAM), level, log);
    cluster.ready().await;
    let clerk = cluster.clerk(Duration::from_secs(20)).await;
    until("lines are lost, and nothing else", async || {
        let mut puts = JoinSet::new();
        for _ in 0..1_000 {
            let clerk = clerk.clone();
            puts.spawn(async move { clerk.put("k", "v").await.unwrap() });
        }
        puts.join_all().await;
        (counter_of(&cluster, 1, "synod_log_lines_lost_total")? > 0).then_some(())
    })
    .await;
    says_ready(&cluster.https[0]).await;
    cluster.signal(1, Signal::TERM);
    assert_eq!(cluster.ended(1).await, Some(0));
}

#[tokio::test]
async fn a_node_whose_log_is_on_a_full_disk_lives() {
    lives_with("info", File::options().write(true).open("/dev/full").unwrap().into()).await;
}

#[tokio::test]
async fn a_node_whose_log_nobody_takes_any_more_lives() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    lives_with("info", writer.into()).await;
}

#[tokio::test]
async fn a_node_whose_log_nobody_reads_lives() {
    let (mut reader, writer) = std::io::pipe().unwrap();
    lives_with("trace", writer.into()).await;
    let mut said = Vec::new();
    reader.read_to_end(&mut said).unwrap();
    assert!(!said.is_empty(), "as much as the pipe holds");
}

#[tokio::test]
async fn a_command_that_fails_says_so_by_its_code_though_nobody_hears_why() {
    let cluster = Cluster::make(1, "");
    for arguments in [&["kv", "get", "k", "--timeout-ms", "200"][..], &["up", "--nodes", "0"]] {
        let heard = cluster.command(arguments).output().unwrap().status.code();
        let full = File::options().write(true).open("/dev/full").unwrap();
        let unheard = cluster.command(arguments).stderr(full).status().unwrap().code();
        assert_eq!(unheard, heard, "{arguments:?}");
    }
}

#[tokio::test]
async fn sighup_has_a_node_go_on_with_its_log_under_the_same_name() {
    let mut cluster = Cluster::start(1).await;
    let (log, old) = (cluster.path("node1.log"), cluster.path("node1.log.1"));
    std::fs::rename(&log, &old).unwrap();
    cluster.signal(1, Signal::HUP);
    until("the log goes on", async || {
        std::fs::read_to_string(&log).ok().filter(|log| log.contains("SIGHUP"))
    })
    .await;
    assert_eq!(cluster.patiently(&["kv", "put", "k", "v"]).code, Some(0));
    cluster.signal(1, Signal::TERM);
    assert_eq!(cluster.ended(1).await, Some(0));
    let [before, after] = [old, log].map(|log| std::fs::read_to_string(log).unwrap());
    assert!(before.contains("serving") && !before.contains("SIGHUP"), "{before}");
    assert!(after.contains("stopped"), "{after}");
}
