//! The flags and reports that imports share. An import has three steps: check, copy and compare.
//!
//! Reports go to standard output. With `--json` they go to standard error, so that standard output has
//! one object.

use std::fmt::Display;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};

use crate::exit::{Exit, Failure, Result};
use crate::output::print_json;
use crate::{note, outln};

/// Interval between reports of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of names that are printed for each kind of difference.
const MAX_NAMED: u64 = 10;

/// The flags of an import.
#[derive(Args, Debug)]
#[non_exhaustive]
pub struct MoveArgs {
    /// Only name the gaps between the source and the target. Exits with 1 if one needs consent
    #[arg(long)]
    pub check: bool,
    /// Only compare the source with the target. Exits with 1 if they differ
    #[arg(long, conflicts_with_all = ["check", "replace", "delete_extra"])]
    pub compare: bool,
    /// Copy despite these gaps, named as the check prints them
    #[arg(long, value_name = "GAP", value_delimiter = ',')]
    accept: Vec<String>,
    /// Replace the data of a rehearsal. If synod has anything that the source lacks, report it and stop
    #[arg(long)]
    replace: bool,
    /// Like --replace, and delete what only the target has
    #[arg(long)]
    pub delete_extra: bool,
    /// The source is still in use: report the differences, and exit with 0
    #[arg(long, conflicts_with = "check")]
    pub live: bool,
}

impl MoveArgs {
    /// Whether the target may have data.
    pub fn replaces(&self) -> bool {
        self.replace || self.delete_extra
    }

    /// Whether `--accept` names this gap.
    pub fn accepts(&self, gap: &str) -> bool {
        self.accept.iter().any(|accepted| accepted == gap)
    }

    /// Checks that `--accept` has only names among `gaps`.
    pub fn validate(&self, gaps: &[&str]) -> Result<()> {
        match self.accept.iter().find(|name| !gaps.contains(&name.as_str())) {
            Some(name) => Err(Failure::usage(format!(
                "--accept takes {}, and not {name:?}; nothing was changed",
                gaps.join(", ")
            ))),
            None => Ok(()),
        }
    }
}

/// Prints a line of a step's report.
pub fn report(is_json: bool, line: impl Display) {
    if is_json { note!("{line}") } else { outln!("{line}") }
}

/// The sum of a metric's series on a page in Prometheus's format. `None` if it has none.
pub fn metric(page: &str, name: &str) -> Option<u64> {
    let series = page.lines().filter_map(|line| line.strip_prefix(name));
    let values = series
        .filter(|rest| rest.starts_with([' ', '{']))
        .filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok());
    values.reduce(|sum, value| sum + value).map(|sum| sum as u64)
}

/// The results of a check. Each is printed when it is added.
#[derive(Debug)]
pub struct Findings<'a> {
    args: &'a MoveArgs,
    is_json: bool,
    pub gaps: Vec<Value>,
    /// The facts that could not be read.
    pub not_checked: Vec<String>,
    unaccepted: Vec<String>,
    obstacles: Vec<&'static str>,
}

impl<'a> Findings<'a> {
    /// Begins a check.
    pub fn new(args: &'a MoveArgs, is_json: bool) -> Self {
        let (gaps, not_checked, unaccepted, obstacles) = Default::default();
        Self { args, is_json, gaps, not_checked, unaccepted, obstacles }
    }

    /// Reports a fact that needs no consent.
    pub fn fact(&self, fact: impl Display) {
        report(self.is_json, format_args!("check: {fact}"));
    }

    /// Reports facts that could not be read. A repetition, as for each server of a cluster, is left out.
    pub fn not_checked(&mut self, what: impl Display) {
        let what = what.to_string();
        if !self.not_checked.contains(&what) {
            report(self.is_json, format_args!("not checked: {what}"));
            self.not_checked.push(what);
        }
    }

    /// Reports a gap that breaks clients or opens data, so that a copy needs consent.
    pub fn gap(&mut self, name: &str, what: impl Display, remedy: impl Display) {
        let is_accepted = self.args.accepts(name);
        if !is_accepted && !self.unaccepted.iter().any(|other| other == name) {
            self.unaccepted.push(name.into());
        }
        self.add(name, &what, &remedy, is_accepted);
    }

    /// Reports a gap that needs no consent.
    pub fn harmless_gap(&mut self, name: &str, what: impl Display, remedy: impl Display) {
        self.add(name, &what, &remedy, true);
    }

    /// Reports a gap with which no copy is possible.
    pub fn obstacle(&mut self, name: &'static str, what: impl Display, remedy: impl Display) {
        self.obstacles.push(name);
        self.add(name, &what, &remedy, false);
    }

    /// Checks data that needs `memory_bytes` against the budgets of `service` in a node's `metrics`.
    pub fn budgets(&mut self, metrics: Option<&str>, service: &str, memory_bytes: usize) {
        // The disk holds a snapshot and its successor.
        for (resource, needed) in [("memory", memory_bytes), ("disk", 2 * memory_bytes)] {
            let name = format!("synod_{service}_budget_{resource}_limit_bytes");
            match metrics.and_then(|metrics| metric(metrics, &name)) {
                Some(limit) if needed as u64 > limit => self.gap(
                    resource,
                    format!("the data needs about {needed} bytes of {resource}, and {service} is refused at {limit}"),
                    "Give the nodes more, or raise their [limits]",
                ),
                Some(_) => {}
                None => self.not_checked(format!("synod's {resource}, because its /metrics has no budget or cannot be read")),
            }
        }
    }

