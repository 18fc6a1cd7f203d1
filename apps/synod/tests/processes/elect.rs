//! `synod elect`: five copies of a command, of which one is active, while nodes are killed, stopped and cut off.
//!
//! The command writes its epoch to one file again and again, as it would write to a store. The file's order is
//! what truly happened.

#[cfg(target_os = "linux")]
mod address;
mod group;
mod key;
mod operation;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, UdpSocket};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use synod_network::{LinkState, Network};
use tempfile::TempDir;

use crate::cluster::{run, synod, three_ports, until};
use crate::signals;

const NODES: usize = 5;

/// Writes "epoch node" in a loop, and ignores SIGTERM.
const COMMAND: &str =
    r#"trap "" TERM; while :; do echo "$SYNOD_EPOCH $SYNOD_NODE" >> written; sleep 0.01; done"#;

/// The proxies between the nodes.
enum Links {
    Streams(Network),
    Datagrams(Datagrams),
}

/// Passes datagrams on between nodes, each way through a port of its own.
#[derive(Clone, Default)]
struct Datagrams {
    cut: Arc<Mutex<BTreeSet<(usize, usize)>>>,
}

impl Datagrams {
    /// Starts a proxy from `from` to `to`, which listens at `listens`. Returns the proxy's address.
    fn lead(&self, (from, to): (usize, usize), listens: SocketAddr) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let (address, cut) = (socket.local_addr().unwrap(), self.cut.clone());
        // The thread ends with the test process.
        std::thread::spawn(move || {
            let mut bytes = [0; 2_000];
            while let Ok(length) = socket.recv(&mut bytes) {
                if !cut.lock().unwrap().contains(&(from, to)) {
                    // Send errors are ignored, since the recipient may be dead.
                    socket.send_to(&bytes[..length], listens).ok();
                }
            }
        });
        address
    }
}

struct Nodes {
    dir: TempDir,
    algorithm: &'static str,
    links: Links,
    peers: BTreeMap<usize, String>,
    running: BTreeMap<usize, Child>,
}

impl Nodes {
    fn start(algorithm: &'static str) -> Self {
        let (first, second) = (three_ports(), three_ports());
        let ports = [first, first + 1, first + 2, second, second + 1];
        let listens = ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let nodes = (1..=NODES).zip(listens);
        let (links, found): (_, BTreeMap<(usize, usize), SocketAddr>) = match algorithm {
            "raft" | "paxos" | "zab" => {
                let network = Network::start().unwrap();
                let led = nodes.clone().map(|(to, at)| (to, network.forward_to(to, at).unwrap()));
                let led: Vec<_> = led.collect();
                let all =
                    (1..=NODES).flat_map(|from| led.iter().map(move |(to, at)| ((from, *to), *at)));
                let all = all.collect();
                (Links::Streams(network), all)
            }
            _ => {
                let links = Datagrams::default();
                let ways = (1..=NODES)
                    .flat_map(|from| nodes.clone().map(move |(to, at)| ((from, to), at)));
                let all = ways.map(|(way, at)| (way, links.lead(way, at))).collect();
                (Links::Datagrams(links), all)
            }
        };
        let peers = |from: usize| {
            let at = |(to, listens)| if to == from { listens } else { found[&(from, to)] };
            let peers = nodes.clone().map(|(to, listens)| format!("{to}={}", at((to, listens))));
            peers.collect::<Vec<_>>().join(",")
        };
        let peers = (1..=NODES).map(|from| (from, peers(from))).collect();
        let dir = tempfile::tempdir().unwrap();
        let mut nodes = Self { dir, algorithm, links, peers, running: BTreeMap::new() };
        (1..=NODES).for_each(|node| nodes.run(node, &["sh", "-c", COMMAND]));
        nodes
    }

    fn run(&mut self, node: usize, command: &[&str]) {
        let mut synod = synod(self.dir.path());
        synod.args(["elect", "--json", "--algorithm", self.algorithm, "--id", &node.to_string()]);
        synod.args(["--peers", &self.peers[&node], "--exec"]).args(command);
        let log = std::fs::File::options();
        let log = log.clone().create(true).append(true).open(self.log(node)).unwrap();
        let child = synod.stdout(Stdio::null()).stderr(log).spawn().unwrap();
        self.running.insert(node, child);
    }

    fn log(&self, node: usize) -> std::path::PathBuf {
        self.dir.path().join(format!("node{node}.log"))
    }

