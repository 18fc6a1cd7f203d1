//! A leader's followers, as far as all protocols treat them alike.

use alloc::vec::Vec;

use synod_consensus::{Member, Peer};
use synod_engine::{NodeId, SmallMap};

use crate::{Presence, Replica, Standing};

pub trait FollowerProgress {
    /// Whether the follower responds, and is still a member.
    fn presence(&self) -> &Presence;
    fn presence_mut(&mut self) -> &mut Presence;
    fn standing(&self) -> Standing;
    /// The last read round that the follower confirmed.
    fn round(&self) -> u64;
}

pub trait Followers {
    fn standing(&self, node: NodeId) -> Option<Standing>;
    /// The last read round that `node` confirmed, or 0.
    fn round(&self, node: NodeId) -> u64;
    /// Returns whether a quorum responded since the last check. If so, starts a new interval.
    fn check_quorum(&mut self, replica: &Replica) -> bool;
    /// Marks the followers that the current membership does not list.
    fn mark_removed(&mut self, replica: &Replica);
}

impl<P: FollowerProgress> Followers for SmallMap<NodeId, P> {
    fn standing(&self, node: NodeId) -> Option<Standing> {
        self.get(&node).map(P::standing)
    }

    fn round(&self, node: NodeId) -> u64 {
        self.get(&node).map_or(0, P::round)
    }

    fn check_quorum(&mut self, replica: &Replica) -> bool {
        let responded = |node| {
            let presence = self.get(&node).map(P::presence);
            node == replica.settings.node || presence.is_some_and(Presence::responded_since_check)
        };
        if !replica.members.quorum().is_quorum(responded) {
            return false;
        }

        self.values_mut().for_each(|progress| progress.presence_mut().checked());
        true
    }

    fn mark_removed(&mut self, replica: &Replica) {
        // A removed member still receives entries for a while. If it never learned of its removal,
        // it would keep campaigning (Raft's thesis §4.2.3).
        for (node, progress) in self {
            if !replica.members.current().contains(*node) {
                progress.presence_mut().leave(replica.members.since());
            }
        }
    }
}

/// Updates a leader's followers from the membership. `new` creates the progress of a member that
/// is new or has lost its data. A removed member is kept until it learns of its removal.
pub fn follow_members<P: FollowerProgress>(
    followers: &mut SmallMap<NodeId, P>,
    replica: &Replica,
    mut new: impl FnMut(&Member) -> P,
) {
    let members = replica.members.current();
    for member in members.iter().filter(|member| member.node != replica.settings.node) {
        if !followers.get(&member.node).is_some_and(|known| known.presence().is(member)) {
            followers.insert(member.node, new(member));
        }
    }
    followers.mark_removed(replica);
}

/// The status of the followers that are members. `installs` is true for one that receives a snapshot.
pub fn peers<P: FollowerProgress>(
    followers: &SmallMap<NodeId, P>,
    installs: impl Fn(NodeId, &P) -> bool,
) -> Vec<Peer> {
    let members = followers.iter().filter(|(_, progress)| !progress.presence().is_leaving());
    let peer = |(&node, progress): (&NodeId, &P)| {
        let Standing { matched, is_heard, .. } = progress.standing();
        Peer { node, matched, installs: installs(node, progress), heard: is_heard }
    };
    members.map(peer).collect()
}
