//! Checks the rules of Raft's snapshots (section 7 of the paper) on reported and stored states.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::elements;
use super::observed::{Checked, broken};

/// The most committed entries that may follow a snapshot.
const MAX_COMMITTED: u64 = 30;
/// The bytes that a node may store. The allowances cover what no snapshot can remove: entries that
/// may not be committed, the table of duplicates, and the appended text.
const BASE_BYTES: usize = 16_000;
const BYTES_PER_OPEN_ENTRY: usize = 500;
const BYTES_PER_CLIENT: usize = 200;
const BYTES_PER_REQUEST: usize = 20;

/// The part of a reported state that concerns the log.
#[derive(Clone, Default)]
struct Log {
    step: usize,
    snapshot_index: u64,
    snapshot_term: u64,
    commit_index: u64,
    /// The terms of the entries after the snapshot.
    terms: Vec<u64>,
}

impl Log {
    fn of(step: usize, state: &Map<String, Value>) -> Self {
        // The limit keeps sums of indexes from overflowing.
        let number = |name| state.get(name).and_then(Value::as_u64).unwrap_or_default();
        let terms = state.get("log").map(elements).unwrap_or_default();
        Self {
            step,
            snapshot_index: number("snapshotIndex").min(u32::MAX.into()),
            snapshot_term: number("snapshotTerm"),
            commit_index: number("commitIndex"),
            terms: terms.iter().filter_map(Value::as_u64).collect(),
        }
    }

    fn last_index(&self) -> u64 {
        self.snapshot_index + self.terms.len() as u64
    }
}

#[derive(Clone, Default)]
struct Node {
    log: Log,
    /// Whether the node has crashed since it reported `log`.
    has_crashed: bool,
    /// The size of each stored key with its value.
    stored_bytes: BTreeMap<String, usize>,
}

#[derive(Default)]
pub(super) struct Compaction {
    nodes: Vec<Node>,
    /// The terms that any log has had at each index.
    terms: BTreeMap<u64, BTreeSet<u64>>,
    highest_commit: u64,
    has_installed: bool,
    has_recovered: bool,
}

impl Compaction {
    pub(super) fn new(nodes: usize) -> Self {
        Self { nodes: vec![Node::default(); nodes], ..Self::default() }
    }

    pub(super) fn stored(&mut self, node: usize, key: &str, value: &Value) {
        // The protocol has no request that deletes a key, so null stands for that.
        let sizes = &mut self.nodes[node].stored_bytes;
        if value.is_null() {
            sizes.remove(key);
        } else {
            sizes.insert(key.to_owned(), key.len() + value.to_string().len());
        }
    }

    pub(super) fn crashed(&mut self, node: usize) {
        self.nodes[node].has_crashed = true;
    }

    pub(super) fn check_state(
        &mut self,
        node: usize,
        step: usize,
        state: &Map<String, Value>,
    ) -> Checked {
        let new = Log::of(step, state);
        let old = std::mem::replace(&mut self.nodes[node].log, new.clone());
        let has_crashed = std::mem::take(&mut self.nodes[node].has_crashed);
        self.highest_commit = self.highest_commit.max(new.commit_index);
        if new.terms != old.terms || new.snapshot_index != old.snapshot_index {
            for (index, term) in (new.snapshot_index + 1..).zip(&new.terms) {
                self.terms.entry(index).or_default().insert(*term);
            }
        }

        let describe = |log: &Log| {
            let Log { snapshot_index, commit_index, .. } = log;
            let text = format!(
                "n{node} has snapshotIndex {snapshot_index} and commitIndex {commit_index}, and its \
                 log ends at {}",
                log.last_index()
            );
            (log.step, text)
        };
        let wrong_term = self.wrong_term(&new);
        let Some((name, rule)) = self.broken_rule(&old, &new, has_crashed, wrong_term.as_deref())
        else {
            self.has_installed |= new.snapshot_index > old.last_index();
            self.has_recovered |= has_crashed && new.snapshot_index > 0;
            return Ok(());
        };
        broken(name, rule, [describe(&old), describe(&new)])
    }