    fn events(&self, node: usize) -> Vec<Value> {
        let log = std::fs::read_to_string(self.log(node)).unwrap_or_default();
        log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// The epoch and leader that this node reported last.
    fn led(&self, node: usize) -> Option<(u64, usize)> {
        let events = self.events(node);
        let last = events
            .iter()
            .rfind(|events| events["event"] == "led" || events["event"] == "leaderless")?;
        Some((last["epoch"].as_u64()?, last["leader"].as_u64()? as usize))
    }

    /// The epoch and id of `leader`, if all nodes reported them last.
    fn led_all(&self, leader: usize) -> Option<(u64, usize)> {
        let leadership = self.led(leader).filter(|leadership| leadership.1 == leader);
        leadership.filter(|_| (1..=NODES).all(|node| self.led(node) == leadership))
    }

    /// The commands' writes in order, as epoch and node.
    fn written(&self) -> Vec<(u64, usize)> {
        let written = std::fs::read_to_string(self.dir.path().join("written")).unwrap_or_default();
        let parse = |line: &str| {
            let (epoch, node) = line.split_once(' ')?;
            Some((epoch.parse().ok()?, node.parse().ok()?))
        };
        written.lines().filter_map(parse).collect()
    }

    /// Waits until the command of one of `among` is active in a later epoch than `after`.
    async fn active(&self, among: &[usize], after: u64) -> (u64, usize) {
        until("another command is active", async || {
            let last = self.written().into_iter().rfind(|(epoch, _)| *epoch > after);
            last.filter(|(_, node)| among.contains(node))
        })
        .await
    }

    fn signal(&self, node: usize, signal: Signal) {
        signals::send(Pid::from_child(&self.running[&node]), signal).unwrap();
    }

    /// Cuts `part` off from the other nodes. An empty `part` heals the network.
    fn part(&self, part: &[usize]) {
        let ways = (1..=NODES).flat_map(|from| (1..=NODES).map(move |to| (from, to)));
        let cut =
            ways.filter(|(from, to)| !part.is_empty() && part.contains(from) != part.contains(to));
        match &self.links {
            Links::Streams(network) if part.is_empty() => network.heal(),
            Links::Streams(network) => network.cut(cut, LinkState::Hangs),
            Links::Datagrams(links) => *links.cut.lock().unwrap() = cut.collect(),
        }
    }

    /// The pids of the watchdog and the command of an epoch, if its node has reported them and they
    /// still run.
    fn pids(&self, (epoch, node): (u64, usize)) -> Option<[Pid; 2]> {
        let events = self.events(node);
        let watchdog =
            events.iter().find(|events| is_start(events, epoch))?["watchdog"].as_i64()?;
        let children = format!("/proc/{watchdog}/task/{watchdog}/children");
        let command = std::fs::read_to_string(children).ok()?.trim().parse().ok()?;
        Some([Pid::from_raw(watchdog as i32)?, Pid::from_raw(command)?])
    }

    /// Waits until a command runs in a later epoch than `after`: the epoch, its node, its watchdog and itself.
    async fn tenure(&self, after: u64) -> (u64, usize, [Pid; 2]) {
        until("a command runs under its watchdog", async || {
            let (epoch, node) = self.written().into_iter().rfind(|(epoch, _)| *epoch > after)?;
            Some((epoch, node, self.pids((epoch, node))?))
        })
        .await
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in 1..=NODES {
                let log = std::fs::read_to_string(self.log(node));
                eprintln!("== node {node}\n{}", log.unwrap_or_default());
            }
        }
        for child in self.running.values_mut() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
        crate::panics::assert_none_logged(self.dir.path());
    }
}

fn is_start(events: &Value, epoch: u64) -> bool {
    events["event"] == "started" && events["epoch"] == epoch
}

/// Each epoch is one node's, and once a later one has begun nothing is written in an earlier one.
fn assert_one_at_a_time(written: &[(u64, usize)]) {
    let owners: BTreeMap<_, _> = written.iter().copied().collect();
    assert!(written.iter().all(|(epoch, node)| owners[epoch] == *node), "an epoch of two");
    let back = written.windows(2).find(|pair| pair[1].0 < pair[0].0);
    assert_eq!(back, None, "a command wrote after its successor had begun");
}

/// Raft promises that one is active at a time: whatever befalls the leader's node, its command has stopped before the
/// next one starts. It ignores SIGTERM, too.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_command_of_a_leader_that_is_killed_stopped_or_cut_off_ends_before_the_next_begins() {
    let mut nodes = Nodes::start("raft");
    let all: Vec<_> = (1..=NODES).collect();
    let but =
        |node: usize| -> Vec<_> { all.iter().copied().filter(|other| *other != node).collect() };

    let (epoch, killed) = nodes.active(&all, 0).await;
    nodes.signal(killed, Signal::KILL);
    let (epoch, stopped) = nodes.active(&but(killed), epoch).await;
    nodes.running.remove(&killed).unwrap().wait().unwrap();
    nodes.run(killed, &["sh", "-c", COMMAND]);

    nodes.signal(stopped, Signal::STOP);
    let (epoch, parted) = nodes.active(&but(stopped), epoch).await;
    nodes.signal(stopped, Signal::CONT);
    until("the one that was stopped knows of its successor, or of a later reign", async || {
        nodes
            .led(stopped)
            .filter(|leadership| *leadership == (epoch, parted) || leadership.0 > epoch)
    })
    .await;

    nodes.part(&[parted]);
    nodes.active(&but(parted), epoch).await;
    nodes.part(&[]);
    assert_one_at_a_time(&nodes.written());
}

