//! The state of a view change: the members of the next view, and the packets that each has from its
//! old view.
//!
//! The proposer sends its flush to all members of the next view, and each receiver joins by sending
//! its own. A node that has all flushes knows which packets of its current view exist, and requests
//! those that it lacks. A node that lacks none is ready. The next view begins when all are ready.
//! Any message sent in the next view proves that they were.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_engine::{NodeId, SmallSet};

use crate::{Flush, Member, Runs, ViewId};

/// A view change in progress.
#[derive(Clone, Hash)]
pub(crate) struct Change {
    pub(crate) next: ViewId,
    pub(crate) members: Arc<[Member]>,
    /// This node's index in the next view.
    pub(crate) own: usize,
    /// The latest flush of each member.
    flushes: Vec<Option<Arc<Flush>>>,
    /// Heartbeats since the change began.
    pub(crate) age: u32,
    /// Whether all flushes have arrived, which fixes the set of packets of the old view.
    pub(crate) is_closed: bool,
}

impl Change {
    /// Starts a change with this node's own flush. `None` if this node is not in the next view.
    pub(crate) fn new(flush: Flush, me: Member) -> Option<Self> {
        let own = flush.members.binary_search(&me).ok()?;
        let mut flushes = alloc::vec![None; flush.members.len()];
        let (next, members) = (flush.next, flush.members.clone());
        flushes[own] = Some(Arc::new(flush));
        Some(Self { next, members, own, flushes, age: 0, is_closed: false })
    }

    pub(crate) fn index(&self, node: NodeId) -> Option<usize> {
        self.members.binary_search_by_key(&node, |member| member.node).ok()
    }

    /// Stores a member's flush, unless the stored one shows more progress.
    pub(crate) fn record_flush(&mut self, index: usize, flush: Arc<Flush>) {
        let weight = |flush: &Flush| (flush.is_ready, flush.heard.count_ones());
        let last = self.flushes[index].as_deref().map(weight);
        if last.is_none_or(|last| last <= weight(&flush)) {
            self.flushes[index] = Some(flush);
        }
    }

    /// Updates and returns this node's own flush.
    pub(crate) fn own_flush(&mut self, is_ready: bool) -> Option<Arc<Flush>> {
        let heard = self.heard();
        let own = self.flushes[self.own].as_mut()?;
        if own.is_ready != is_ready || own.heard != heard {
            let own = Arc::make_mut(own);
            (own.is_ready, own.heard) = (is_ready, heard);
        }
        Some(own.clone())
    }

    /// A bit for each member whose flush has arrived.
    fn heard(&self) -> u32 {
        let indexes = self.flushes.iter().enumerate().filter(|(_, flush)| flush.is_some());
        indexes.map(|(index, _)| 1 << index).sum()
    }

    pub(crate) fn has_all(&self) -> bool {
        self.flushes.iter().all(Option::is_some)
    }

    /// Whether this node has declared itself ready.
    pub(crate) fn is_ready(&self) -> bool {
        self.flushes[self.own].as_ref().is_some_and(|own| own.is_ready)
    }

    pub(crate) fn all_ready(&self) -> bool {
        self.flushes.iter().all(|flush| flush.as_ref().is_some_and(|flush| flush.is_ready))
    }

    /// The members that come from `view`, with their flushes.
    fn fellows(&self, view: ViewId) -> impl Iterator<Item = (NodeId, &Flush)> {
        let flushes = self.members.iter().zip(&self.flushes);
        let flushes = flushes.filter_map(|(member, flush)| Some((member.node, flush.as_deref()?)));
        flushes.filter(move |(_, flush)| flush.view == view)
    }

    /// The members of the next view that come from `view`.
    pub(crate) fn arriving_from(&self, view: ViewId) -> Arc<[Member]> {
        let indexes = self.fellows(view).filter_map(|(node, _)| self.index(node));
        indexes.map(|index| self.members[index]).collect()
    }

    /// The first member from each of the views that merge. Empty if all members come from the same view.
    pub(crate) fn reporters(&self) -> SmallSet<NodeId> {
        let mut firsts = BTreeMap::new();
        for (member, flush) in self.members.iter().zip(&self.flushes) {
            if let Some(flush) = flush {
                firsts.entry(flush.view).or_insert(member.node);
            }
        }
        if firsts.len() > 1 { firsts.into_values().collect() } else { SmallSet::new() }
    }

    /// The reports, by members that come from `view`, of which packets they have from its member
    /// `of`.
    pub(crate) fn reports(&self, view: ViewId, of: usize) -> Vec<&Runs> {
        self.fellows(view).filter_map(|(_, flush)| flush.have.get(of)).collect()
    }

    /// Picks another member that has this packet. Successive values of `turn` rotate through them.
    pub(crate) fn holder(&self, view: ViewId, of: usize, number: u64, turn: u32) -> Option<NodeId> {
        let own = self.members[self.own].node;
        let has = |flush: &Flush| {
            flush.have.get(of).is_some_and(|has| number <= has.after || has.contains(number))
        };
        let holders = self.fellows(view).filter(|(node, flush)| *node != own && has(flush));
        let holders: Vec<_> = holders.map(|(node, _)| node).collect();
        holders.get(turn as usize % holders.len().max(1)).copied()
    }

    /// A subset of the members, including this node, that have all received each other's flushes.
    pub(crate) fn connected(&self) -> Vec<Member> {
        let receives_from = |one: usize, other: usize| {
            one == other
                || self.flushes[one].as_ref().is_some_and(|flush| flush.heard >> other & 1 == 1)
        };
        let mut indexes = alloc::vec![self.own];
        for index in (0..self.members.len()).filter(|index| *index != self.own) {
            if indexes
                .iter()
                .all(|other| receives_from(index, *other) && receives_from(*other, index))
            {
                indexes.push(index);
            }
        }
        indexes.sort_unstable();
        indexes.into_iter().map(|index| self.members[index]).collect()
    }
}

#[cfg(test)]
mod tests {
    use synod_engine::Incarnation;

    use super::*;

    #[test]
    fn members_that_cannot_reach_each_other_share_no_view() {
        let members: Arc<[_]> =
            (1..=4).map(|id| Member { node: NodeId(id), life: Incarnation(id) }).collect();
        let id = ViewId { number: 2, nonce: 0 };
        let flush = |heard| Flush {
            next: id,
            members: members.clone(),
            view: ViewId { number: 1, nonce: 0 },
            have: Vec::new(),
            heard,
            is_ready: false,
        };
        let mut change = Change::new(flush(1), members[0]).expect("a member");
        // The third and the fourth member cannot reach each other.
        for (index, heard) in [(1, 0b1111), (2, 0b0111), (3, 0b1011)] {
            change.record_flush(index, Arc::new(flush(heard)));
        }
        assert!(change.has_all());
        change.own_flush(false);
        assert_eq!(change.connected(), members[..3]);
    }
}