    fn add(&mut self, name: &str, what: &dyn Display, remedy: &dyn Display, is_accepted: bool) {
        report(self.is_json, format_args!("gap {name}: {what}. {remedy}."));
        let (what, remedy) = (what.to_string(), remedy.to_string());
        self.gaps
            .push(json!({ "name": name, "what": what, "remedy": remedy, "accepted": is_accepted }));
    }

    /// Ends the check. Returns the exit code of `--check`, or `None` if the copy may begin.
    pub fn conclude(self) -> Result<Option<Exit>> {
        let exit = self.decide()?;
        if self.args.check && self.is_json {
            print_json(&json!({ "gaps": self.gaps, "not_checked": self.not_checked }));
        }
        Ok(exit)
    }

    /// Like [`conclude`](Self::conclude), for a caller that prints the JSON itself.
    pub fn decide(&self) -> Result<Option<Exit>> {
        let refusal = if !self.obstacles.is_empty() {
            Some(format!("no copy is possible with {}", self.obstacles.join(", ")))
        } else if !self.unaccepted.is_empty() {
            let names = self.unaccepted.join(",");
            Some(format!("close the gaps, or consent with --accept {names}"))
        } else {
            None
        };
        match &refusal {
            Some(why) if !self.args.check => {
                return Err(Failure::new(Exit::NotDone, format!("{why}; nothing was changed")));
            }
            Some(why) => self.fact(why),
            None if self.gaps.is_empty() => self.fact("no gap was found"),
            None => self.fact("every gap is accepted"),
        }
        Ok(self.args.check.then_some(if refusal.is_some() { Exit::No } else { Exit::Done }))
    }
}

/// The result of comparing one key or node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Match {
    /// Both sides have it, with the same contents and metadata.
    Equal,
    /// The key or node is absent on one side, because its lease or session has ended.
    Expired,
    /// Both sides have it, and they differ.
    Different,
    /// Only the source has it.
    Missing,
    /// Only the target has it.
    Extra,
}

/// The key in JSON and the words for each [`Match`].
const VERDICTS: [(&str, &str); 5] = [
    ("equal", "equal"),
    ("expired", "expired"),
    ("different", "different"),
    ("missing", "only in the source"),
    ("extra", "only in synod"),
];

#[derive(Debug, Default)]
pub struct Comparison {
    counts: [u64; VERDICTS.len()],
    named: Vec<(Match, String)>,
}

impl Comparison {
    /// Counts the verdict on the key or node `name`.
    pub fn add(&mut self, verdict: Match, name: &[u8]) {
        self.counts[verdict as usize] += 1;
        if !matches!(verdict, Match::Equal | Match::Expired) && self.count(verdict) <= MAX_NAMED {
            self.named.push((verdict, format!("\"{}\"", name.escape_ascii())));
        }
    }

    /// The number of keys or nodes with this verdict.
    pub fn count(&self, verdict: Match) -> u64 {
        self.counts[verdict as usize]
    }

    /// The first names with this verdict, separated by commas.
    pub fn names(&self, verdict: Match) -> String {
        let named = self.named.iter().filter(|(own, _)| *own == verdict);
        let rest = (self.count(verdict) > MAX_NAMED).then_some("...");
        Vec::from_iter(named.map(|(_, name)| name.as_str()).chain(rest)).join(", ")
    }

    /// Whether both sides are equal, allowing for expiry.
    pub fn is_equal(&self) -> bool {
        self.named.is_empty()
    }

    /// Prints the differences and the counts.
    pub fn print(&self, is_json: bool) {
        for verdict in [Match::Different, Match::Missing, Match::Extra] {
            if self.count(verdict) > 0 {
                let (words, names) = (VERDICTS[verdict as usize].1, self.names(verdict));
                report(is_json, format_args!("compare: {words}: {names}"));
            }
        }
        let counts =
            self.counts.iter().zip(VERDICTS).map(|(count, (_, words))| format!("{count} {words}"));
        report(is_json, format_args!("compare: {}", Vec::from_iter(counts).join(", ")));
    }

    /// Prints the result of `--compare`, and returns its exit code.
    pub fn conclude(&self, args: &MoveArgs, is_json: bool) -> Exit {
        self.print(is_json);
        if is_json {
            print_json(&VERDICTS.iter().map(|(key, _)| *key).zip(self.counts).collect::<Value>());
        }
        if self.is_equal() || args.live { Exit::Done } else { Exit::No }
    }
}

/// Reports the progress of a long step on standard error.
#[derive(Debug)]
pub struct Progress {
    step: &'static str,
    unit: &'static str,
    done: usize,
    reported: Instant,
}

impl Progress {
    /// Begins `step`, whose work is counted in `unit`.
    pub fn new(step: &'static str, unit: &'static str) -> Self {
        Self { step, unit, done: 0, reported: Instant::now() }
    }

    /// Counts finished work.
    pub fn advance(&mut self, count: usize) {
        self.done += count;
        if self.reported.elapsed() >= PROGRESS_INTERVAL {
            note!("{}: {} {} so far", self.step, self.done, self.unit);
            self.reported = Instant::now();
        }
    }
}
