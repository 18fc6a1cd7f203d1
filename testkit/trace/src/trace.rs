//! Merges many files into one trace and filters it.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::entry::{Entry, Writer};
use crate::merge::Merged;
use crate::moment::{Mark, Moment};
use crate::source::Source;
use crate::topic::Topic;

/// Number of entries read ahead to discover the nodes.
const LOOK_AHEAD: usize = 200;

/// Filter options for a trace. The default selects everything except [noise](Topic::is_noise).
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Topics to include. Empty means all except noise.
    pub topics: Vec<Topic>,
    /// Topics to exclude.
    pub not: Vec<Topic>,
    /// Nodes to include, such as `n1`. Empty means all.
    pub nodes: Vec<String>,
    pub since: Option<Mark>,
    pub until: Option<Mark>,
    /// Selects only this much time at the end of the trace. Overrides `since`.
    pub last: Option<Duration>,
    /// Whether to keep reading as the files grow.
    pub follow: bool,
}

/// Files that cannot be read, or not together.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unreadable(String);

/// Entries of many files, the earliest first.
pub struct Trace {
    filter: Filter,
    merged: Merged,
    /// The nodes whose logs are read.
    writers: Vec<String>,
    begin: Moment,
    since: Option<Moment>,
    until: Option<Moment>,
    is_over: bool,
}

impl Trace {
    /// Opens these files; `-` is standard input.
    /// Fails if a file cannot be read, or the files' time ranges do not overlap.
    pub fn open(files: &[PathBuf], filter: Filter) -> Result<Self, Unreadable> {
        let mut sources = Vec::new();
        for path in files {
            let source =
                if path == Path::new("-") { Source::standard_input() } else { Source::open(path) };
            sources.push(source.map_err(|error| Unreadable::file(path, &error))?);
        }
        let (begin, end) = (begin(&sources)?, end(&sources, files)?);
        let within = |mark: Mark| {
            mark.within(begin, end.filter(|_| !filter.follow).unwrap_or_else(Moment::now))
        };
        let (mut since, until) = (filter.since.map(within), filter.until.map(within));
        if let Some(length) = filter.last {
            let what = "--last needs files with timestamps; it does not work on standard input";
            let end = end.ok_or_else(|| Unreadable(what.into()))?;
            let length = length.as_nanos().try_into().unwrap_or(u64::MAX);
            since = Some(Moment(end.0.saturating_sub(length)));
        }
        if let Some(since) = since {
            for (source, path) in sources.iter_mut().zip(files) {
                source.skip_to(path, since).map_err(|error| Unreadable::file(path, &error))?;
            }
        }
        let writers = sources.iter().filter_map(|source| match &source.writer {
            Writer::Node(name) => Some(name.clone()),
            Writer::Simulation | Writer::Torture => None,
        });
        let writers = writers.collect();
        let merged = Merged::new(sources, filter.follow);
        Ok(Self { filter, merged, writers, begin, since, until, is_over: false })
    }

    /// The time of the first entry. 0 for simulations.
    pub fn begin(&self) -> Moment {
        self.begin
    }

    /// Returns the nodes known so far to appear in the trace.
    pub fn nodes(&mut self) -> Result<Vec<String>, Unreadable> {
        let mut nodes = self.writers.clone();
        if !self.filter.follow {
            let ahead =
                self.merged.look_ahead(LOOK_AHEAD).map_err(|error| Unreadable::some(&error))?;
            nodes.extend(ahead.cloned());
        }
        nodes.retain(|node| self.has_node(node));
        nodes.sort();
        nodes.dedup();
        Ok(nodes)
    }

