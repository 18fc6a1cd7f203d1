//! `synod paxos`: one decision among real processes, which are killed and started again.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{AMPLE, Ran, run, synod, three_ports, until};

/// The `--peers` value for three nodes at consecutive ports.
fn peers(first: u16) -> String {
    let peers = (1..=3).map(|id| format!("{id}=127.0.0.1:{}", first + id - 1));
    peers.collect::<Vec<_>>().join(",")
}

/// Nodes that decide together.
struct Nodes {
    dir: TempDir,
    peers: String,
    flags: &'static [&'static str],
    running: BTreeMap<usize, Child>,
}

impl Nodes {
    async fn start(flags: &'static [&'static str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut nodes = Self { dir, peers: peers(three_ports()), flags, running: BTreeMap::new() };
        for id in 1..=3 {
            nodes.run(id).await;
        }
        nodes
    }

    /// Starts a node and waits until it can be asked.
    async fn run(&mut self, id: usize) {
        let mut command = synod(self.dir.path());
        command.args(["paxos", "node", "--peers", &self.peers, "--json"]).args(self.flags);
        command.args(["--id", &id.to_string(), "--dir", &format!("node{id}")]);
        let log = std::fs::File::options();
        let log = log.clone().create(true).append(true).open(self.dir.path().join("log")).unwrap();
        let child = command.stdout(Stdio::null()).stderr(log).spawn().unwrap();
        self.running.insert(id, child);
        until("the node can be asked", async || {
            let output = self.status();
            output
                .iter()
                .any(|output| output["node"] == id && output["reachable"] == true)
                .then_some(())
        })
        .await;
    }

    /// kill -9.
    fn kill(&mut self, id: usize) {
        let mut child = self.running.remove(&id).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    fn synod(&self, arguments: &[&str]) -> Ran {
        run(synod(self.dir.path()).arg("paxos").args(arguments).args(["--peers", &self.peers]))
    }

    fn status(&self) -> Vec<Value> {
        let ran = self.synod(&["status", "--json"]);
        ran.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Proposes at a node: how that ended, and what was shown.
    fn propose(&self, value: &str, node: usize) -> (Option<i32>, Vec<Value>) {
        let node = node.to_string();
        let ran =
            self.synod(&[&["propose", value, "--node", &node, "--json"][..], &AMPLE].concat());
        let lines = ran.out.lines().map(|line| serde_json::from_str(line).unwrap());
        (ran.code, lines.collect())
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.dir.path().join("log"));
            eprintln!("{}", log.unwrap_or_default());
        }
        let ids: Vec<_> = self.running.keys().copied().collect();
        ids.into_iter().for_each(|id| self.kill(id));
        crate::panics::assert_none_logged(self.dir.path());
    }
}

fn outcome(shown: &[Value]) -> &Value {
    let last = shown.last().unwrap();
    assert_eq!(last["event"], "outcome", "{last}");
    &last["value"]
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn one_value_is_chosen_once_and_for_ever_and_each_phase_is_shown() {
    let mut nodes = Nodes::start(&[]).await;
    let (code, shown) = nodes.propose("red", 1);
    assert_eq!((code, outcome(&shown)), (Some(0), &"red".into()), "{shown:?}");
    let place = |what: &dyn Fn(&Value) -> bool| shown.iter().position(what);
    let sent = |message: &'static str| {
        place(&move |line: &Value| line["event"] == "said" && line["message"] == message)
    };
    let received = |message: &'static str| {
        place(&move |line: &Value| line["event"] == "heard" && line["message"] == message)
    };
    let wrote = |record: &'static str| place(&move |line: &Value| line["record"] == record);
    // A proposer whose disk is slow is relieved by another.
    let relieved =
        place(&|line: &Value| line["message"] == "accept" && line["from"].as_u64() > Some(1));
    let phases = [
        wrote("propose"),
        sent("prepare"),
        received("promise"),
        sent("accept").into_iter().chain(relieved).min(),
        received("accepted"),
        wrote("acknowledge"),
    ];
    assert!(phases.iter().all(Option::is_some) && phases.is_sorted(), "{phases:?} of {shown:?}");
    assert_eq!(shown[sent("prepare").unwrap()]["to"], serde_json::json!([2, 3]));

    nodes.kill(1);
    let (code, shown) = nodes.propose("blue", 2);
    assert_eq!((code, outcome(&shown)), (Some(1), &"red".into()));
    nodes.kill(2);
    nodes.kill(3);
    assert_eq!(nodes.propose("green", 2).0, Some(5), "nobody is there");
    for id in 1..=3 {
        nodes.run(id).await;
    }
    for id in 1..=3 {
        let (code, shown) = nodes.propose("green", id);
        assert_eq!((code, outcome(&shown)), (Some(1), &"red".into()));
    }
    let output = until("all nodes answer", async || {
        Some(nodes.status())
            .filter(|output| output.iter().all(|output| output["reachable"] == true))
    })
    .await;
    assert!(output.iter().all(|output| output["chosen"] == "red"), "{output:?}");
    assert!(nodes.synod(&["status"]).out.contains("chosen \"red\""));
}

