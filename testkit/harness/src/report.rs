//! Formats simulation results as tables and JSON, and saves shrunk failures.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use synod_sim::{Decisions, Kind, Report, Spread, Summary};

use crate::sim::{
    Budget, Found, InjectedBug, Runs, Shrunk, Subject, WRITE_ACKNOWLEDGED, shrink_while,
};

#[derive(Clone, Debug)]
pub struct Rows {
    pub headings: &'static [&'static str],
    pub rows: Vec<Vec<String>>,
}

/// The program that prints a report, so that printed commands can be run as shown.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    /// The name under which `synod` is invoked.
    pub program: &'static str,
    pub version: &'static str,
}

impl Program {
    /// The command that starts the lab at `link`, which contains no quotation mark.
    pub fn lab_command(self, link: &str) -> String {
        format!("{} lab --link '{link}'", self.program)
    }

    fn typed(self, command: &str) -> String {
        command.replacen("synod", self.program, 1)
    }
}

/// Tabulates how often a run reached each coverage point.
pub fn points(report: &Report) -> Rows {
    let rows = report.sometimes.iter().map(|(point, count)| vec![point.into(), count.to_string()]);
    Rows { headings: &["point", "times"], rows: rows.collect() }
}

pub fn as_json(report: &Report) -> Value {
    json!({
        "seed": report.seed,
        "sound": report.verdict.is_sound(),
        "kind": report.verdict.kind().name(),
        "verdict": report.verdict.to_string(),
        "events": report.events,
        "virtual_seconds": report.elapsed.as_secs_f64(),
        "trace_hash": format!("{:016x}", report.trace_hash),
        "points": report.sometimes.iter().collect::<BTreeMap<_, _>>(),
        "faults": report.counts.fields().into_iter().collect::<BTreeMap<_, _>>(),
    })
}

/// The mean and standard deviation as JSON.
pub fn spread(of: Spread) -> Value {
    json!({ "mean": of.mean(), "deviation": of.deviation() })
}

/// Writes the decisions of a run, and makes the directory for them.
pub fn write(file: &Path, decisions: &Decisions) -> io::Result<()> {
    let dir = file.parent().unwrap_or(Path::new("."));
    std::fs::create_dir_all(dir)?;
    std::fs::write(file, decisions.to_string())
}

/// A failure that was shrunk and saved to a file.
#[derive(Clone, Debug)]
pub struct Small {
    file: PathBuf,
    draws: usize,
    of: usize,
    events: u64,
    tried: usize,
}

impl Small {
    /// Shrinks the failure of `log` and writes it to `file`. Stops after `time` or when `goes_on`
    /// returns `false`. Returns `None` if the replay does not reproduce the failure.
    pub fn of(
        log: &Decisions,
        subjects: &[Subject],
        time: Duration,
        goes_on: &dyn Fn() -> bool,
        file: &Path,
    ) -> io::Result<Option<Self>> {
        let budget = Budget { runs: usize::MAX, time };
        let Some(Shrunk { run, tried }) = shrink_while(log, subjects, budget, goes_on) else {
            return Ok(None);
        };
        let small = run.decisions.as_ref().expect("it was replayed");
        write(file, small)?;
        let (draws, of, events) = (small.weight(), log.weight(), run.report.events);
        Ok(Some(Self { file: file.to_owned(), draws, of, events, tried }))
    }

    fn command(&self, program: Program) -> String {
        program.typed(&format!("synod sim run --trace --replay {}", self.file.display()))
    }

    pub fn as_json(&self, program: Program) -> Value {
        let Self { file, draws, of, events, tried } = self;
        json!({ "shrunk": { "file": file, "draws": draws, "of": of, "events": events, "runs": tried,
                            "command": self.command(program) } })
    }

    pub fn as_text(&self, program: Program) -> String {
        let Self { draws, of, events, tried, .. } = self;
        let command = self.command(program);
        format!(
            "  made small: {draws} of {of} draws are left, {events} events, found in {tried} runs: {command}"
        )
    }
}

/// A batch of runs and its results.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    pub runs: &'a Runs,
    pub summary: &'a Summary,
    /// Smaller runs of the first failures.
    pub small: &'a [Option<Small>],
    pub seconds: f64,
}

