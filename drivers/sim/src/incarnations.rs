//! The incarnation that each node expects of each peer. This models the handshake between peers.
//!
//! A node expects the first incarnation that it met, unless its membership names another. A wiped
//! node therefore counts in no quorum until its new incarnation is admitted, and stops counting
//! where that admission is undone.

use std::collections::BTreeMap;

use synod_engine::Incarnation;

use crate::restart::Wipe;

/// The incarnation of a node that was never wiped.
const FIRST: Incarnation = Incarnation::founder(0);

/// The incarnations that nodes expect of each other.
#[derive(Debug, Default)]
pub(crate) struct Incarnations {
    /// The current incarnations of wiped nodes.
    wiped: BTreeMap<u32, Wiped>,
    /// By observer and node: the incarnation met first, if it is not `FIRST`.
    met: BTreeMap<(u32, u32), Incarnation>,
    /// By observer and node: the incarnation that the observer's membership names.
    named: BTreeMap<(u32, u32), Incarnation>,
    /// Whether a membership may name the next incarnation of a node before that node is wiped.
    pub(crate) are_announced: bool,
}

#[derive(Clone, Copy, Debug)]
struct Wiped {
    times: u64,
    incarnation: Incarnation,
}

impl Incarnations {
    pub(crate) fn incarnation(&self, node: u32) -> Incarnation {
        self.wiped.get(&node).map_or(FIRST, |wiped| wiped.incarnation)
    }

    /// Gives a wiped node a new incarnation and clears its expectations. Like any other node, it
    /// then does not accept previously wiped peers.
    pub(crate) fn wipe(&mut self, node: u32, wipe: Wipe) {
        let incarnation = self.next(node, wipe);
        let times = self.times(node) + 1;
        self.wiped.insert(node, Wiped { times, incarnation });
        self.named.retain(|(observer, _), _| *observer != node);
        self.met.retain(|(observer, _), _| *observer != node);
    }

    /// The incarnation that a node would get if it were wiped now.
    pub(crate) fn next(&self, node: u32, wipe: Wipe) -> Incarnation {
        let name = 2 * (self.times(node) + 1);
        match wipe {
            Wipe::Repaired => Incarnation::newcomer(name),
            Wipe::Emptied => Incarnation::founder(name),
        }
    }

    #[inline]
    fn times(&self, node: u32) -> u64 {
        self.wiped.get(&node).map_or(0, |wiped| wiped.times)
    }

    /// Makes this node and all its peers accept each other's current incarnations.
    pub(crate) fn admit(&mut self, node: u32, nodes: u32) {
        for other in (0..nodes).filter(|other| *other != node) {
            self.met.insert((node, other), self.incarnation(other));
            self.met.insert((other, node), self.incarnation(node));
        }
    }

    /// Replaces the incarnations that the membership of `observer` names.
    pub(crate) fn set_named(
        &mut self,
        observer: u32,
        contacts: impl Iterator<Item = (u32, Incarnation)>,
    ) {
        self.named.retain(|(by, _), _| *by != observer);
        self.named.extend(contacts.map(|(node, incarnation)| ((observer, node), incarnation)));
    }

    /// Whether `node` has the incarnation that `observer` expects.
    pub(crate) fn knows(&self, observer: u32, node: u32) -> bool {
        if self.wiped.is_empty() && !self.are_announced {
            return true;
        }
        let pair = (observer, node);
        let meant = self.named.get(&pair).or_else(|| self.met.get(&pair)).copied();
        meant.unwrap_or(FIRST) == self.incarnation(node)
    }

    /// Whether `observer` refuses all messages from `node`, which was emptied but is not marked as
    /// a newcomer.
    #[inline]
    pub(crate) fn refuses(&self, observer: u32, node: u32) -> bool {
        let is_emptied =
            self.wiped.get(&node).is_some_and(|wiped| !wiped.incarnation.is_newcomer());
        is_emptied && !self.knows(observer, node)
    }

    /// A counter that changes when either node is wiped.
    #[inline]
    pub(crate) fn generation(&self, a: u32, b: u32) -> u64 {
        self.times(a) + self.times(b)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wiped_node_is_accepted_only_while_it_is_admitted() {
        let mut all = Incarnations::default();
        assert!(all.knows(0, 1));
        let before = all.generation(0, 1);
        all.wipe(1, Wipe::Repaired);
        assert!(!all.knows(0, 1) && !all.knows(2, 1));
        assert!(all.knows(1, 0) && all.knows(0, 2), "nodes that were not wiped are accepted");
        assert_ne!(all.generation(0, 1), before);
        assert!(all.incarnation(1).is_newcomer(), "a repaired directory shows");
        all.set_named(0, [(1, all.incarnation(1))].into_iter());
        assert!(all.knows(0, 1) && !all.knows(2, 1), "only the membership of node 0 names it");
        all.set_named(0, std::iter::empty());
        assert!(!all.knows(0, 1), "its admission was undone");
        all.set_named(0, [(1, FIRST)].into_iter());
        assert!(!all.knows(0, 1), "another incarnation is expected");
        all.admit(1, 3);
        assert!(all.knows(2, 1));
        all.wipe(1, Wipe::Repaired);
        assert!(!all.knows(2, 1));
        all.wipe(2, Wipe::Emptied);
        assert!(!all.knows(2, 1), "though it never met another");
        assert!(all.refuses(0, 2) && !all.refuses(0, 1), "only an emptied founder is refused");
    }
}
