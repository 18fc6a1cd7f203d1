//! The membership of a replicated log, and changes to it.
//!
//! A [`Membership`] is the complete list of members at one moment. The log carries such lists as
//! entries. A [`Change`] is an operator's request. [`Membership::changed`] applies changes to a
//! membership.
//!
//! An *arbiter* votes but stores no log. It counts in elections and in the size of every majority,
//! but never towards committing an entry. Not every kind of log supports arbiters.
//!
//! Next: [`crate::Request::Change`].

mod change;
mod follow;

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use synod_engine::quorum::{Quorum, Voters};
use synod_engine::{Incarnation, NodeId};

pub use change::{BadChange, Change};

pub const MAX_MEMBERS: usize = 64;

pub const MAX_ADDRESS_BYTES: usize = 255;

pub const DEFAULT_PRIORITY: u8 = 1;

/// A member of a group.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The member's id.
    pub node: NodeId,
    /// The member's role in the group.
    pub seat: MemberRole,
    /// Leadership goes to the up-to-date member with the highest priority. A member with priority 0
    /// never leads. All priorities are equal by default.
    pub priority: u8,
    /// The member's addresses and incarnation. `None` for a founding member, whose address comes
    /// from the configuration and whose incarnation is learned on first contact.
    pub contact: Option<Contact>,
}

/// A member's role in its group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum MemberRole {
    /// Receives the log and counts in no quorum.
    Learner,
    /// Receives the log and votes.
    Voter,
    /// In a joint membership: votes among the new voters only.
    Incoming,
    /// In a joint membership: votes among the old voters only, then leaves.
    Outgoing,
    /// In a joint membership: votes among the old voters only, then is a learner.
    Demoted,
    /// Votes, and gets no log. Its priority is 0.
    Arbiter,
}

impl MemberRole {
    /// The role's name for display.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Learner => "learner",
            Self::Voter => "voter",
            Self::Incoming => "voter to be",
            Self::Outgoing => "leaving",
            Self::Demoted => "learner to be",
            Self::Arbiter => "arbiter",
        }
    }
}

/// A node's incarnation and addresses.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Contact {
    /// The incarnation of the node's data directory. Earlier incarnations no longer count.
    pub incarnation: Incarnation,
    /// The address for peers, in the driver's format.
    pub address: String,
    /// The address for clients, in the server's format. Empty if the node is hidden from clients.
    pub client_address: String,
}

/// The members of a group at one moment, in order of their ids.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize)]
#[serde(transparent)]
pub struct Membership(Vec<Member>);

impl Member {
    /// Creates a founding member.
    #[must_use]
    pub fn founder(node: NodeId) -> Self {
        Self { node, seat: MemberRole::Voter, priority: DEFAULT_PRIORITY, contact: None }
    }

    /// Whether `later` is this member with the same data directory, at any address. If no
    /// incarnation is recorded yet, any founder incarnation matches. Drivers know the right one and
    /// refuse others.
    fn continues_as(&self, later: &Self) -> bool {
        match (&self.contact, &later.contact) {
            (Some(before), Some(after)) => before.incarnation == after.incarnation,
            (None, Some(after)) => !after.incarnation.is_newcomer(),
            (before, None) => before.is_none(),
        }
    }
}

impl Membership {
    /// Creates the membership of a new group of these voters.
    #[must_use]
    pub fn founded_by(voters: &Voters) -> Self {
        Self(voters.iter().map(Member::founder).collect())
    }

    /// Creates a membership, sorted by id. Returns `None` if a node is listed twice, an address is
    /// too long, there are too many members, or there is no voter.
    #[must_use]
    pub fn new(members: impl IntoIterator<Item = Member>) -> Option<Self> {
        Some(Self::sorted(members.into_iter().collect())).filter(Self::is_valid)
    }

    fn sorted(mut members: Vec<Member>) -> Self {
        members.sort_by_key(|member| member.node);
        Self(members)
    }

    fn is_valid(&self) -> bool {
        let has_duplicate = self.0.windows(2).any(|pair| pair[0].node == pair[1].node);

        // A membership travels as one log entry, so its size must be bounded.
        let mut contacts = self.0.iter().filter_map(|member| member.contact.as_ref());
        let is_too_large = self.0.len() > MAX_MEMBERS || contacts.any(Contact::is_too_long);

        !has_duplicate && !is_too_large && !self.quorum().is_empty()
    }

