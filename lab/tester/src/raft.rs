//! Checks Raft's invariants on the states that nodes report (figure 3 of the paper).
//!
//! The checks apply to programs that report `role` and `currentTerm`, and optionally `votedFor`,
//! `commitIndex` and `log`, which lists the term of each entry after `snapshotIndex`. They find a
//! bug at the step where it happens. Clients would notice it much later, or never.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::nemesis::Moment;
use crate::problem::Problem;

/// A node's report in a step.
#[derive(Clone, Copy)]
struct Report {
    node: usize,
    step: usize,
    term: u64,
}

/// The fields of a reported state that concern Raft.
pub(crate) struct View {
    pub(crate) node: usize,
    pub(crate) step: usize,
    pub(crate) term: u64,
    pub(crate) is_leader: bool,
    pub(crate) vote: Option<usize>,
    /// The number of entries that a snapshot has replaced.
    pub(crate) snapshot_index: u64,
    /// The terms of the entries after the snapshot.
    pub(crate) log: Option<Vec<u64>>,
    commit_index: Option<u64>,
}

impl View {
    /// Returns `None` for a state without a role and a term.
    pub(crate) fn of(node: usize, step: usize, state: &Map<String, Value>) -> Option<Self> {
        let number = |name| state.get(name).and_then(Value::as_u64);
        let text = |name| state.get(name).and_then(Value::as_str);
        let log = state.get("log").and_then(Value::as_array);
        Some(Self {
            node,
            step,
            term: number("currentTerm")?,
            is_leader: text("role")?.eq_ignore_ascii_case("leader"),
            vote: text("votedFor").and_then(|name| name.strip_prefix('n')?.parse().ok()),
            // The limit keeps sums of indexes from overflowing.
            snapshot_index: number("snapshotIndex").unwrap_or(0).min(u32::MAX.into()),
            log: log.and_then(|log| log.iter().map(Value::as_u64).collect()),
            commit_index: number("commitIndex"),
        })
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.snapshot_index + self.log.as_ref().map_or(0, Vec::len) as u64
    }

    /// The index of the last committed entry that the node has.
    pub(crate) fn committed(&self) -> u64 {
        self.commit_index.unwrap_or(0).min(self.last_index())
    }

    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        let offset = index.checked_sub(self.snapshot_index + 1)?;
        self.log.as_ref()?.get(offset as usize).copied()
    }
}

#[derive(Default)]
pub(crate) struct Invariants {
    /// Whether any node has reported a role and a term.
    pub(crate) has_reports: bool,
    /// The first report of a leader in each term.
    leaders: BTreeMap<u64, Report>,
    /// The term of each committed entry by its index, and the first report that it was committed.
    committed: BTreeMap<u64, (u64, Report)>,
    /// The last term in which each node voted for another node.
    votes: BTreeMap<usize, u64>,
}

impl Invariants {
    /// Checks the new state of a node. Returns the moment that it marks, if any.
    pub(crate) fn observe(&mut self, view: &View) -> Result<Option<Moment>, Box<Problem>> {
        let View { node, step, term, is_leader, .. } = *view;
        let report = Report { node, step, term };
        let mut moment = None;
        self.has_reports = true;

        if view.vote.is_some_and(|vote| vote != node) && self.votes.insert(node, term) != Some(term)
        {
            moment = Some(Moment::Voted);
        }
        if is_leader {
            let first = *self.leaders.entry(term).or_insert(report);
            if first.node != node {
                return Err(two_leaders(first, report));
            }
            moment = (first.step == step).then_some(Moment::Elected);
        }
        if view.log.is_none() || view.commit_index.is_none() {
            return Ok(moment);
        }
        self.check_log(view)?;

        let last = self.committed.last_key_value().map(|(index, (_, by))| (*index, by.term));
        let known = last.map_or(0, |(index, _)| index).max(view.snapshot_index);
        if is_leader && view.committed() > known && last.is_none_or(|(_, by)| by < term) {
            moment = Some(Moment::FirstCommit);
        }
        let new = (known + 1..=view.committed())
            .filter_map(|index| Some((index, (view.term_at(index)?, report))));
        self.committed.extend(new);
        Ok(moment)
    }

    /// Compares a node's log with the committed entries. An index and a term identify an entry.
    fn check_log(&self, view: &View) -> Result<(), Box<Problem>> {
        let View { node, step, term, is_leader, .. } = *view;
        for (&index, (entry, by)) in self.committed.range(view.snapshot_index + 1..) {
            let (name, text) = match view.term_at(index) {
                Some(own) if own == *entry => continue,
                // A deposed leader need not have what was committed in a later term.
                _ if is_leader && by.term <= term => (
                    "a leader lacks a committed entry",
                    format!("n{node} leads term {term} without that entry"),
                ),
                Some(own) if index <= view.committed() => (
                    "two entries are committed at one index",
                    format!("n{node} commits an entry of term {own} at index {index}"),
                ),
                _ => continue,
            };
            let commit = format!(
                "n{} commits index {index}, an entry of term {entry}, in term {}",
                by.node, by.term
            );
            let mut problem = Problem::violation(name, format!("{commit}. Later, {text}."), []);
            problem.steps = vec![(by.step, commit), (step, text)];
            return Err(problem);
        }
        Ok(())
    }
}

fn two_leaders(first: Report, second: Report) -> Box<Problem> {
    let term = first.term;
    let text = format!("n{} and n{} both lead term {term}.", first.node, second.node);
    let mut problem = Problem::violation("two leaders in one term", text, []);
    let step = |report: Report| (report.step, format!("n{} leads term {term}", report.node));
    problem.steps = vec![step(first), step(second)];
    problem
}
