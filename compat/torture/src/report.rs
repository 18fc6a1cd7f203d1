//! The report, with its service as an enum.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_engines::EngineName;
use synod_kit::torture as current;

use crate::{Error, Kind, Outcome, Record, Result, Subject, Totals, Verdict};

/// The settings and results of a torture run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The version of the file format.
    pub version: u32,
    /// The version of the program.
    pub synod: String,
    /// The service under test.
    #[serde(default)]
    pub service: Subject,
    /// The replicated log in use. `None` for an external cluster, and for a service without nodes.
    pub engine: Option<EngineName>,
    /// Number of founding members, or of attached servers.
    pub nodes: u64,
    /// Number of storage nodes of the file system.
    #[serde(default)]
    pub storage_nodes: u64,
    /// The seed of the fault schedule.
    pub seed: u64,
    /// The enabled kinds of faults.
    pub kinds: Vec<Kind>,
    /// The requested kinds that are not possible here, each with the reason.
    pub skipped: BTreeMap<Kind, String>,
    /// Total running time, excluding the pauses between resumed runs.
    pub elapsed_ms: u64,
    /// The members of the group after the last round.
    pub members: Vec<u64>,
    /// The outcome of each round.
    pub rounds: Vec<Outcome>,
    /// Statistics and faults over time.
    pub record: Record,
}

impl Report {
    /// Reads the report in `dir`.
    ///
    /// # Errors
    /// If the file is missing, invalid or of another version.
    pub fn read(dir: &Path) -> Result<Self> {
        Self::of(current::Report::read(dir)?)
    }

    /// Names the service and the nodes that it runs on.
    #[must_use]
    pub fn title(&self) -> String {
        self.current().title()
    }

    /// The worst verdict of all rounds.
    #[must_use]
    pub fn verdict(&self) -> &Verdict {
        let current = self.current();
        let mut verdicts = self.rounds.iter().map(|round| &round.verdict);
        verdicts.find(|verdict| *verdict == current.verdict()).unwrap_or(&Verdict::Ok)
    }

    /// Total running time, excluding the pauses between resumed runs.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        Duration::from_millis(self.elapsed_ms)
    }

    /// Sums over all rounds.
    #[must_use]
    pub fn totals(&self) -> Totals {
        self.current().totals()
    }

    pub(crate) fn of(report: current::Report) -> Result<Self> {
        let current::Report {
            version,
            synod,
            service,
            engine,
            nodes,
            storage_nodes,
            seed,
            kinds,
            skipped,
            elapsed_ms,
            members,
            rounds,
            record,
        } = report;
        let known = Subject::ALL.into_iter().find(|(_, name, _)| *name == service);
        let (service, ..) =
            known.ok_or_else(|| Error::usage(format!("unknown service `{service}`")))?;
        Ok(Self {
            version,
            synod,
            service,
            engine,
            nodes,
            storage_nodes,
            seed,
            kinds,
            skipped,
            elapsed_ms,
            members,
            rounds,
            record,
        })
    }

    fn current(&self) -> current::Report {
        let Self {
            version,
            synod,
            service,
            engine,
            nodes,
            storage_nodes,
            seed,
            kinds,
            skipped,
            elapsed_ms,
            members,
            rounds,
            record,
        } = self.clone();
        let service = service.name().to_owned();
        current::Report {
            version,
            synod,
            service,
            engine,
            nodes,
            storage_nodes,
            seed,
            kinds,
            skipped,
            elapsed_ms,
            members,
            rounds,
            record,
        }
    }
}
