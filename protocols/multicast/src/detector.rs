//! Who is there: each member shows it at every heartbeat, and is missed after some without.
//!
//! Time is counted in this node's own heartbeats. A node that stood still has counted one at most when it goes on, and
//! does not take the others for dead. How long a silence means something is learned from those that ended: where the
//! network loses or delays much, it takes longer.

use alloc::collections::BTreeMap;

use crate::Member;

/// More silence than this is never borne: in heartbeats.
const LONGEST: u32 = 100;

/// After so many heartbeats, what was learned of a silence is one heartbeat less.
const FORGETS_EVERY: u32 = 50;

/// What was heard of each other member.
#[derive(Clone, Default, Hash)]
pub(crate) struct Detector {
    peers: BTreeMap<Member, Peer>,
}

#[derive(Clone, Copy, Default, Hash)]
struct Peer {
    /// Heartbeats since it was heard, or expected.
    silent: u32,
    /// How long it was silent before it was expected.
    missed: u32,
    /// The longest such time that ended.
    longest: u32,
    /// Heartbeats since that was looked at.
    age: u32,
    has_left: bool,
    /// Whether it is known to be in a later view without this node.
    has_moved_on: bool,
}

impl Detector {
    pub(crate) fn heard(&mut self, member: Member) {
        let peer = self.peers.entry(member).or_default();
        peer.longest = peer.longest.max(peer.silent).max(peer.missed).min(LONGEST / 2);
        (peer.silent, peer.missed) = (0, 0);
    }

    /// It said its last word.
    pub(crate) fn left(&mut self, member: Member) {
        self.peers.entry(member).or_default().has_left = true;
    }

    /// Records that a member is in a later view without this node. Waiting for its timeout would be useless.
    pub(crate) fn moved_on(&mut self, member: Member) {
        self.peers.entry(member).or_default().has_moved_on = true;
    }

    pub(crate) fn has_left(&self, member: Member) -> bool {
        self.peers.get(&member).is_some_and(|peer| peer.has_left)
    }

    /// These are members now, or are to be: silence counts anew.
    pub(crate) fn expect(&mut self, members: &[Member]) {
        for member in members {
            let peer = self.peers.entry(*member).or_default();
            (peer.missed, peer.silent) = (peer.missed.max(peer.silent), 0);
            peer.has_moved_on = false;
        }
    }

    /// A heartbeat passes.
    pub(crate) fn beat(&mut self, members: &[Member]) {
        for member in members {
            let peer = self.peers.entry(*member).or_default();
            peer.silent += 1;
            peer.age += 1;
            if peer.age >= FORGETS_EVERY {
                (peer.age, peer.longest) = (0, peer.longest.saturating_sub(1));
            }
        }
    }

    /// Whether it is to be left behind.
    pub(crate) fn is_missed(&self, member: Member, silent_heartbeats: u32) -> bool {
        self.peers.get(&member).is_some_and(|peer| {
            peer.has_left
                || peer.has_moved_on
                || peer.silent >= silent_heartbeats.max(2 * peer.longest)
        })
    }

    /// Forgets those who are none of these.
    pub(crate) fn keep(&mut self, is_known: impl Fn(Member) -> bool) {
        self.peers.retain(|member, _| is_known(*member));
    }
}

#[cfg(test)]
mod tests {
    use synod_engine::{Incarnation, NodeId};

    use super::*;

    #[test]
    fn who_is_often_silent_is_given_more_time() {
        let mut detector = Detector::default();
        let node = Member { node: NodeId(2), life: Incarnation(1) };
        let silence = |detector: &mut Detector| {
            let beats = (1..).find(|_| {
                detector.beat(&[node]);
                detector.is_missed(node, 4)
            });
            detector.heard(node);
            beats
        };
        assert_eq!(silence(&mut detector), Some(4));
        assert_eq!(silence(&mut detector), Some(8));
        (0..400).for_each(|_| {
            detector.beat(&[node]);
            detector.heard(node);
        });
        assert_eq!(silence(&mut detector), Some(4), "it is forgotten");
    }
}