    /// The next entry that passes the filter, if one is available.
    #[allow(clippy::should_implement_trait, reason = "there may be more after the last")]
    pub fn next(&mut self) -> Result<Option<Entry>, Unreadable> {
        while !self.is_over
            && let Some(entry) = self.merged.next().map_err(|error| Unreadable::some(&error))?
        {
            self.is_over = self.until.is_some_and(|until| entry.at > Some(until));
            if !self.is_over && self.has(&entry) {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// Whether more entries may arrive after `next` has returned `None`.
    pub fn may_grow(&self) -> bool {
        !self.is_over && self.merged.may_grow()
    }

    fn has_node(&self, node: &String) -> bool {
        self.filter.nodes.is_empty() || self.filter.nodes.contains(node)
    }

    fn has(&self, entry: &Entry) -> bool {
        let (Filter { topics, not, .. }, topic) = (&self.filter, entry.topic);
        let is_named = topics.contains(&topic) || (topics.is_empty() && !topic.is_noise());
        is_named
            && !not.contains(&topic)
            && entry.node.as_ref().is_none_or(|node| self.has_node(node))
            && self.since.is_none_or(|since| entry.at >= Some(since))
    }
}

/// Finds the `nodeN.log` files of `synod up` or `synod torture` in `dir`, their rotated
/// predecessors, and the torture's own log.
/// Fails if the directory cannot be read, or has no node logs.
pub fn logs_in(dir: &Path) -> Result<Vec<PathBuf>, Unreadable> {
    let entries = std::fs::read_dir(dir).map_err(|error| Unreadable::file(dir, &error))?;
    let is_log = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        // Rotated logs end in `.1`.
        let name = name.strip_suffix(".1").unwrap_or(name);
        let id = name.strip_prefix("node").and_then(|name| name.strip_suffix(".log"));
        id.is_some_and(|id| id.parse::<u64>().is_ok())
    };
    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).filter(is_log).collect();
    if files.is_empty() {
        return Err(Unreadable(format!("{} has no logs of nodes (nodeN.log)", dir.display())));
    }
    files.push(torture_log(dir));
    files.retain(|path| path.exists());
    files.sort();
    Ok(files)
}

/// The path of the log in which a torture run records its faults.
pub fn torture_log(dir: &Path) -> PathBuf {
    dir.join("torture.log")
}

/// Returns the start of the trace, which is 0 for simulations.
fn begin(sources: &[Source]) -> Result<Moment, Unreadable> {
    let simulations = sources.iter().filter(|source| source.writer == Writer::Simulation).count();
    if simulations == 0 {
        return Ok(sources.iter().filter_map(|source| source.begin).min().unwrap_or_default());
    }
    if simulations < sources.len() {
        let what =
            "a simulation and the nodes of a cluster have no time in common: show them separately";
        return Err(Unreadable(what.into()));
    }
    Ok(Moment::default())
}

/// Returns the last timestamp of all files, if known.
fn end(sources: &[Source], files: &[PathBuf]) -> Result<Option<Moment>, Unreadable> {
    let mut end = None;
    for (source, path) in sources.iter().zip(files) {
        end = end.max(source.end(path).map_err(|error| Unreadable::file(path, &error))?);
    }
    Ok(end)
}

impl Unreadable {
    fn file(path: &Path, error: &io::Error) -> Self {
        Self(format!("{} cannot be read: {error}", path.display()))
    }

    fn some(error: &io::Error) -> Self {
        Self::file(Path::new("a log"), error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the filtered trace of two nodes and a torture log.
    fn filtered(filter: Filter) -> String {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, lines: &[&str]| {
            let lines = lines.iter().map(|line| format!("2026-12-18T10:00:{line}\n"));
            std::fs::write(dir.path().join(name), lines.collect::<String>()).unwrap();
        };
        write(
            "node1.log",
            &["01Z  INFO synod_runtime::links: a", "04Z  INFO synod_runtime::disk: d"],
        );
        write(
            "node2.log",
            &["02Z  INFO synod_runtime::links: b", "05Z  INFO synod_runtime::links: e"],
        );
        write("torture.log", &["03Z  INFO synod::torture::timeline: c"]);
        let mut trace = Trace::open(&logs_in(dir.path()).unwrap(), filter).unwrap();
        assert!(trace.nodes().unwrap().iter().all(|node| ["n1", "n2"].contains(&&**node)));
        let mut filtered = String::new();
        while let Some(entry) = trace.next().unwrap() {
            filtered += &entry.text;
        }
        assert!(!trace.may_grow());
        filtered
    }

    #[test]
    fn filters_select_by_topic_node_and_time() {
        let mark = |text: &str| Some(text.parse().unwrap());
        let node = || vec!["n2".to_owned()];
        assert_eq!(filtered(Filter::default()), "abcde");
        assert_eq!(filtered(Filter { topics: vec![Topic::Links], ..Filter::default() }), "abe");
        assert_eq!(
            filtered(Filter { not: vec![Topic::Disk], nodes: node(), ..Filter::default() }),
            "bce"
        );
        assert_eq!(
            filtered(Filter { since: mark("10:00:02"), until: mark("3"), ..Filter::default() }),
            "bcd"
        );
        let last = Some(Duration::from_secs(1));
        assert_eq!(filtered(Filter { last, ..Filter::default() }), "de");
    }

    #[test]
    fn a_simulation_and_a_cluster_are_not_put_together() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["trace", "node1.log"].map(|name| dir.path().join(name));
        std::fs::write(&files[0], "   0.002190315 n4   start\n").unwrap();
        std::fs::write(&files[1], "2026-12-18T10:00:01Z  INFO synod: a\n").unwrap();
        let refused = Trace::open(&files, Filter::default()).err().unwrap();
        assert!(refused.to_string().contains("no time in common"), "{refused}");
    }
}
