//! The failure detector: a member is suspected after several heartbeats without a message from it.
//!
//! Time is counted in this node's own heartbeats. A paused node has counted at most one when it
//! resumes, so it does not suspect the others. The timeout adapts to earlier silences that ended:
//! it grows on a network with much loss or delay.

use synod_engine::SmallMap;

use crate::Member;

/// Upper bound of the adaptive timeout, in heartbeats.
const LONGEST: u32 = 100;

/// The longest recorded silence shrinks by one heartbeat after this many heartbeats.
const FORGETS_EVERY: u32 = 50;

/// The silence counters of each member.
#[derive(Clone, Default, Hash)]
pub(crate) struct Detector {
    peers: SmallMap<Member, Peer>,
}

#[derive(Clone, Copy, Default, Hash)]
struct Peer {
    /// Heartbeats since the peer's last message, or since `expect` reset the count.
    silent: u32,
    /// The peer's silence before `expect` reset the count, in heartbeats.
    missed: u32,
    /// The longest silence that ended, in heartbeats.
    longest: u32,
    /// Heartbeats since `longest` was last reduced.
    age: u32,
    has_left: bool,
    /// Whether the peer is known to be in a later view without this node.
    has_moved_on: bool,
}

impl Detector {
    pub(crate) fn record_contact(&mut self, member: Member) {
        let peer = self.peers.entry(member).or_default();
        peer.longest = peer.longest.max(peer.silent).max(peer.missed).min(LONGEST / 2);
        (peer.silent, peer.missed) = (0, 0);
    }

    /// Records that a member has left permanently.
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

    /// Restarts the timeouts of the members of a new or proposed view.
    pub(crate) fn expect(&mut self, members: &[Member]) {
        for member in members {
            let peer = self.peers.entry(*member).or_default();
            (peer.missed, peer.silent) = (peer.missed.max(peer.silent), 0);
            peer.has_moved_on = false;
        }
    }

    /// Counts a heartbeat.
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

    /// Whether a member should be removed from the view.
    pub(crate) fn is_missed(&self, member: Member, silent_heartbeats: u32) -> bool {
        self.peers.get(&member).is_some_and(|peer| {
            peer.has_left
                || peer.has_moved_on
                || peer.silent >= silent_heartbeats.max(2 * peer.longest)
        })
    }

    /// Forgets the members for which `is_known` is false.
    pub(crate) fn keep(&mut self, is_known: impl Fn(Member) -> bool) {
        self.peers.retain(|member, _| is_known(*member));
    }
}

#[cfg(test)]
mod tests {
    use synod_engine::{Incarnation, NodeId};

    use super::*;

    #[test]
    fn an_often_silent_member_gets_a_longer_timeout() {
        let mut detector = Detector::default();
        let node = Member { node: NodeId(2), life: Incarnation(1) };
        let silence = |detector: &mut Detector| {
            let beats = (1..).find(|_| {
                detector.beat(&[node]);
                detector.is_missed(node, 4)
            });
            detector.record_contact(node);
            beats
        };
        assert_eq!(silence(&mut detector), Some(4));
        assert_eq!(silence(&mut detector), Some(8));
        (0..400).for_each(|_| {
            detector.beat(&[node]);
            detector.record_contact(node);
        });
        assert_eq!(silence(&mut detector), Some(4), "it is forgotten");
    }
}
