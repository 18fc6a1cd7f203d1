//! Repeatedly kills the leader of a `synod elect` group. Measures the time until the failure is
//! detected, until a new leader exists, and until all nodes know it.
//!
//! Times are taken from the nodes' output. The nodes run on this machine, in their own directory.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Deserialize;
use serde_json::Value;
use synod_election::Leadership;
use synod_io::clock::now_us;
use synod_io::process::Child;
use synod_kit::bench::{Error, Result, Stop, stopped};
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// Timeout for the next report from a node.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct Plan {
    /// The executable that runs a node.
    pub program: PathBuf,
    /// The election algorithm, as named on that program's command line.
    pub algorithm: String,
    /// A free port for each node.
    pub ports: Vec<u16>,
    /// Number of times to kill the leader.
    pub rounds: u32,
    /// Silence after which a leader is replaced, in milliseconds.
    pub timeout_ms: u64,
}

/// Milliseconds from a kill until detection, until a new leader, and until all nodes know it.
pub type Times = [Histogram<u64>; 3];

/// Measures one algorithm, until all rounds are done or `stop` is set.
///
/// # Errors
/// If the nodes cannot be started or killed, or do not agree in time.
pub async fn measure(plan: &Plan, stop: &Stop) -> Result<Times> {
    let mut group = Group::start(plan)?;
    let mut times = [(); 3].map(|()| Histogram::<u64>::new(3).expect("three digits are enough"));
    tokio::select! {
        ended = rounds(plan, &mut group, &mut times) => ended?,
        () = stopped(stop) => {}
    }
    Ok(times)
}

/// Kills the leader again and again, and notes how long it took each time.
async fn rounds(plan: &Plan, group: &mut Group, times: &mut Times) -> Result<()> {
    for round in 0..plan.rounds {
        let old = group.agreed().await?;
        // Vary the kill time relative to the heartbeats.
        sleep(Duration::from_millis(plan.timeout_ms + u64::from(round) * 37 % plan.timeout_ms))
            .await;
        for (times, time) in times.iter_mut().zip(group.replace(old).await?) {
            times.saturating_record(time);
        }
    }
    Ok(())
}

/// A node's report of its current leader.
struct LeaderReport {
    node: u64,
    at_us: u64,
    leadership: Option<Leadership>,
}

/// The node processes of an election. They are killed on drop.
struct Group {
    program: PathBuf,
    arguments: Vec<String>,
    dir: PathBuf,
    running: BTreeMap<u64, Child>,
    /// The last leader reported by each running node.
    leaders: BTreeMap<u64, Option<Leadership>>,
    sender: mpsc::Sender<LeaderReport>,
    reports: mpsc::Receiver<LeaderReport>,
}

impl Group {
    fn start(plan: &Plan) -> Result<Self> {
        let Plan { program, algorithm, ports, timeout_ms, .. } = plan;
        let peers = ports.iter().zip(1..).map(|(port, id)| format!("{id}=127.0.0.1:{port}"));
        let peers = peers.collect::<Vec<_>>().join(",");
        let name = format!("synod-bench-{}-{algorithm}", std::process::id());
        let timeout_ms = timeout_ms.to_string();
        let arguments = ["elect", "--json", "--peers", &peers, "--algorithm", algorithm];
        let arguments =
            arguments.into_iter().chain(["--timeout-ms", &timeout_ms]).map(str::to_owned);
        let (sender, reports) = mpsc::channel(1_024);
        let mut group = Self {
            program: program.clone(),
            arguments: arguments.collect(),
            dir: std::env::temp_dir().join(name),
            running: BTreeMap::new(),
            leaders: BTreeMap::new(),
            sender,
            reports,
        };
        (1..=ports.len() as u64).try_for_each(|node| group.run(node))?;
        Ok(group)
    }

    fn run(&mut self, node: u64) -> Result<()> {
        let cannot = |error: std::io::Error| {
            Error::Processes(format!("node {node} cannot be started: {error}"))
        };
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).args(["--id", &node.to_string(), "--dir"]);
        command.arg(self.dir.join(format!("node{node}")));
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = Child::spawn(&mut command).map_err(cannot)?;
        let mut lines = child.take_stdout_lines().expect("standard output is piped");
        let sender = self.sender.clone();
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let json: Value = serde_json::from_str(&line).unwrap_or_default();
                // The line names no leader if there is none.
                let leadership = Leadership::deserialize(&json).ok();
                if let Some(at_us) = json["at_us"].as_u64()
                    && sender.send(LeaderReport { node, at_us, leadership }).await.is_err()
                {
                    return;
                }
            }
        });
        self.running.insert(node, child);
        self.leaders.insert(node, None);
        Ok(())
    }

    /// Receives the next report from a running node.
    async fn receive(&mut self) -> Result<LeaderReport> {
        loop {
            let report = timeout(TIMEOUT, self.reports.recv()).await.ok().flatten();
            let report = report.ok_or_else(|| {
                Error::NotDone("the nodes did not agree on a leader within a minute".into())
            })?;
            if let Some(leader) = self.leaders.get_mut(&report.node) {
                *leader = report.leadership;
                return Ok(report);
            }
        }
    }

    /// The leader and epoch that all running nodes agree on, if that leader is running.
    fn common(&self) -> Option<Leadership> {
        let first = (*self.leaders.values().next()?)?;
        let is_common = self.leaders.values().all(|leader| *leader == Some(first));
        (is_common && self.leaders.contains_key(&first.leader.0)).then_some(first)
    }

    /// Waits until all agree.
    async fn agreed(&mut self) -> Result<Leadership> {
        loop {
            if let Some(leadership) = self.common() {
                return Ok(leadership);
            }
            self.receive().await?;
        }
    }

    /// Kills the leader, then restarts it. Returns the milliseconds until detection, until a new
    /// leader, and until all nodes knew it.
    async fn replace(&mut self, old: Leadership) -> Result<[u64; 3]> {
        let mut leader = self.running.remove(&old.leader.0).expect("the leader is running");
        self.leaders.remove(&old.leader.0);
        let killed_us = now_us();
        leader.kill().await.map_err(|error| Error::Processes(error.to_string()))?;
        let (mut missed, mut led) = (None, None);
        let known = loop {
            let LeaderReport { node, at_us, leadership } = self.receive().await?;
            if leadership != Some(old) {
                missed.get_or_insert(at_us);
            }
            // If several nodes lead in turn, the last one counts.
            if leadership.is_some_and(|leadership| leadership.leader.0 == node) {
                led = Some(at_us);
            }
            if self.common().is_some_and(|leadership| leadership > old) {
                break at_us;
            }
        };
        self.run(old.leader.0)?;
        Ok([missed, led, Some(known)]
            .map(|at| at.unwrap_or(known).saturating_sub(killed_us) / 1_000))
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.running.clear();
        // Leftover files are harmless.
        std::fs::remove_dir_all(&self.dir).ok();
    }
}