/// Neither the node nor its watchdog can act, so only the kernel can end the command.
#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_command_ends_in_time_although_its_node_and_its_watchdog_stall() {
    let nodes = Nodes::start("raft");
    let (old, stalled, [watchdog, _]) = nodes.tenure(0).await;
    // The node and the watchdog react to each other's silence, so both get the signal before any wait.
    // On a busy machine, the watchdog may just have ended with its lease.
    kill_process(watchdog, Signal::STOP).ok();
    nodes.signal(stalled, Signal::STOP);
    let others: Vec<_> = (1..=NODES).filter(|node| *node != stalled).collect();
    let (new, _) = nodes.active(&others, old).await;
    until("the successor has written for a while", async || {
        (nodes.written().iter().filter(|(epoch, _)| *epoch >= new).count() > 20).then_some(())
    })
    .await;

    nodes.signal(stalled, Signal::CONT);
    until("the old leader finds itself replaced", async || {
        nodes.led(stalled).filter(|(epoch, _)| *epoch >= new)
    })
    .await;
    assert_one_at_a_time(&nodes.written());
}

/// The bully algorithm treats unreachable nodes as dead, which gives the two leaders that `--help`
/// warns of.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn each_side_of_a_partition_elects_a_bully_with_its_own_epoch() {
    let nodes = Nodes::start("bully");
    // A partition that never saw the highest node would elect its own leader in a lower epoch.
    let (old, highest) = until("all follow the highest, whose command is active", async || {
        nodes.led_all(NODES).filter(|leadership| nodes.written().contains(leadership))
    })
    .await;
    nodes.part(&[4, 5]);
    let (new, other) = nodes.active(&[3], old).await;
    let both = until("both write", async || {
        let written = nodes.written();
        let first = written.iter().position(|(epoch, _)| *epoch == new)?;
        // The highest node may have started another epoch in its own part.
        let is_late = |(epoch, node): &&(u64, usize)| *node == highest && *epoch != new;
        let late = written[first..].iter().filter(is_late).count();
        (late > 10).then_some(written)
    })
    .await;
    let owners: BTreeMap<_, _> = both.iter().copied().collect();
    assert_eq!((highest, other, owners[&old], owners[&new]), (5, 3, 5, 3));

    nodes.part(&[]);
    until("the highest leads alone, in a later epoch", async || {
        nodes.led_all(NODES).filter(|(epoch, _)| *epoch > new)
    })
    .await;
}

