//! Tracks whether a follower responds to its leader, and whether it is still a member.

use synod_consensus::{Index, Member};
use synod_engine::Incarnation;

/// Number of heartbeats still sent to a removed member, unless it acknowledges its removal sooner.
const REMOVAL_GRACE_HEARTBEATS: u32 = 40;

/// A leader's state for one follower, apart from replication progress.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Presence {
    /// The incarnation of the follower's directory, if the membership has it. This state does not
    /// apply to another incarnation.
    incarnation: Option<Incarnation>,
    /// Whether the follower responded since the last quorum check.
    responded: bool,
    /// Whether the follower responded in the interval before the last quorum check.
    responded_before: bool,
    leaving: Option<Leaving>,
}

/// A removed member that should still learn of its removal.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Leaving {
    /// The index of the entry that removed the member.
    since: Index,
    /// Heartbeats since the removal.
    age: u32,
}

impl Presence {
    /// Creates the state of a member that has not responded yet.
    pub fn of(member: &Member) -> Self {
        Self { incarnation: incarnation(member), ..Self::default() }
    }

    /// Whether this state belongs to `member`: the same incarnation, and not removed since.
    pub fn is(&self, member: &Member) -> bool {
        self.incarnation == incarnation(member) && !self.is_leaving()
    }

    pub fn record_response(&mut self) {
        self.responded = true;
    }

    pub(crate) fn responded_since_check(&self) -> bool {
        self.responded
    }

    /// Whether the follower responded in the current or the previous quorum check interval.
    pub fn is_responsive(&self) -> bool {
        // A check clears `responded`. Without the previous interval, every follower would seem
        // silent right after it.
        self.responded || self.responded_before
    }

    /// Starts a new quorum check interval.
    pub fn checked(&mut self) {
        self.responded_before = core::mem::take(&mut self.responded);
    }

    pub fn leave(&mut self, since: Index) {
        self.leaving.get_or_insert(Leaving { since, age: 0 });
    }

    /// Whether the follower was removed.
    pub fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }

    /// Counts a heartbeat. Returns whether a removed follower can be dropped: its commit index
    /// `knows` covers its removal, or the grace period is over.
    pub fn has_left(&mut self, knows: Index) -> bool {
        let Some(leaving) = &mut self.leaving else { return false };
        leaving.age += 1;
        knows >= leaving.since || leaving.age > REMOVAL_GRACE_HEARTBEATS
    }
}

fn incarnation(member: &Member) -> Option<Incarnation> {
    member.contact.as_ref().map(|contact| contact.incarnation)
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use synod_consensus::Contact;
    use synod_engine::NodeId;

    use super::*;

    fn member(incarnation: u64) -> Member {
        let (address, client_address) = (String::new(), String::new());
        let contact = Contact { incarnation: Incarnation(incarnation), address, client_address };
        Member { contact: Some(contact), ..Member::founder(NodeId(2)) }
    }

    #[test]
    fn a_new_incarnation_or_a_removed_member_is_a_different_follower() {
        let mut presence = Presence::of(&member(7));
        assert!(presence.is(&member(7)) && !presence.is(&member(8)));
        assert!(!presence.is(&Member::founder(NodeId(2))));
        presence.leave(Index(8));
        assert!(!presence.is(&member(7)));
    }

    #[test]
    fn a_follower_is_responsive_for_two_checks_after_it_answers() {
        let mut presence = Presence::default();
        let mut seen = |check: bool| {
            if check {
                presence.checked();
            } else {
                presence.record_response();
            }
            (presence.responded_since_check(), presence.is_responsive())
        };
        assert_eq!(seen(true), (false, false));
        assert_eq!(seen(false), (true, true));
        assert_eq!([seen(true), seen(true)], [(false, true), (false, false)]);
    }

    /// Raft's thesis §4.2.2 lets the leader stop sending to a removed member. The member should
    /// learn of its removal first, within a time limit.
    #[test]
    fn a_removed_member_is_dropped_once_it_knows_or_after_a_timeout() {
        let mut presence = Presence::default();
        assert!(!presence.has_left(Index(9)) && !presence.is_leaving());
        presence.leave(Index(8));
        presence.leave(Index(9));
        assert!(presence.is_leaving());
        let mut silent = presence.clone();
        assert!(!presence.has_left(Index(7)) && presence.has_left(Index(8)));
        let heartbeats = (1..).find(|_| silent.has_left(Index(7)));
        assert_eq!(heartbeats, Some(REMOVAL_GRACE_HEARTBEATS + 1));
    }
}
