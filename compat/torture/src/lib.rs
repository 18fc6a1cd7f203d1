//! Deprecated: the harness is now `synod_kit::torture`, and each service declares its own subject.

mod report;
mod subject;

use std::path::PathBuf;
use std::time::Duration;

use synod_engines::EngineName;
use synod_harness::workload::Server;
use synod_kit::torture as current;
use tokio::sync::watch;

pub use current::{
    Error, Fault, Gap, Kind, Outcome, Record, Result, Second, Timeline, Totals, Verdict, file, page,
};
pub use report::Report;
pub use subject::Subject;

/// The settings of a torture run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The directory for the nodes' data and the report.
    pub dir: PathBuf,
    /// The program version, for the report.
    pub version: String,
    /// Whether to resume the run in `dir`.
    pub resume: bool,
    /// The service under test. A resumed run keeps its original service.
    pub service: Subject,
    /// The replicated log that the started nodes use.
    pub engine: EngineName,
    /// Number of founding members to start.
    pub nodes: u64,
    /// Servers of an external cluster to use instead of starting nodes.
    pub attached: Vec<Server>,
    /// The kinds of faults to inject.
    pub kinds: Vec<Kind>,
    /// The seed of the fault schedule and the client calls.
    pub seed: u64,
    /// Total running time, including the time before a resume.
    pub time: Duration,
    /// Duration of the fault phase of each round.
    pub round: Duration,
    /// Time limit for recovery after each fault phase.
    pub bound: Duration,
    /// Number of clients, each with one call in flight.
    pub clients: u64,
    /// Target rate of all clients together, in calls per second.
    pub rate: u64,
    /// Number of keys or files that the clients use at a time.
    pub keys: u64,
}

/// A torture run in progress.
pub struct Torture {
    current: current::Torture,
    report: Report,
}

impl Torture {
    /// Creates or reopens the cluster, starts the nodes, and waits until they are healthy.
    ///
    /// # Errors
    /// If the service does not support the plan, setup fails, or the cluster is not healthy within
    /// a minute. No fault has been injected then.
    pub async fn begin(plan: Plan) -> Result<Self> {
        Self::begin_with_storage_nodes(plan, 0).await
    }

    /// Like [`begin`](Self::begin), with this many storage nodes that hold all chunks of the file
    /// system. With none, the members hold them.
    ///
    /// # Errors
    /// As for `begin`.
    pub async fn begin_with_storage_nodes(plan: Plan, storage_nodes: u64) -> Result<Self> {
        let service = if plan.resume { Report::read(&plan.dir)?.service } else { plan.service };
        let flag = (storage_nodes > 0).then_some(("storage-nodes", storage_nodes));
        let plan = current::Plan {
            service: service.current(),
            flags: flag.into_iter().collect(),
            dir: plan.dir,
            version: plan.version,
            program: None,
            greeds: Vec::new(),
            resume: plan.resume,
            engine: plan.engine,
            nodes: plan.nodes,
            attached: plan.attached,
            kinds: plan.kinds,
            seed: plan.seed,
            time: plan.time,
            round: plan.round,
            bound: plan.bound,
            clients: plan.clients,
            rate: plan.rate,
            keys: plan.keys,
        };
        let current = current::Torture::begin(plan).await?;
        Ok(Self { report: Report::of(current.report().clone())?, current })
    }

    /// The live timeline of the run.
    #[must_use]
    pub fn timeline(&self) -> &Timeline {
        self.current.timeline()
    }

    /// The report of the rounds so far.
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Whether another round should run: time remains and no round has failed.
    #[must_use]
    pub fn has_next_round(&self) -> bool {
        self.current.has_next_round()
    }

    /// The old name of [`Torture::has_next_round`].
    #[deprecated(note = "renamed to `has_next_round`")]
    #[must_use]
    pub fn goes_on(&self) -> bool {
        self.has_next_round()
    }

    /// Runs the next round and writes the report. The round is shortened by a `stop` request or if
    /// little time remains.
    ///
    /// # Errors
    /// If the clients cannot reach any server, or the report cannot be written.
    pub async fn round(&mut self, stop: watch::Receiver<u32>) -> Result<&Outcome> {
        // A round that ran is part of the report even if the report could not be written.
        let ended = self.current.round(stop).await.map(drop);
        self.report = Report::of(self.current.report().clone())?;
        ended.map(|()| self.report.rounds.last().expect("a round has ended"))
    }

    /// Stops the nodes that this run started, and returns the report.
    pub async fn end(self) -> Report {
        self.current.end().await;
        self.report
    }
}
