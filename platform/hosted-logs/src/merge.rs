//! Recovery from a damaged majority: the intact records of all nodes are merged into one history
//! for each group, with which one node becomes a cluster of its own.
//!
//! The rules follow "Protocol-Aware Recovery for Consensus-Based Storage" (FAST 2018):
//!
//! 1. An entry is identified by index *and* epoch. Any copy with both may replace a damaged one.
//! 2. An entry enters the history only if no other can have been committed in its place.
//! 3. A lost record may have been a truncation, a checkpoint or a promise. What a node held before
//!    it says nothing about that node's log after it.
//! 4. An acknowledged entry is on a quorum. It can be missing unnoticed only if a whole quorum is
//!    absent or may have lost its last records.
//!
//! `steps` decodes the records, and `evidence` collects what all protocols share. `chain` applies
//! rule 2 to Raft and ZAB, and `instances` to Multi-Paxos.

mod chain;
mod evidence;
mod instances;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use synod_consensus::{Epoch, Index, Payload, Snapshot};
use synod_engine::{GroupId, NodeId};
use synod_engines::EngineName;
use synod_runtime::Identity;
use synod_runtime::force::ForceError;
use synod_runtime::survivor::{NewLog, SnapshotParts, Survivor};

use crate::history::History;
use crate::recovery::{check_cluster, check_stores_log, engine, only_voter, refused};
use evidence::{Evidence, Source};

/// Longest run of lost entries that is skipped. Each becomes an empty entry, which takes memory.
const MAX_SKIPPED: u64 = 1 << 20;

type Entries = BTreeMap<Index, (Epoch, Payload)>;

/// The treatment of intact entries that follow a lost one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum AfterLoss {
    /// Later entries are applied, and may have other results than they had.
    Continue,
    /// Later entries are left out, which gives a state that the cluster once had.
    Stop,
}

/// A merge that is worked out, and has changed nothing yet.
#[derive(Debug)]
pub struct Merge<'a> {
    founder: &'a Survivor,
    logs: Vec<NewLog<'a>>,
    snapshots: Vec<SnapshotParts>,
    pub merged: Vec<Merged>,
}

/// The merged history of one log, and what it lacks.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Merged {
    /// The name of the log's service. Directories of the first release name none.
    pub service: Option<String>,
    /// The last index in the snapshot with which the history starts.
    pub snapshot: Index,
    pub last: Index,
    /// The entries without a copy that is intact and known not to have been overwritten.
    pub lost: Vec<RangeInclusive<Index>>,
    /// The number of intact entries that are left out, because they follow a lost one.
    pub left_out: usize,
    /// A quorum of nodes that may have lost still later entries. Empty if there is none.
    pub uncertain: Vec<NodeId>,
}

impl Merged {
    /// Whether the history holds every acknowledged write.
    pub fn is_complete(&self) -> bool {
        self.lost.is_empty() && self.uncertain.is_empty()
    }
}

impl<'a> Merge<'a> {
    /// Plans to make `founder` the only member of a new cluster. The `others` are only read.
    /// Fails if the survivors do not belong together, or one is unusable. Nothing was changed.
    pub fn plan(
        founder: &'a Survivor,
        others: &'a [Survivor],
        after_loss: AfterLoss,
    ) -> Result<Self, ForceError> {
        let survivors = Vec::from_iter([founder].into_iter().chain(others));
        if survivors.len() > Evidence::MAX_SOURCES {
            let why = format!("at most {} directories can be merged", Evidence::MAX_SOURCES);
            return Err(ForceError::Refused(why));
        }
        survivors.iter().try_for_each(|survivor| check_cluster(survivor, founder))?;

        let mut plan =
            Self { founder, logs: Vec::new(), snapshots: Vec::new(), merged: Vec::new() };
        let mut histories = Vec::new();
        let groups: BTreeSet<_> = survivors.iter().flat_map(|one| one.log_groups()).collect();
        for group in groups {
            let named = survivors.iter().find(|survivor| survivor.kind(group).is_some());
            let source = *named.unwrap_or(&founder);
            let engine = engine(source, group)?;
            let sources = read(engine, group, &survivors)?;

            let mut is_intact = |snapshot: &Snapshot| {
                let parts = SnapshotParts::find(snapshot.blob, &survivors);
                parts.map(|parts| plan.snapshots.push(parts)).is_some()
            };
            let (history, merged) = merge(engine, &sources, &mut is_intact, after_loss);
            survivors.iter().try_for_each(|survivor| check_stores_log(survivor, &history))?;

            let service = source.kind(group).map(|kind| kind.service.clone());
            plan.merged.push(Merged { service, ..merged });
            histories.push((group, source, engine, history));
        }

        let voter =
            only_voter(founder, &Vec::from_iter(histories.iter().map(|(.., history)| history)))?;
        for (group, source, engine, history) in histories {
            // The snapshots are written from their parts, and not copied from `source`.
            let records = history.records(engine, &voter);
            plan.logs.push(NewLog { group, source, blob: None, records });
        }
        Ok(plan)
    }

