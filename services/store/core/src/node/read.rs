//! Gets and scans. All owners are asked, and the first R answers for each key are merged. A get
//! then repairs stale owners.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;
use synod_engine::NodeId;
use synod_gossip::tree::Span;

use super::calls::{Caller, seal};
use super::cluster::Cluster;
use super::poll::Poll;
use crate::layout::Nodes;
use crate::{Address, Deadline, Entry, Error, Job, Layout, Outcome, Range, Row};

#[derive(Clone, Debug)]
pub(super) struct Reading {
    subject: Subject,
    poll: Poll,
}

/// The target of a read, with the merged answers so far.
#[derive(Clone, Debug)]
enum Subject {
    Key {
        address: Address,
        row: Row,
        checksums: Vec<(NodeId, u64)>,
    },
    /// The range ends where the first replica's page did.
    Page {
        range: Range,
        prefix: Bytes,
        rows: BTreeMap<Address, Row>,
    },
}

/// An entry, with the deadline of each of its values.
type TimedEntry = (Entry, Vec<Option<Deadline>>);

impl Reading {
    pub(super) fn get(address: Address) -> Self {
        let subject = Subject::Key { address, row: Row::default(), checksums: Vec::new() };
        Self { subject, poll: Poll::default() }
    }

    pub(super) fn scan(keyspace: u8, prefix: Bytes, cursor: u64) -> Self {
        let mut range = Address::range(keyspace, Span::ALL);
        range.start.hash = cursor;
        Self {
            subject: Subject::Page { range, prefix, rows: BTreeMap::new() },
            poll: Poll::default(),
        }
    }

    pub(super) fn recount(&mut self, cluster: &mut Cluster, caller: &mut Caller) {
        caller.id = cluster.id();
        *self = match &self.subject {
            Subject::Key { address, .. } => Self::get(address.clone()),
            Subject::Page { range, prefix, .. } => {
                Self::scan(caller.keyspace, prefix.clone(), range.start.hash)
            }
        };
    }

    pub(super) fn replied(&mut self, cluster: &Cluster, from: NodeId, outcome: Outcome) {
        self.poll.count(&cluster.layout, from, &outcome);
        match (&mut self.subject, outcome) {
            (Subject::Key { row, checksums, .. }, Outcome::Row(theirs)) => {
                // Owners nearly always agree, and their rows then need no merge.
                let checksum = theirs.checksum();
                if checksums.is_empty() {
                    *row = theirs;
                } else if checksums.iter().all(|(_, merged)| *merged != checksum) {
                    row.merge(&theirs, cluster.config.rules);
                }
                checksums.push((from, checksum));
            }
            (Subject::Page { range, rows, .. }, Outcome::Rows(theirs, until)) => {
                for (address, row) in theirs {
                    rows.entry(address).or_default().merge(&row, cluster.config.rules);
                }
                range.end = range.end.clone().min(until);
                rows.split_off(&range.end);
            }
            // A refusal, which was counted.
            (Subject::Key { .. } | Subject::Page { .. }, _) => {}
        }
    }

    /// Advances the read. Returns whether it still waits for replies.
    pub(super) fn advance(&mut self, cluster: &mut Cluster, caller: &mut Caller) -> bool {
        let Self { subject, poll } = self;
        let up = if caller.is_overdue { Nodes::default() } else { cluster.up };
        let owners = subject.owners(&cluster.layout);
        poll.narrow(up);
        poll.ask(cluster, caller.id, owners & up, |_| subject.job());
        if caller.waits() {
            if subject.shortfall(&cluster.layout, caller, poll.done).is_none() {
                match subject.entries(cluster) {
                    Ok(entries) => caller.answer(cluster, entries, subject.cursor()),
                    Err(error) => caller.fail(cluster, error),
                }
            } else if let Some(short) = subject.shortfall(&cluster.layout, caller, poll.hopeful()) {
                let why = poll.explain(cluster, ('R', short), owners - poll.hopeful());
                caller.fail(cluster, Error::Unavailable(why));
            }
        }
        let Subject::Key { address, row, checksums } = subject else { return caller.waits() };
        let is_over = poll.awaited().is_empty();
        if is_over && checksums.windows(2).any(|pair| pair[0].1 != pair[1].1) {
            let merged = row.checksum();
            for (node, _) in checksums.iter().filter(|(_, theirs)| *theirs != merged) {
                cluster.notify(*node, Job::Merge([(address.clone(), row.clone())].into()));
            }
        }
        !is_over
    }
}

impl Subject {
    fn job(&self) -> Job {
        match self {
            Self::Key { address, .. } => Job::Read(address.clone()),
            Self::Page { range, prefix, .. } => Job::Scan(range.clone(), prefix.clone()),
        }
    }

    fn owners(&self, layout: &Layout) -> Nodes {
        match self {
            Self::Key { address, .. } => layout.owners_of(address).all(),
            Self::Page { .. } => layout.everybody.all(),
        }
    }

    fn shortfall(&self, layout: &Layout, caller: &Caller, nodes: Nodes) -> Option<(usize, usize)> {
        let keyspace = caller.keyspace;
        let of = |span| {
            layout.shortfall(keyspace, caller.tuning.r, layout.owners(keyspace, span), nodes)
        };
        match self {
            Self::Key { address, .. } => of(layout.partition(address)),
            Self::Page { .. } => layout.partitions().find_map(of),
        }
    }

    fn entries(&self, cluster: &Cluster) -> Result<Vec<TimedEntry>, Error> {
        match self {
            Self::Key { address, row, .. } => Ok([entry(cluster, address, row)?].into()),
            Self::Page { rows, .. } => {
                let entries = rows.iter().map(|(address, row)| entry(cluster, address, row));
                let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
                entries.retain(|(entry, _)| !entry.values.is_empty());
                Ok(entries)
            }
        }
    }

    fn cursor(&self) -> Option<u64> {
        let Self::Page { range: Range { start, end }, .. } = self else { return None };
        (end.keyspace == start.keyspace).then_some(end.hash)
    }
}

/// The part of a merged row that a client sees. Replicas expire values a little late, or not at all
/// without a majority, so the values that are past their deadlines are hidden here.
fn entry(cluster: &Cluster, address: &Address, row: &Row) -> Result<TimedEntry, Error> {
    let mut values = Vec::new();
    let mut deadlines = Vec::new();
    for (value, deadline_ms) in row.timed_values(cluster.layout.conflicts(address.keyspace)) {
        let deadline = deadline_ms.map(|unix_ms| deadline(cluster, unix_ms)).transpose()?;
        if deadline.is_none_or(|deadline| deadline.remaining_ms > 0) {
            values.push(value.clone());
            deadlines.push(deadline);
        }
    }
    let context = row.seen.context(seal(&cluster.layout, address));
    Ok((Entry { key: address.key.clone(), values, context }, deadlines))
}

fn deadline(cluster: &Cluster, unix_ms: u64) -> Result<Deadline, Error> {
    let now_ms = cluster.read_time_ms().ok_or_else(|| {
        Error::Unavailable(format!("node {} has not read its clock yet", cluster.config.node.0))
    })?;
    Ok(Deadline { unix_ms, remaining_ms: unix_ms.saturating_sub(now_ms) })
}
