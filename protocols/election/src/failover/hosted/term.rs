//! A host's durable state: the latest term of each shard, and its last vote.

use alloc::borrow::Cow;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;
use synod_engine::quorum::Voters;

use super::{Layout, Loss, Placement};

/// Identifies and orders the terms of one shard.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Stamp {
    pub(super) epoch: u64,
    /// The number of changes within the epoch.
    pub(super) version: u64,
}

/// The leadership of a shard, as its primary last announced it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Term {
    pub(super) stamp: Stamp,
    /// The winner of the epoch; `None` in epoch 0.
    pub(super) primary: Option<NodeId>,
    /// Whether the primary has stopped for good in this epoch.
    pub(super) has_ended: bool,
    /// The host that should stand first after the end.
    pub(super) successor: Option<NodeId>,
    pub(super) is_safe: bool,
    pub(super) in_sync: Vec<NodeId>,
    pub(super) voters: Voters,
    /// The latest version of the layout that a primary has used for this term or an earlier one.
    pub(super) layout_version: u64,
    pub(super) loss: Option<Loss>,
}

impl Term {
    /// The term of a shard before its first election.
    pub(super) fn first(placement: &Placement) -> Self {
        Self {
            stamp: Stamp::default(),
            primary: None,
            has_ended: true,
            successor: None,
            is_safe: false,
            in_sync: Vec::new(),
            voters: Voters::new(placement.founders.iter().copied()),
            layout_version: 0,
            loss: None,
        }
    }

    /// The primary and its in-sync replicas.
    pub(super) fn holders(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.primary.into_iter().chain(self.in_sync.iter().copied())
    }

    /// Whether `host` has left the cluster. A layout that is older than the term is ignored.
    pub(super) fn has_left(&self, host: NodeId, layout: &Layout) -> bool {
        layout.version >= self.layout_version && !layout.hosts.contains(&host)
    }

    /// The hosts whose majority decides. These are the voters, unless too many of them have left
    /// the cluster to ever form a majority again.
    pub(super) fn electorate(&self, layout: &Layout) -> Cow<'_, Voters> {
        let remains = |voter: NodeId| !self.has_left(voter, layout);
        if self.voters.is_quorum(remains) {
            return Cow::Borrowed(&self.voters);
        }
        let rest: Voters = self.voters.iter().filter(|voter| remains(*voter)).collect();
        Cow::Owned(if rest.is_empty() { layout.hosts.iter().copied().collect() } else { rest })
    }
}

/// The only record type. Each record holds the whole durable state, so the log needs no snapshots.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Memory {
    /// The version of the layout that lists these shards.
    pub(super) layout_version: u64,
    pub(super) shards: Vec<ShardMemory>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(super) struct ShardMemory {
    pub(super) shard: u32,
    pub(super) term: Term,
    /// The epoch of this host's last vote.
    pub(super) voted: u64,
}

impl synod_engine::Record for Memory {
    fn checkpoint(&self) -> Option<u64> {
        Some(0)
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(primary) = self.primary else { return write!(f, "no primary yet") };
        write!(f, "{primary} in epoch {}.{}", self.stamp.epoch, self.stamp.version)?;
        write!(f, "{}", if self.has_ended { " (ended)" } else { "" })
    }
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Memory of layout {}", self.layout_version)?;
        self.shards.iter().try_for_each(|ShardMemory { shard, term, voted }| {
            write!(f, "; shard {shard}: {term}, voted in {voted}")
        })
    }
}
