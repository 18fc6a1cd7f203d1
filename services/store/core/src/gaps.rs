//! The ranges in which a salvaged replica may have lost rows, and the proof that other nodes have them.
//!
//! A salvaged replica has a new incarnation, so it counts in no quorum until the round ends. A quorum
//! write survives that round unless a quorum of its owners have all lost it. Salvaged replicas therefore
//! compare their gaps, and keep the round from ending while too many of them overlap. A whole round
//! brings a write to all its owners, so an older one survives unless they have all lost it.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallMap};
use synod_gossip::tree::Span;

use crate::{Address, DiskIncarnation, Job, Layout, Level, Ring};

/// The first and the last [`position`] of a range of rows.
pub(crate) type Bounds = [u64; 2];

pub(crate) const EVERYTHING: Bounds = [0, u64::MAX];

/// A range in which rows may be lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Gap {
    pub(crate) bounds: Bounds,
    /// Whether a lost row may be younger than the last whole round.
    pub(crate) is_recent: bool,
}

impl Gap {
    /// The gap of a node about whose rows nothing is known.
    pub(crate) const TOTAL: Self = Self { bounds: EVERYTHING, is_recent: true };

    pub(crate) fn covers(&self, position: u64) -> bool {
        (self.bounds[0]..=self.bounds[1]).contains(&position)
    }

    /// The gap in an answer to [`QUERY`].
    pub(crate) fn to_numbers(self) -> [u64; 3] {
        [self.bounds[0], self.bounds[1], self.is_recent.into()]
    }

    pub(crate) fn from_numbers(&[first, last, is_recent]: &[u64; 3]) -> Self {
        Self { bounds: [first, last], is_recent: is_recent != 0 }
    }
}

/// Asks a replica for its gaps, which come back as `Outcome::Checksums`. No row has this address,
/// so older programs refuse with `NotReady`, as does a replica that was not salvaged.
pub(crate) const QUERY: Job = Job::Read(Address::END);

/// The first 8 bytes of an address.
pub(crate) fn position(keyspace: u8, hash: u64) -> u64 {
    u64::from(keyspace) << 56 | hash >> 8
}

pub(crate) fn of_partition(keyspace: u8, span: Span) -> Bounds {
    [*span.hashes().start(), *span.hashes().end()].map(|hash| position(keyspace, hash))
}

/// A replica's claim to have all rows of its predecessor, except in `ranges`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Gaps {
    pub(crate) predecessor: Option<DiskIncarnation>,
    /// The round for which the claim holds.
    pub(crate) round: u64,
    pub(crate) ranges: Vec<Gap>,
    /// Whether an operator has accepted that rows may be lost on all nodes.
    pub(crate) is_accepted: bool,
    /// Whether the replica may have lost a deletion that the other nodes forget in the next round.
    pub(crate) may_lack_old_deletion: bool,
}

impl Gaps {
    /// Whether `ring` expects the rows of the predecessor on `node`.
    pub(crate) fn follows(&self, node: NodeId, ring: &Ring) -> bool {
        self.predecessor.is_some() && ring.nodes.get(&node) == self.predecessor.as_ref()
    }

    /// The gaps in the rows that `ring` expects on `node`.
    pub(crate) fn under(&self, node: NodeId, ring: &Ring) -> &[Gap] {
        match self.round == ring.round && self.follows(node, ring) {
            true => &self.ranges,
            false => &[Gap::TOTAL],
        }
    }
}

/// Whether every node that has acknowledged some quorum write, including `node`, may have lost it.
pub(crate) fn may_hide_a_write(
    layout: &Layout,
    node: NodeId,
    reported: &SmallMap<NodeId, Vec<Gap>>,
) -> bool {
    layout.shares().any(|((keyspace, span), owners)| {
        let former = layout.former_owners(keyspace, span);
        let lost = former - owners.old;
        let quorum = Level::Quorum.of(layout.copies(keyspace)[0]);
        if lost.len() < quorum || !lost.meets(layout.one(node)) {
            return false;
        }

        // Nobody pulls a partition from a lost node that does not own it again.
        let gaps_of = |owner| match reported.get(&owner) {
            Some(gaps) if owners.new.meets(layout.one(owner)) => gaps.as_slice(),
            Some(_) | None => &[Gap::TOTAL],
        };
        let is_shared = |needed: usize, counts: &dyn Fn(&Gap) -> bool| {
            let lacks = |owner: &NodeId| gaps_of(*owner).iter().any(counts);
            lacks(&node) && layout.each(lost).filter(lacks).count() >= needed
        };

        // Ranges that overlap do so at the start of one of them.
        let [first, last] = of_partition(keyspace, span);
        let gaps = layout.each(lost).flat_map(gaps_of);
        gaps.filter(|gap| gap.bounds[0] <= last && first <= gap.bounds[1]).any(|gap| {
            let at = gap.bounds[0].max(first);
            is_shared(quorum, &|gap| gap.is_recent && gap.covers(at))
                || is_shared(former.len(), &|gap| gap.covers(at))
        })
    })
}
