//! The report of a torture run: a JSON file from which the run can resume, and an HTML page.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_engines::EngineName;
use synod_io::file::write_atomically;

use super::nemesis::Kind;
use super::round::Outcome;
use super::timeline::Record;
use super::verdict::Verdict;
use crate::torture::error::Result;
use crate::torture::run::Plan;

mod chart;
mod page;

/// The format version. No other version is written or read.
const VERSION: u32 = 1;

/// The settings and results of a torture run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The version of the file format.
    pub version: u32,
    /// The version of the program.
    pub synod: String,
    pub service: String,
    /// The replicated log in use. `None` for an external cluster, and for a service without nodes.
    pub engine: Option<EngineName>,
    /// Number of founding members, or of attached servers.
    pub nodes: u64,
    /// Number of nodes that store data without being members.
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
    pub rounds: Vec<Outcome>,
    /// Statistics and faults over time.
    pub record: Record,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Totals {
    pub rounds: u64,
    /// Number of completed calls.
    pub done: u64,
    /// Number of calls that certainly had no effect.
    pub not_done: u64,
    /// Number of calls with an unknown outcome.
    pub unknown: u64,
    /// Number of operations checked.
    pub judged: u64,
    /// The longest time from the end of the faults to recovery, in milliseconds.
    pub slowest_recovery_ms: u64,
}

impl Report {
    pub(crate) fn new(plan: &Plan) -> Self {
        let starts_nodes = plan.attached.is_empty() && plan.service.runs_on_nodes;
        let founders = if starts_nodes { plan.nodes } else { 0 };
        Self {
            version: VERSION,
            synod: plan.version.clone(),
            service: plan.service.name.into(),
            engine: starts_nodes.then_some(plan.engine),
            nodes: founders + plan.attached.len() as u64,
            storage_nodes: 0,
            seed: plan.seed,
            kinds: Vec::new(),
            skipped: BTreeMap::new(),
            elapsed_ms: 0,
            members: (1..=founders).collect(),
            rounds: Vec::new(),
            record: Record::default(),
        }
    }

    /// Enables `kinds`, except those for which `forbids` returns a reason.
    pub(crate) fn choose(&mut self, kinds: &[Kind], forbids: impl Fn(Kind) -> Option<String>) {
        self.skipped = kinds.iter().filter_map(|kind| Some((*kind, forbids(*kind)?))).collect();
        self.kinds = kinds.to_vec();
        self.kinds.retain(|kind| !self.skipped.contains_key(kind));
    }

    /// Reads the report in `dir`.
    /// Fails if the file is missing, invalid or of another version.
    pub fn read(dir: &Path) -> Result<Self> {
        let path = file(dir);
        let cannot = |why: String| {
            let what = format!("{} cannot be read: {why}", path.display());
            synod_cluster::Error::new(synod_cluster::Kind::Usage, what)
        };
        let bytes = std::fs::read(&path).map_err(|error| cannot(error.to_string()))?;
        let report: Self =
            serde_json::from_slice(&bytes).map_err(|error| cannot(error.to_string()))?;
        match report.version {
            VERSION => Ok(report),
            other => Err(cannot(format!(
                "its version is {other}, but this program reads version {VERSION}"
            ))
            .into()),
        }
    }

    /// Writes the JSON file and the HTML page to `dir`, each atomically.
    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let text = serde_json::to_string(self)?;
        write_atomically(&file(dir), text.as_bytes())?;
        write_atomically(&page(dir), page::render(self).as_bytes())
    }

    /// Names the service and the nodes that it runs on.
    pub fn title(&self) -> String {
        let (name, nodes) = (&self.service, self.nodes);
        match self.engine {
            Some(engine) if self.storage_nodes > 0 => {
                format!(
                    "{name} on {nodes} nodes and {} storage nodes, {engine}",
                    self.storage_nodes
                )
            }
            Some(engine) => format!("{name} on {nodes} nodes, {engine}"),
            None if nodes > 0 => format!("{name} on {nodes} external servers"),
            None => name.to_owned(),
        }
    }

    /// The worst verdict of all rounds.
    pub fn verdict(&self) -> &Verdict {
        let bad = |round: &&Outcome| !round.verdict.allows_next_round();
        let undecided = |round: &&Outcome| round.verdict != Verdict::Ok;
        let worst = self.rounds.iter().find(bad).or_else(|| self.rounds.iter().find(undecided));
        worst.map_or(&Verdict::Ok, |round| &round.verdict)
    }

    /// Total running time, excluding the pauses between resumed runs.
    pub fn elapsed(&self) -> Duration {
        Duration::from_millis(self.elapsed_ms)
    }

    pub fn totals(&self) -> Totals {
        let mut totals = Totals { rounds: self.rounds.len() as u64, ..Totals::default() };
        for second in &self.record.seconds {
            totals.done += u64::from(second.done);
            totals.not_done += u64::from(second.not_done);
            totals.unknown += u64::from(second.unknown);
        }
        for round in &self.rounds {
            totals.judged += round.operations;
            totals.slowest_recovery_ms = totals.slowest_recovery_ms.max(round.recovery_ms);
        }
        totals
    }
}

/// The path of the JSON report in `dir`.
pub fn file(dir: &Path) -> PathBuf {
    dir.join("report.json")
}

/// The path of the HTML page in `dir`.
pub fn page(dir: &Path) -> PathBuf {
    dir.join("report.html")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::torture::Subject;

    static SUBJECT: Subject = Subject::new("mock", "", || unreachable!("no run begins"));

    fn round(number: u64, verdict: Verdict) -> Outcome {
        let (from_ms, calm_ms, recovery_ms) = (0, 900, 100 * number);
        Outcome { number, from_ms, calm_ms, recovery_ms, operations: 5, unknown: 1, verdict }
    }

    #[test]
    fn a_report_that_was_written_can_be_read_and_the_worst_round_decides() {
        let dir = tempfile::tempdir().unwrap();
        let mut report = Report::new(&Plan {
            dir: dir.path().into(),
            version: "test".into(),
            program: None,
            greeds: Vec::new(),
            resume: false,
            service: &SUBJECT,
            flags: BTreeMap::new(),
            engine: EngineName::Zab,
            nodes: 5,
            attached: Vec::new(),
            kinds: Vec::new(),
            seed: 7,
            time: Duration::ZERO,
            round: Duration::ZERO,
            bound: Duration::ZERO,
            clients: 1,
            rate: 1,
            keys: 1,
        });
        let no_slow = |kind| (kind == Kind::Slow).then(|| "too slow".to_owned());
        report.choose(&[Kind::Kill, Kind::Slow], no_slow);
        assert_eq!((&report.kinds[..], report.skipped.len()), (&[Kind::Kill][..], 1));
        report.rounds.push(round(1, Verdict::Ok));
        assert_eq!(report.verdict(), &Verdict::Ok);
        report.rounds.push(round(2, Verdict::Undecided("a key".into())));
        assert_eq!(report.verdict().word(), "undecided");
        report.rounds.push(round(3, Verdict::Stalled("nobody <leads>".into())));
        report.write(dir.path()).unwrap();
        let read = Report::read(dir.path()).unwrap();
        assert_eq!(read.rounds, report.rounds);
        assert_eq!(read.verdict().word(), "stalled");
        assert_eq!((read.totals().judged, read.totals().slowest_recovery_ms), (15, 300));
        let page = std::fs::read_to_string(page(dir.path())).unwrap();
        assert!(page.contains("nobody &lt;leads&gt;") && !page.contains("http"));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2, "nothing else is left");
    }
}