    /// Explains a `snapshotTerm` that no log has had at the snapshot's index.
    fn wrong_term(&self, log: &Log) -> Option<String> {
        let Log { snapshot_index, snapshot_term, .. } = log;
        let terms =
            self.terms.get(snapshot_index).filter(|terms| !terms.contains(snapshot_term))?;
        let terms: Vec<_> = terms.iter().map(u64::to_string).collect();
        Some(format!(
            "Its `snapshotTerm` is {snapshot_term}, but entry {snapshot_index} has term {}. A \
             snapshot has the term of the last entry that it covers.",
            terms.join(" or ")
        ))
    }

    /// The name and the explanation of the first rule that a step breaks.
    fn broken_rule<'a>(
        &self,
        old: &Log,
        new: &Log,
        has_crashed: bool,
        wrong_term: Option<&'a str>,
    ) -> Option<(&'static str, &'a str)> {
        let index = new.snapshot_index;
        if index < old.snapshot_index && has_crashed {
            return Some((
                "a snapshot is lost",
                "A node must store a snapshot, also the leader's.",
            ));
        }
        if index < old.snapshot_index || (new.commit_index < old.commit_index && !has_crashed) {
            let rule = "A node must ignore a snapshot that covers only what it has committed.";
            return Some(("a node returns to an older state", rule));
        }
        if new.commit_index > index + MAX_COMMITTED {
            let rule = "At most 30 committed entries may follow the snapshot.";
            return Some(("the log is not compacted", rule));
        }
        if index > self.highest_commit {
            let rule = "No node has committed the last entry of that snapshot.";
            return Some(("a snapshot covers an uncommitted entry", rule));
        }
        if let Some(rule) = wrong_term {
            return Some(("a snapshot has the wrong term", rule));
        }

        // The remaining rules concern the old log's entries from the new snapshot's last one on.
        let offset = index.checked_sub(old.snapshot_index + 1).filter(|_| !has_crashed)?;
        let (term, rest) = old.terms.get(offset as usize..)?.split_first()?;
        // A conflict in the same step would leave an entry of another term in their place.
        if *term == new.snapshot_term
            && rest.len() > new.terms.len()
            && rest.starts_with(&new.terms)
        {
            let rule = "The log had the snapshot's last entry, so the entries after it must stay. \
                        The leader may have counted them.";
            return Some(("a snapshot deletes later entries", rule));
        }
        if *term != new.snapshot_term && !rest.is_empty() && rest.first() == new.terms.first() {
            let rule =
                "The log had another term at the snapshot's last entry, so all of it must go.";
            return Some(("conflicting entries outlive a snapshot", rule));
        }
        None
    }

    pub(super) fn check_storage(
        &self,
        node: usize,
        step: usize,
        clients: usize,
        requests: usize,
    ) -> Checked {
        let Node { log, stored_bytes, .. } = &self.nodes[node];
        let open = log.last_index().saturating_sub(log.commit_index.max(log.snapshot_index));
        let limit = BASE_BYTES
            + BYTES_PER_OPEN_ENTRY * open as usize
            + BYTES_PER_CLIENT * clients
            + BYTES_PER_REQUEST * requests;
        let bytes: usize = stored_bytes.values().sum();
        if bytes <= limit {
            return Ok(());
        }
        let text = format!("n{node} stores {bytes} bytes under {} keys", stored_bytes.len());
        let rule =
            format!("The limit is now {limit}. Store null for old entries and old snapshots.");
        broken("the stored state grows", &rule, [(step, text)])
    }

    pub(super) fn situations(&self) -> Vec<(&'static str, bool)> {
        vec![
            ("a node reports a `snapshotIndex` beyond the end of its log", self.has_installed),
            ("a node restarts from a snapshot", self.has_recovered),
        ]
    }
}
