//! Anti-entropy: this node pulls missing rows from one peer at a time. New owners get their data
//! the same way.
//!
//! A pull alternates between the two replicas, one job at a time. Hash-tree sums locate the ranges
//! that differ (local `Digest`, remote `Compare`). Within those, checksums identify the known rows
//! (local `List`, remote `Fetch`), and only the others are transferred (local `Merge`). Each range
//! is visited once, so a pull ends despite concurrent writes.

use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{Instant, NodeId, SmallMap};
use synod_gossip::tree::Span;

use super::cluster::Cluster;
use crate::gaps::{self, Gap};
use crate::layout::Nodes;
use crate::{Address, Job, Outcome, Range, Refusal};

/// Maximum number of spans compared in one job.
const SPANS_AT_ONCE: usize = 256;

/// Repair in one epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct Repair {
    pull: Option<Pull>,
    /// The peers from which this node has pulled everything that they had at the start of the
    /// epoch.
    pulled: Nodes,
    /// The gaps of the peers that were salvaged. Only a node with gaps asks for them.
    gaps: SmallMap<NodeId, Vec<Gap>>,
    /// The source of the last pull, and the time at which it ended.
    last: Option<(NodeId, Instant)>,
}

#[derive(Clone, Debug)]
struct Pull {
    source: NodeId,
    id: u64,
    deadline: Instant,
    /// The spans still to compare, with their keyspaces. The next one is last.
    spans: Vec<(u8, Span)>,
    /// The keyspace that is being compared.
    keyspace: u8,
    /// The differing ranges still to fetch, in order.
    ranges: Vec<Range>,
    /// The address up to which the local rows of `ranges` were listed.
    listed: Address,
    /// Whether the source was asked for its gaps, which is the last step.
    awaits_gaps: bool,
}

impl Repair {
    pub(super) fn is_done(&self, cluster: &Cluster) -> bool {
        (cluster.layout.everybody.all() - cluster.me() - self.pulled).is_empty()
    }

    /// Whether all pulls are done, and a write that this node has lost may still be missing.
    pub(super) fn leaves_gaps(&self, cluster: &Cluster) -> bool {
        if cluster.gaps.is_empty() || !self.is_done(cluster) {
            return false;
        }
        let mut reported = self.gaps.clone();
        reported.insert(cluster.config.node, cluster.gaps.clone());
        gaps::may_hide_a_write(&cluster.layout, cluster.config.node, &reported)
    }

    pub(super) fn is_pulling(&self) -> bool {
        self.pull.is_some()
    }

    pub(super) fn awaits(&self, id: u64) -> bool {
        self.pull.as_ref().is_some_and(|pull| pull.id == id)
    }

    /// Starts a pull: immediately if the round needs one, otherwise every `repair_ms`.
    pub(super) fn tick(&mut self, cluster: &mut Cluster) {
        self.pull.take_if(|pull| pull.deadline <= cluster.now);
        let (layout, me) = (cluster.layout.clone(), cluster.me());
        let pause = Duration::from_millis(cluster.config.repair_ms);
        let mut sources = cluster.up - me - self.pulled;
        if sources.is_empty() && self.last.is_some_and(|(_, at)| at + pause <= cluster.now) {
            sources = cluster.up - me;
        }
        let last = self.last.map_or(cluster.config.node, |(last, _)| last);
        let next = layout.each(sources).min_by_key(|node| (*node <= last, *node));
        let (None, Some(source)) = (&self.pull, next) else { return };
        let shared = layout
            .shares()
            .filter(|(_, it)| it.new.meets(me) && it.all().meets(layout.one(source)));
        let spans = shared.map(|(partition, _)| partition).collect();
        let (id, deadline, keyspace, ranges, listed) = Default::default();
        self.pull = Some(Pull {
            source,
            id,
            deadline,
            spans,
            keyspace,
            ranges,
            listed,
            awaits_gaps: false,
        });
        self.replied(cluster, Outcome::Stored);
    }

    pub(super) fn replied(&mut self, cluster: &mut Cluster, outcome: Outcome) {
        let Some(mut pull) = self.pull.take() else { return };
        let (here, there) = (cluster.config.node, pull.source);
        self.last = Some((there, cluster.now));
        let (node, job) = match outcome {
            Outcome::Checksums(numbers, _) if pull.awaits_gaps => {
                let gaps = numbers.as_chunks::<3>().0.iter().map(Gap::from_numbers);
                self.gaps.insert(there, gaps.collect());
                (here, None)
            }
            Outcome::Refused(Refusal::NotReady) if pull.awaits_gaps => (here, None),
            Outcome::Stored => (here, pull.next()),
            Outcome::Digest(digest) => (there, Some(Job::Compare(pull.keyspace, digest))),
            Outcome::Difference { finer, rows } => {
                pull.spans.extend(finer.into_iter().map(|span| (pull.keyspace, span)));
                pull.ranges =
                    rows.into_iter().map(|span| Address::range(pull.keyspace, span)).collect();
                pull.ranges.sort_by(|one, other| one.start.cmp(&other.start));
                (here, pull.next())
            }
            Outcome::Checksums(known, until) => {
                pull.listed = until.clone();
                (there, Some(Job::Fetch(clip(&pull.ranges, &(Address::FIRST..until)), known)))
            }
            Outcome::Rows(rows, until) => {
                pull.ranges = clip(&pull.ranges, &(until.min(pull.listed.clone())..Address::END));
                (here, if rows.is_empty() { pull.next() } else { Some(Job::Merge(rows)) })
            }
            // The pull is retried later, and rows already received are not fetched again.
            Outcome::Refused(_) | Outcome::Row(_) | Outcome::Clock(_) => return,
        };
        let needs_gaps = !cluster.gaps.is_empty() && cluster.layout.ring.lost.contains(&there);
        let (node, job) = match job {
            Some(job) => (node, job),
            None if needs_gaps && !pull.awaits_gaps => {
                pull.awaits_gaps = true;
                (there, gaps::QUERY)
            }
            None => return self.pulled |= cluster.layout.one(there),
        };
        let id = cluster.id();
        cluster.ask(node, id, job);
        self.pull = Some(Pull { id, deadline: cluster.deadline(), ..pull });
    }
}

impl Pull {
    /// The next job for the local replica; `None` if the pull is complete.
    fn next(&mut self) -> Option<Job> {
        if !self.ranges.is_empty() {
            return Some(Job::List(self.ranges.clone()));
        }
        let (keyspace, _) = *self.spans.last()?;
        self.keyspace = keyspace;
        let spans = core::iter::from_fn(|| self.spans.pop_if(|(of, _)| *of == keyspace));
        Some(Job::Digest(keyspace, spans.map(|(_, span)| span).take(SPANS_AT_ONCE).collect()))
    }
}

fn clip(ranges: &[Range], to: &Range) -> Vec<Range> {
    let clipped = |it: &Range| (&it.start).max(&to.start).clone()..(&it.end).min(&to.end).clone();
    ranges.iter().map(clipped).filter(|range| !range.is_empty()).collect()
}
