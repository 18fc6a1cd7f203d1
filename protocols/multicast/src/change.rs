//! From one view to the next: who is to be in it, and what each of them has of the last one.
//!
//! Whoever proposes a view sends its own flush to all who are to be in it; who hears of it joins with one. When a node
//! has everybody's, it knows what anybody has of its present view, and asks for what it lacks. Who lacks nothing is
//! ready; when all are, the next view begins. One who hears somebody speak in it knows that all were.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_engine::NodeId;

use crate::{Flush, Member, Runs, ViewId};

/// The next view, as far as it has come.
#[derive(Clone, Hash)]
pub(crate) struct Change {
    pub(crate) next: ViewId,
    pub(crate) members: Arc<[Member]>,
    /// The place of this node in it.
    pub(crate) own: usize,
    /// What each said last.
    flushes: Vec<Option<Arc<Flush>>>,
    /// Heartbeats since it began.
    pub(crate) age: u32,
    /// Whether it is known what there is of the last view.
    pub(crate) is_closed: bool,
}

impl Change {
    /// A view that this node joins, with its own flush. `None` if it is not to be in it.
    pub(crate) fn new(flush: Flush, me: Member) -> Option<Self> {
        let own = flush.members.binary_search(&me).ok()?;
        let mut flushes = alloc::vec![None; flush.members.len()];
        let (next, members) = (flush.next, flush.members.clone());
        flushes[own] = Some(Arc::new(flush));
        Some(Self { next, members, own, flushes, age: 0, is_closed: false })
    }

    pub(crate) fn place(&self, node: NodeId) -> Option<usize> {
        self.members.binary_search_by_key(&node, |member| member.node).ok()
    }

    /// Takes in what a member says, unless it said more before.
    pub(crate) fn hear(&mut self, place: usize, flush: Arc<Flush>) {
        let weight = |flush: &Flush| (flush.is_ready, flush.heard.count_ones());
        let last = self.flushes[place].as_deref().map(weight);
        if last.is_none_or(|last| last <= weight(&flush)) {
            self.flushes[place] = Some(flush);
        }
    }

    /// What this node says now.
    pub(crate) fn speak(&mut self, is_ready: bool) -> Option<Arc<Flush>> {
        let heard = self.heard();
        let own = self.flushes[self.own].as_mut()?;
        if own.is_ready != is_ready || own.heard != heard {
            let own = Arc::make_mut(own);
            (own.is_ready, own.heard) = (is_ready, heard);
        }
        Some(own.clone())
    }

    /// A bit for each who was heard.
    fn heard(&self) -> u32 {
        let places = self.flushes.iter().enumerate().filter(|(_, flush)| flush.is_some());
        places.map(|(place, _)| 1 << place).sum()
    }

    pub(crate) fn has_all(&self) -> bool {
        self.flushes.iter().all(Option::is_some)
    }

    /// Whether this node has said that it is ready.
    pub(crate) fn is_ready(&self) -> bool {
        self.flushes[self.own].as_ref().is_some_and(|own| own.is_ready)
    }

    pub(crate) fn all_ready(&self) -> bool {
        self.flushes.iter().all(|flush| flush.as_ref().is_some_and(|flush| flush.is_ready))
    }

    /// Those who come from the same view, this node among them.
    fn fellows(&self, view: ViewId) -> impl Iterator<Item = (NodeId, &Flush)> {
        let flushes = self.members.iter().zip(&self.flushes);
        let flushes = flushes.filter_map(|(member, flush)| Some((member.node, flush.as_deref()?)));
        flushes.filter(move |(_, flush)| flush.view == view)
    }

    /// The members of the next view that come from `view`.
    pub(crate) fn arriving_from(&self, view: ViewId) -> Arc<[Member]> {
        let places = self.fellows(view).filter_map(|(node, _)| self.place(node));
        places.map(|place| self.members[place]).collect()
    }

    /// The first member from each of the views that merge. Empty if all members come from the same view.
    pub(crate) fn reporters(&self) -> BTreeSet<NodeId> {
        let mut firsts = BTreeMap::new();
        for (member, flush) in self.members.iter().zip(&self.flushes) {
            if let Some(flush) = flush {
                firsts.entry(flush.view).or_insert(member.node);
            }
        }
        if firsts.len() > 1 { firsts.into_values().collect() } else { BTreeSet::new() }
    }

    /// What any of them has of the packets of this member of the last view.
    pub(crate) fn reports(&self, view: ViewId, of: usize) -> Vec<&Runs> {
        self.fellows(view).filter_map(|(_, flush)| flush.have.get(of)).collect()
    }

    /// One who has this packet; another at each turn.
    pub(crate) fn holder(&self, view: ViewId, of: usize, number: u64, turn: u32) -> Option<NodeId> {
        let own = self.members[self.own].node;
        let has = |flush: &Flush| {
            flush.have.get(of).is_some_and(|has| number <= has.after || has.contains(number))
        };
        let holders = self.fellows(view).filter(|(node, flush)| *node != own && has(flush));
        let holders: Vec<_> = holders.map(|(node, _)| node).collect();
        holders.get(turn as usize % holders.len().max(1)).copied()
    }

    /// Some members, this one among them, who all hear each other.
    pub(crate) fn connected(&self) -> Vec<Member> {
        let hears = |one: usize, other: usize| {
            one == other || self.flushes[one].as_ref().is_some_and(|it| it.heard >> other & 1 == 1)
        };
        let mut places = alloc::vec![self.own];
        for place in (0..self.members.len()).filter(|place| *place != self.own) {
            if places.iter().all(|other| hears(place, *other) && hears(*other, place)) {
                places.push(place);
            }
        }
        places.sort_unstable();
        places.into_iter().map(|place| self.members[place]).collect()
    }
}

#[cfg(test)]
mod tests {
    use synod_engine::Incarnation;

    use super::*;

    #[test]
    fn who_does_not_hear_another_is_not_in_a_view_with_it() {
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
        // The third and the fourth do not hear each other.
        for (place, heard) in [(1, 0b1111), (2, 0b0111), (3, 0b1011)] {
            change.hear(place, Arc::new(flush(heard)));
        }
        assert!(change.has_all());
        change.speak(false);
        assert_eq!(change.connected(), members[..3]);
    }
}