#[tokio::test]
async fn without_a_majority_the_outcome_is_unknown_and_asking_again_finds_it() {
    let mut nodes = Nodes::start(&["--learning", "one"]).await;
    nodes.kill(2);
    nodes.kill(3);
    // The node prepares once the proposal is on disk, which may take longer than the time limit.
    let mut limit_ms = 300_u64;
    until("it is seen to prepare", async || {
        let alone = nodes.synod(&["propose", "red", "--timeout-ms", &limit_ms.to_string()]);
        assert_eq!(alone.code, Some(4), "{alone:?}");
        assert!(alone.err.contains("ask again"), "{alone:?}");
        limit_ms *= 2;
        alone.out.contains("Prepare").then_some(())
    })
    .await;
    nodes.run(3).await;
    let (code, shown) = nodes.propose("blue", 3);
    let chosen = outcome(&shown);
    assert!(chosen == "red" || chosen == "blue", "red was proposed, and may be chosen: {chosen}");
    assert_eq!(code, Some(i32::from(chosen == "red")));
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_node_that_has_logged_serving_stops_gracefully() {
    let (dir, peers) = (tempfile::tempdir().unwrap(), peers(three_ports()));
    // A single signal would often miss a short gap.
    for _ in 0..30 {
        let mut command = synod(dir.path());
        command.args(["paxos", "node", "--peers", &peers, "--id", "1", "--dir", "node1"]);
        command.env("SYNOD_LOG", "info").stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().contains("serving")));
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(0));
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_stops_gracefully_and_refuses_another_groups_directory() {
    let mut nodes = Nodes::start(&[]).await;
    let mut child = nodes.running.remove(&3).unwrap();
    kill_process(Pid::from_raw(child.id() as i32).unwrap(), Signal::TERM).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0));
    let again = |arguments: &[&str]| {
        let mut command = synod(nodes.dir.path());
        command.args(["paxos", "node", "--peers", &nodes.peers, "--dir", "node3"]);
        run(command.args(arguments))
    };
    let other = again(&["--id", "3", "--learning", "few"]).expect_code(6);
    assert!(other.err.contains("nothing was changed"), "{other:?}");
    assert_eq!(again(&["--id", "2"]).code, Some(7), "its port is in use");
    assert_eq!(again(&["--id", "4"]).code, Some(2));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn up_starts_nodes_that_stop_with_it_and_know_the_outcome_when_they_come_back() {
    let dir = tempfile::tempdir().unwrap();
    let first = three_ports();
    let propose = |value: &str| {
        let asked = ["paxos", "propose", value, "--json", "--peers", &peers(first)];
        let ran = run(synod(dir.path()).args(asked));
        (ran.code, ran.out.lines().last().unwrap_or_default().to_owned())
    };
    // The decision must not depend on the working folder, so each start has its own.
    let up = |folder: &str| {
        std::fs::create_dir(dir.path().join(folder)).unwrap();
        let log = std::fs::File::options().create(true).append(true).open(dir.path().join("log"));
        let log = log.unwrap();
        let mut command = synod(dir.path());
        command.args(["paxos", "up", "--json", "--port", &first.to_string()]);
        command.current_dir(dir.path().join(folder)).stdout(log).spawn().unwrap()
    };
    for (value, code, starts) in [("red", 0, 3), ("blue", 1, 6)] {
        let mut child = up(value);
        let output = until("they choose", async || {
            let output = propose(value);
            (output.0 == Some(code)).then_some(output.1)
        });
        assert!(output.await.contains("\"value\":\"red\""));
        let seen = || std::fs::read_to_string(dir.path().join("log")).unwrap();
        let events = |name: &str| {
            let lines = seen();
            let lines = lines.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            lines.filter(|line| line["event"] == name).collect::<Vec<_>>()
        };
        let ended = events("ended").len();
        let last =
            until("all starts are told", async || events("started").into_iter().nth(starts - 1))
                .await;
        let last = last["pid"].as_i64().unwrap();
        kill_process(Pid::from_raw(last as i32).unwrap(), Signal::KILL).unwrap();
        until("its end is told", async || (events("ended").len() > ended).then_some(())).await;
        // The one that was killed may have been the only one that listened yet.
        let output =
            until("another answers", async || propose("blue").0.filter(|code| *code != 5)).await;
        assert_eq!(output, 1, "the others go on");
        kill_process(Pid::from_raw(child.id() as i32).unwrap(), Signal::TERM).unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(0));
        assert_eq!(propose(value).0, Some(5), "they are gone");
    }
}

#[test]
#[ignore = "ci: starts real processes"]
fn wrong_arguments_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let code = |arguments: &[&str]| run(synod(dir.path()).arg("paxos").args(arguments)).code;
    assert_eq!(code(&["propose"]), Some(2));
    assert_eq!(code(&["propose", "v", "--peers", "nonsense"]), Some(2));
    assert_eq!(code(&["propose", "v", "--peers", "1=127.0.0.1:1,1=127.0.0.1:2"]), Some(2));
    assert_eq!(code(&["propose", "v", "--peers", "1=127.0.0.1:1", "--node", "2"]), Some(2));
    assert_eq!(code(&["propose", "v", "--peers", "1=127.0.0.1:1"]), Some(5));
    assert_eq!(code(&["status", "--peers", "1=127.0.0.1:1"]), Some(5));
    assert_eq!(code(&["up", "--port", "65535"]), Some(2));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "nothing was changed");
}