    /// Whether there are no members, as on a node that belongs to no group yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All members, in order of their ids.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Member> + Clone {
        self.0.iter()
    }

    /// Looks up a member by id.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        let position = self.0.binary_search_by_key(&node, |member| member.node).ok()?;
        self.0.get(position)
    }

    /// Whether `node` is a member.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.member(node).is_some()
    }

    /// Whether `node` votes and holds no log.
    #[must_use]
    pub fn is_arbiter(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.seat == MemberRole::Arbiter)
    }

    /// The voter sets whose majorities decide.
    #[must_use]
    pub fn quorum(&self) -> Quorum {
        let with_roles = |wanted: &[MemberRole]| -> Voters {
            let chosen = self.0.iter().filter(|member| wanted.contains(&member.seat));
            chosen.map(|member| member.node).collect()
        };

        // A member that votes before and after a joint change counts in both sets.
        let incoming = with_roles(&[MemberRole::Voter, MemberRole::Arbiter, MemberRole::Incoming]);
        if self.is_joint() {
            let outgoing =
                [MemberRole::Voter, MemberRole::Arbiter, MemberRole::Outgoing, MemberRole::Demoted];
            Quorum::joint(incoming, with_roles(&outgoing))
        } else {
            Quorum::of(incoming)
        }
    }

    /// Whether a joint change is under way.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.0.iter().any(|member| member.seat != member.seat.settled())
    }

    /// The membership that a joint one leads to.
    #[must_use]
    pub fn after_joint(&self) -> Self {
        let stays = self.0.iter().filter(|member| member.seat != MemberRole::Outgoing);
        Self(stays.map(|member| Member { seat: member.seat.settled(), ..member.clone() }).collect())
    }

    /// Approximate size in a log, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let contacts = self.0.iter().filter_map(|member| member.contact.as_ref());
        24 * self.0.len() + contacts.map(Contact::size_bytes).sum::<usize>()
    }
}

impl Contact {
    /// Whether clients may be directed to this node.
    #[must_use]
    pub fn serves_clients(&self) -> bool {
        !self.client_address.is_empty()
    }

    fn is_too_long(&self) -> bool {
        self.address.len().max(self.client_address.len()) > MAX_ADDRESS_BYTES
    }

    fn size_bytes(&self) -> usize {
        self.address.len() + self.client_address.len()
    }
}

impl MemberRole {
    /// The role after a joint change completes.
    fn settled(self) -> Self {
        match self {
            Self::Voter | Self::Incoming => Self::Voter,
            Self::Learner | Self::Demoted | Self::Outgoing => Self::Learner,
            Self::Arbiter => Self::Arbiter,
        }
    }
}

impl<'de> Deserialize<'de> for Membership {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let members = Vec::<Member>::deserialize(deserializer)?;

        // A node that belongs to no group yet has an empty list, which `new` refuses.
        if members.is_empty() {
            return Ok(Self::default());
        }
        Self::new(members)
            .ok_or_else(|| D::Error::custom("the list of members is not a valid membership"))
    }
}

impl fmt::Display for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (position, member) in self.0.iter().enumerate() {
            let comma = if position == 0 { "" } else { "," };
            write!(f, "{comma}{}{}", member.node, member.seat)?;
        }
        f.write_str("}")
    }
}

/// A suffix for traces: `~` learner, `+` incoming, `-` outgoing, `/` demoted, `*` arbiter, none for
/// a voter.
impl fmt::Display for MemberRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Voter => "",
            Self::Learner => "~",
            Self::Incoming => "+",
            Self::Outgoing => "-",
            Self::Demoted => "/",
            Self::Arbiter => "*",
        })
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn an_invalid_list_is_not_a_membership() {
        let founder = |node| Member::founder(NodeId(node));
        assert_eq!(Membership::new([founder(1), founder(1)]), None);
        assert_eq!(Membership::new([]), None);
        assert_eq!(Membership::new((1..=65).map(founder)), None);
        let learner = Member { seat: MemberRole::Learner, ..founder(1) };
        assert_eq!(Membership::new([learner.clone()]), None);
        let fine = Membership::new([founder(2), learner]).unwrap();
        assert_eq!(fine.to_string(), "{n1~,n2}");
    }
}
