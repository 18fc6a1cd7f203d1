//! A cluster with every service, and the operator's commands for it.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;
use synod_cluster::config;
use synod_error::ErrorMessage;

use crate::cluster::{Cluster, Ran, TIMEOUT, run, synod};

/// The program under test.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_synod");

/// Time after which the file system and the cluster manager count a silent node as down.
pub(crate) const SILENCE: Duration = Duration::from_secs(4);

/// Checks of `doctor` whose warnings depend on the machine that runs the test.
const MACHINE_CHECKS: [&str; 4] = ["sync time", "free disk", "open files", "clocks"];

/// The nodes of one cluster. All of them run from their own files, as on separate machines.
pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    /// The nodes that `cluster.toml` lists.
    pub(crate) members: BTreeSet<usize>,
}

impl Site {
    /// Runs `synod up all`. The nodes are children of that command.
    pub(crate) fn up() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let words = "up all --detach --port 0 --dir . --access-key test --secret-key test-secret"
            .split(' ');
        run(synod(dir.path()).args(words)).expect_code(0);
        Self::new(Cluster::adopt(dir))
    }

    /// Adds the settings of services to a cluster of three nodes.
    pub(crate) fn new(cluster: Cluster) -> Self {
        let site = Self { cluster, members: [1, 2, 3].into() };
        site.members.iter().for_each(|node| site.write_settings(*node));
        site
    }

    /// Writes the settings of services, which a node reads at its next start.
    pub(crate) fn write_settings(&self, node: usize) {
        let (dir, silence_ms) = (self.dir(node), SILENCE.as_millis());
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("fs.toml"), format!("silence_ms = {silence_ms}\n")).unwrap();
        let agent = "cgroups = []\nresources = { cpus = 4, mem = 4096 }";
        let tasks = format!("[master]\nunreachable_ms = {silence_ms}\n[agent]\n{agent}\n");
        fs::write(dir.join("tasks.toml"), tasks).unwrap();
    }

    /// From its next start, the node moves no tasks because a busy machine has delayed an agent.
    pub(crate) fn tolerate_late_agents(&self, node: usize) {
        let file = self.dir(node).join("tasks.toml");
        let short = format!("unreachable_ms = {}", SILENCE.as_millis());
        let text = fs::read_to_string(&file).unwrap().replace(&short, "unreachable_ms = 10000");
        fs::write(file, text).unwrap();
    }

    /// Replaces the section `[limits]` of a node's file.
    pub(crate) fn set_limits(&self, node: usize, limits: &str) {
        self.edit(node, |text| {
            let rest = text.split("\n[limits]\n").next().unwrap();
            format!("{rest}\n[limits]\n{limits}\n")
        });
    }

    pub(crate) fn edit(&self, node: usize, edit: impl FnOnce(&str) -> String) {
        let file = self.cluster.config(node);
        fs::write(&file, edit(&fs::read_to_string(&file).unwrap())).unwrap();
    }

    pub(crate) fn dir(&self, node: usize) -> PathBuf {
        self.cluster.path(&format!("node{node}"))
    }

    /// The address at which `members add` and `members replace` find a node.
    pub(crate) fn address(&self, node: usize) -> &str {
        &self.cluster.clients[node - 1]
    }

    pub(crate) fn https(&self) -> Vec<String> {
        self.members.iter().map(|node| self.cluster.https[node - 1].clone()).collect()
    }

    /// Starts a new node that waits to be added. Returns its id.
    pub(crate) async fn start_newcomer(&mut self) -> usize {
        let node = self.cluster.prepare_join(&crate::conformance::free_ports());
        self.write_settings(node);
        self.tolerate_late_agents(node);
        self.set_members(self.members.clone());
        self.cluster.run(node);
        self.wait_until_listening(node).await;
        node
    }

    pub(crate) async fn wait_until_listening(&self, node: usize) {
        eventually(async || {
            self.cluster.status(node).await.ok_or(format!("node {node} does not answer"))
        })
        .await;
    }

    /// Lists exactly these nodes in `cluster.toml`.
    pub(crate) fn set_members(&mut self, members: BTreeSet<usize>) {
        synod_host::declare_services();
        let entry =
            |node: &usize| config::Node::read(&self.cluster.config(*node)).unwrap().me().clone();
        let file = self.cluster.path("cluster.toml");
        let mut listed = config::Cluster::read(&file).unwrap();
        (listed.cluster, listed.nodes) = (self.cluster.id, members.iter().map(entry).collect());
        fs::write(file, listed.to_toml()).unwrap();
        self.members = members;
    }

    /// Stops a node with SIGTERM.
    pub(crate) async fn stop(&mut self, node: usize) {
        self.cluster.signal(node, Signal::TERM);
        assert_eq!(self.cluster.ended(node).await, Some(0));
    }

    /// Kills a node and deletes its data. Its tasks end because their sandboxes are gone.
    pub(crate) async fn destroy(&mut self, node: usize) {
        self.cluster.kill(node);
        // The agent may still write for a moment.
        eventually(async || fs::remove_dir_all(self.dir(node)).map_err(|error| error.to_string()))
            .await;
    }

    /// Runs `synod WORDS` without blocking the test's other futures.
    pub(crate) async fn attempt(&self, words: &str) -> Ran {
        self.cluster.synod_aside(&Vec::from_iter(words.split(' '))).await
    }

    /// Runs `synod WORDS`, which must succeed within [`TIMEOUT`]. Returns its standard output.
    pub(crate) async fn synod(&self, words: &str) -> String {
        let ran = self.attempt(&format!("{words} --timeout-ms {}", TIMEOUT.as_millis())).await;
        assert_eq!(ran.code, Some(0), "{words}: {ran:?}");
        ran.out
    }

    /// Like [`Self::synod`], with `--json`.
    pub(crate) async fn json(&self, words: &str) -> Value {
        serde_json::from_str(&self.synod(&format!("{words} --json")).await).unwrap()
    }

    /// Waits until the tunable store has spread its rows over all members.
    pub(crate) async fn wait_until_rows_are_placed(&self) {
        eventually(async || {
            let ring = self.json("store status").await["ring"].take();
            let owners = ring["nodes"].as_object().unwrap().keys();
            let owners: BTreeSet<usize> = owners.map(|node| node.parse().unwrap()).collect();
            ensure(owners == self.members && ring["nodes"] == ring["next"], || ring.to_string())
        })
        .await;
    }

    /// Runs `doctor`. Returns its findings as `LEVEL: WHAT` lines, without the warnings that
    /// depend on the test's machine, its launcher or the number of voters.
    pub(crate) async fn doctor(&self) -> Vec<String> {
        // Exit code 5 means that no node has answered in time.
        let ran = eventually(async || {
            let ran = self.attempt("doctor --json").await;
            if ran.code == Some(5) { Err(format!("{ran:?}")) } else { Ok(ran) }
        })
        .await;
        let mut findings = Vec::new();
        for line in ran.out.lines() {
            let check: Value = serde_json::from_str(line).unwrap();
            let is_of_machine = MACHINE_CHECKS.iter().any(|name| check["check"] == *name);
            for finding in check["findings"].as_array().unwrap_or_else(|| panic!("{ran:?}")) {
                let [level, what] = ["level", "what"].map(|key| finding[key].as_str().unwrap());
                assert_ne!(finding["advice"], "", "{finding}");
                let is_of_test = what.contains("voters survive") || what.contains("WHEN_EMPTY");
                if level == "problem" || !(is_of_machine || is_of_test) {
                    findings.push(format!("{level}: {what}"));
                }
            }
        }
        let has_problem = findings.iter().any(|finding| finding.starts_with("problem"));
        assert_eq!(ran.code, Some(has_problem.into()), "{ran:?}");
        findings
    }

    /// Waits until `doctor` has one finding that contains all of these words.
    pub(crate) async fn doctor_finds(&self, words: &[&str]) {
        eventually(async || {
            let findings = self.doctor().await;
            let is_found = findings.iter().any(|line| words.iter().all(|word| line.contains(word)));
            ensure(is_found, || format!("doctor does not say {words:?}: {findings:#?}"))
        })
        .await;
    }

    pub(crate) async fn doctor_finds_nothing(&self) {
        eventually(async || {
            let mut findings = self.doctor().await;
            // The cache's warning lasts ten minutes after a stop of all nodes. Tests read its keys.
            findings.retain(|finding| !finding.starts_with("warning: shards started empty"));
            ensure(findings.is_empty(), || format!("doctor says {findings:#?}"))
        })
        .await;
    }

    /// Stops the nodes of `synod up`, and ends the tasks that stopped nodes have left.
    pub(crate) fn down(&self) -> Ran {
        let ran = self.cluster.synod(&["down", "--dir", "."]);
        self.cluster.keep_ports();
        ran
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.cluster.kill_all();
        self.down();
    }
}

/// Repeats `attempt` until it succeeds. Fails the test with the last error after [`TIMEOUT`].
pub(crate) async fn eventually<T, E: Display>(mut attempt: impl AsyncFnMut() -> Result<T, E>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "after {TIMEOUT:?}: {error}"),
        }
        // Many attempts start a process, so a shorter pause would take the nodes' processor time.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// An `assert!` for [`eventually`].
pub(crate) fn ensure(holds: bool, error: impl FnOnce() -> String) -> Result<(), ErrorMessage> {
    if holds { Ok(()) } else { Err(error().into()) }
}