    /// Rewrites the founder's directory. Returns its new identity, and the directory that keeps its
    /// old files.
    /// Errors: as [`Survivor::refound`].
    pub fn execute(&self) -> Result<(Identity, PathBuf), ForceError> {
        self.founder.refound_merged(&self.logs, &self.snapshots)
    }
}

fn read(
    engine: EngineName,
    group: GroupId,
    survivors: &[&Survivor],
) -> Result<Vec<Source>, ForceError> {
    let read = |survivor: &&Survivor| {
        let Identity { node, incarnation, .. } = *survivor.identity();
        let steps = steps::read(engine, &survivor.remains(group)).map_err(|why| {
            refused(survivor, &format!("has a record that this program cannot read: {why}"))
        })?;
        Ok(Source { node, incarnation, steps })
    };
    survivors.iter().map(read).collect()
}

/// Merges the copies of one log. `is_intact` is asked for the snapshots, newest first, until it
/// accepts one.
fn merge(
    engine: EngineName,
    sources: &[Source],
    is_intact: &mut dyn FnMut(&Snapshot) -> bool,
    after_loss: AfterLoss,
) -> (History, Merged) {
    let evidence = Evidence::of(sources);
    let snapshot = evidence.snapshots().find(|(snapshot, _)| is_intact(snapshot));
    let base = snapshot.map_or(Index::ZERO, |(snapshot, _)| snapshot.index);
    let (mut entries, end) = match engine {
        EngineName::Raft | EngineName::Zab => chain::resolve(engine, &evidence, base),
        EngineName::Paxos => instances::resolve(&evidence, base),
    };

    // A commit mark can prove entries of which no record is left.
    let end = end.max(evidence.committed);
    let lost = missing(&entries, base, end);
    let left_out = close_gaps(&mut entries, &lost, after_loss);

    let last = entries.keys().next_back().copied().unwrap_or(base);
    let uncertain = match engine {
        EngineName::Raft | EngineName::Zab => evidence.uncertain_quorum(end),
        EngineName::Paxos => instances::uncertain_quorum(&evidence, end),
    };
    let merged = Merged { service: None, snapshot: base, last, lost, left_out, uncertain };
    (History::merged(snapshot, entries, evidence.promised, evidence.memberships()), merged)
}

/// The ranges after `base` and up to `end` in which `entries` has nothing.
fn missing(entries: &Entries, base: Index, end: Index) -> Vec<RangeInclusive<Index>> {
    let mut ranges = Vec::new();
    let mut expected = base.next();
    for index in entries.keys().copied().chain([end.next()]) {
        if index > expected {
            ranges.push(expected..=Index(index.0 - 1));
        }
        expected = index.next();
    }
    ranges
}

/// Fills the `lost` ranges with empty entries, or cuts the history at one. Returns the number of
/// intact entries that were cut off.
fn close_gaps(
    entries: &mut Entries,
    lost: &[RangeInclusive<Index>],
    after_loss: AfterLoss,
) -> usize {
    for range in lost {
        let indexes = range.start().0..=range.end().0;
        let is_long = range.end().0 - range.start().0 >= MAX_SKIPPED;
        if after_loss == AfterLoss::Stop || is_long {
            return entries.split_off(range.start()).len();
        }

        // Later entries keep their indexes, which states use as ids. The epochs stay in order.
        let Some(&(epoch, _)) = entries.get(&range.end().next()) else { break };
        entries.extend(indexes.map(|index| (Index(index), (epoch, Payload::Noop))));
    }
    0
}