impl Batch<'_> {
    /// The expected coverage points that were not reached.
    pub fn missed(&self) -> Vec<&'static str> {
        self.summary.missed(&self.runs.of.points())
    }

    /// The most severe verdict among the runs. Sound runs that prove nothing are undecided.
    pub fn verdict(&self) -> Kind {
        if self.why_vacuous().is_some() { Kind::Undecided } else { self.summary.worst() }
    }

    /// Explains why a batch without failures proves nothing, if so.
    fn why_vacuous(&self) -> Option<&'static str> {
        if self.summary.runs == 0 {
            Some("no run was made")
        } else if self.summary.failures.is_empty() && self.missed().contains(&WRITE_ACKNOWLEDGED) {
            Some("no write was acknowledged; the service refuses them, or the runs are too short")
        } else {
            None
        }
    }

    /// Points, faults and mixes.
    pub fn tables(&self) -> [Rows; 3] {
        let summary = self.summary;
        let reached = summary.sometimes.iter().map(|(point, count)| (point, count.to_string()));
        let missed = self.missed().into_iter().map(|point| (point, "never".to_owned()));
        let points = reached.chain(missed).map(|(point, count)| vec![point.to_owned(), count]);
        let faults = summary.counts.fields().into_iter();
        let faults = faults.map(|(name, count)| vec![name.to_owned(), count.to_string()]);
        let spread = |of: Spread| format!("{:.0} ± {:.0}", of.mean(), of.deviation());
        let mixes = summary.mixes.iter().map(|(mix, tally)| {
            let counts = [(*mix).to_owned(), tally.runs.to_string(), tally.failures.to_string()];
            let spreads = [tally.events, tally.delivered, tally.virtual_seconds, tally.wall_ms];
            counts.into_iter().chain(spreads.map(spread)).collect()
        });
        [
            Rows { headings: &["point", "times"], rows: points.collect() },
            Rows { headings: &["what happened", "times"], rows: faults.collect() },
            Rows {
                headings: &[
                    "mix",
                    "runs",
                    "failures",
                    "events",
                    "delivered",
                    "virtual seconds",
                    "milliseconds",
                ],
                rows: mixes.collect(),
            },
        ]
    }

    /// The failures, how to see them again, and how fast it went.
    pub fn as_text(&self, program: Program) -> String {
        const ANY_TEXT: &str = "writing to a string cannot fail";
        let Self { runs, summary, small, seconds } = self;
        let (mut text, mut small) = (String::new(), small.iter());
        for report in &summary.failures {
            let command = program.typed(&runs.command(report.seed));
            writeln!(text, "{}: {report}", report.verdict.kind().name()).expect(ANY_TEXT);
            writeln!(text, "  run it again, with {}: {command}", program.version).expect(ANY_TEXT);
            let lab = program.lab_command(&runs.link(report.seed));
            writeln!(text, "  open it in the lab: {lab}").expect(ANY_TEXT);
            if let Some(small) = small.next().and_then(Option::as_ref) {
                writeln!(text, "{}", small.as_text(program)).expect(ANY_TEXT);
            }
        }
        let millions = summary.events as f64 / 1e6;
        let (runs, speed, failures) = (summary.runs, millions / seconds, summary.failures.len());
        write!(
            text,
            "{runs} runs, {millions:.1} M events in {seconds:.0} s ({speed:.2} M/s), {failures} failures"
        )
        .expect(ANY_TEXT);
        match (self.why_vacuous(), self.missed().len()) {
            (Some(why), _) => text + "; undecided: " + why,
            (None, missed @ 1..) if failures == 0 => {
                format!("{text}; coverage points not reached: {missed}")
            }
            (None, _) => text,
        }
    }

    pub fn as_json(&self, program: Program) -> Value {
        let summary = self.summary;
        let mixes = summary.mixes.iter().map(|(mix, tally)| {
            let fields = json!({
                "runs": tally.runs,
                "failures": tally.failures,
                "events": spread(tally.events),
                "delivered": spread(tally.delivered),
                "virtual_seconds": spread(tally.virtual_seconds),
                "wall_ms": spread(tally.wall_ms),
            });
            (*mix, fields)
        });
        let failures = summary.failures.iter().map(|report| {
            let mut failure = as_json(report);
            failure["lab"] = program.lab_command(&self.runs.link(report.seed)).into();
            failure
        });
        json!({
            "version": program.version,
            "runs": summary.runs,
            "events": summary.events,
            "seconds": self.seconds,
            "verdict": self.verdict().name(),
            "failures": failures.collect::<Vec<_>>(),
            "shrunk": self.small.iter().flatten().map(|it| it.as_json(program)).collect::<Vec<_>>(),
            "points": summary.sometimes.iter().collect::<BTreeMap<_, _>>(),
            "missed": self.missed(),
            "faults": summary.counts.fields().into_iter().collect::<BTreeMap<_, _>>(),
            "mixes": mixes.collect::<BTreeMap<_, _>>(),
        })
    }
}

/// An injected bug as a row: protocol, rule, meaning, seed, violated invariant, draws, events, seconds.
pub fn bug_as_row(bug: &InjectedBug, found: Option<&Found>, seconds: f64) -> Vec<String> {
    let meaning = bug.meaning().split(['(', ':', ';']).next().unwrap_or_default().trim();
    let mut row = vec![bug.of.to_string(), bug.rule().to_owned(), meaning.to_owned()];
    let Some(Found { report, small }) = found else {
        row.extend(["not found", "", "", ""].map(str::to_owned));
        row.push(format!("{seconds:.0}"));
        return row;
    };
    let small = small.as_ref().map(|small| {
        let draws = small.run.decisions.as_ref().map_or(0, Decisions::weight);
        (draws.to_string(), small.run.report.events.to_string())
    });
    let (draws, events) = small.unwrap_or_default();
    let broken = report.verdict.name();
    let broken = broken.trim_start_matches("safety: ").to_owned();
    row.extend([report.seed.to_string(), broken, draws, events, format!("{seconds:.0}")]);
    row
}

/// The result of the search for an injected bug, as JSON.
pub fn bug_as_json(bug: &InjectedBug, found: Option<&Found>, seconds: f64) -> Value {
    let shrunk = found.and_then(|found| found.small.as_ref()).map(|small| {
        let draws = small.run.decisions.as_ref().map(Decisions::weight);
        json!({ "draws": draws, "events": small.run.report.events, "runs": small.tried })
    });
    json!({
        "protocol": bug.of.name(),
        "rule": bug.rule(),
        "meaning": bug.meaning(),
        "seed": found.map(|found| found.report.seed),
        "broken": found.map(|found| found.report.verdict.name()),
        "verdict": found.map(|found| found.report.verdict.to_string()),
        "shrunk": shrunk,
        "seconds": seconds,
    })
}

#[cfg(test)]
mod tests;