/// All elections, each with its leader killed.
#[tokio::test]
async fn every_algorithm_replaces_a_leader_that_was_killed() {
    for algorithm in ["paxos", "zab", "ring", "lelann", "maximum"] {
        let mut nodes = Nodes::start(algorithm);
        let all: Vec<_> = (1..=NODES).collect();
        // Where the highest id wins, lower ones may lead until its messages arrive.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let (epoch, killed) = nodes.active(&all, 0).await;
        nodes.signal(killed, Signal::KILL);
        nodes.running.remove(&killed).unwrap().wait().unwrap();
        let rest: Vec<_> = all.into_iter().filter(|node| *node != killed).collect();
        nodes.active(&rest, epoch).await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_command_that_ends_takes_its_node_along_and_another_one_leads() {
    let mut nodes = Nodes::start("raft");
    let (epoch, first, [_, command]) = nodes.tenure(0).await;
    kill_process(command, Signal::KILL).unwrap();
    let node = nodes.running.get_mut(&first).unwrap();
    let status = until("its node ends", async || node.try_wait().unwrap()).await;
    nodes.running.remove(&first).unwrap().wait().unwrap();
    assert_eq!(status.code(), Some(1));
    let others: Vec<_> = (1..=NODES).filter(|node| *node != first).collect();
    nodes.active(&others, epoch).await;
    assert_one_at_a_time(&nodes.written());
}

/// A briefly paused node has its command stopped but stays in the group. The command runs again in
/// a later epoch.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_that_stood_still_for_a_moment_stays_and_some_command_runs_again() {
    let mut nodes = Nodes::start("raft");
    let all: Vec<_> = (1..=NODES).collect();
    let mut epoch = 0;
    for pause_ms in [700, 750, 800, 850] {
        let (active, leader) = nodes.active(&all, epoch).await;
        nodes.signal(leader, Signal::STOP);
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        nodes.signal(leader, Signal::CONT);
        // The pause may have been too short to stop the command.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut since =
            nodes.events(leader).into_iter().skip_while(|events| !is_start(events, active));
        if since.any(|events| events["event"] == "stopped") {
            epoch = active;
        }
    }
    nodes.active(&all, epoch).await;
    assert!(nodes.running.values_mut().all(|node| node.try_wait().unwrap().is_none()));
    assert_one_at_a_time(&nodes.written());
}

/// The command has children, and only its node is left to stop them.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_watchdog_that_is_killed_or_stands_still_takes_the_whole_command_along() {
    let mut nodes = Nodes::start("raft");
    let all: Vec<_> = (1..=NODES).collect();
    let wrapped = ["sh", "-c", r#"sh -c "$0"; true"#, COMMAND];
    for node in &all {
        nodes.signal(*node, Signal::KILL);
        nodes.running.remove(node).unwrap().wait().unwrap();
    }
    let last = nodes.written().last().map_or(0, |(epoch, _)| *epoch);
    for node in &all {
        nodes.run(*node, &wrapped);
    }
    let (epoch, _, [watchdog, _]) = nodes.tenure(last).await;
    kill_process(watchdog, Signal::KILL).unwrap();
    let (epoch, leader, [watchdog, _]) = nodes.tenure(epoch).await;
    signals::send(watchdog, Signal::STOP).unwrap();
    nodes.signal(leader, Signal::STOP);
    tokio::time::sleep(Duration::from_secs(2)).await;
    nodes.signal(leader, Signal::CONT);
    nodes.active(&all, epoch).await;
    until("the old one is gone", async || {
        let written = nodes.written();
        let tail = &written[written.len().saturating_sub(50)..];
        tail.iter().all(|(late, _)| *late > epoch).then_some(())
    })
    .await;
}

/// Else a watchdog that fails at once would leave the node without a process group to kill.
#[test]
#[ignore = "ci: starts real processes"]
fn a_command_begins_only_when_its_watchdog_lets_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = synod(dir.path());
    command.args(["watchdog", "--parent", &std::process::id().to_string(), "--", "touch", "ran"]);
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    std::thread::sleep(Duration::from_millis(300));
    assert!(!dir.path().join("ran").exists());
    drop(child.stdin.take());
    assert!(child.wait().unwrap().success() && dir.path().join("ran").exists());
}

#[test]
#[ignore = "ci: starts real processes"]
fn what_cannot_work_is_refused_before_anybody_votes() {
    let dir = tempfile::tempdir().unwrap();
    let refused = |arguments: &[&str]| {
        let peers = ["elect", "--peers", "1=127.0.0.1:1,2=127.0.0.1:2"];
        let ran = run(synod(dir.path()).args(peers).args(arguments)).expect_code(2);
        ran.err
    };
    assert!(refused(&["--id", "3"]).contains("does not name node 3"));
    assert!(refused(&["--id", "1", "--exec", "./nothing"]).contains("./nothing was not found"));
    assert!(refused(&["--id", "1", "--stop-ms", "600"]).contains("--stop-ms must be at most half"));
    assert!(refused(&["--id", "1", "--peers", "1=127.0.0.1:3"]).contains("twice"));
    assert!(refused(&["--id", "1", "--peers", "3=127.0.0.1:1"]).contains("that no other has"));
    for (flags, reason) in [
        ("--algorithm bully --priority 1", "--priority needs --algorithm raft"),
        ("--algorithm ring --join", "--join needs --algorithm raft"),
        ("--algorithm zab --address 192.0.2.1", "--address needs the lease"),
        ("--algorithm zab --planned-stop-ms 900 --exec true", "--planned-stop-ms needs the lease"),
        ("--address fe80::1", "link-local"),
        ("--address 2001:db8::1,2001:db8::1", "an address twice"),
        ("--address 127.0.0.9", "--address 127.0.0.9"),
        ("--planned-stop-ms 1 --exec true", "at least --stop-ms"),
        ("--stay", "--stay needs a command"),
        ("--check-command true", "--check-command needs a command"),
        ("--check-ms 100", "--check-node"),
        ("--join", "three or more nodes"),
    ] {
        let arguments: Vec<_> = ["--id", "1"].into_iter().chain(flags.split(' ')).collect();
        assert!(refused(&arguments).contains(reason), "{flags}");
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "nothing was changed");
}
