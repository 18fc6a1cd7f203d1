//! A node's identity within its group.

use synod_consensus::{MAX_MEMBERS, Member};
use synod_engine::quorum::Voters;
use synod_engine::{ConfigError, Incarnation, NodeId};

/// A node's id, its group's initial voters, and the incarnation of its data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Part {
    /// This node.
    pub node: NodeId,
    /// The voters of a new cluster, identical on all of them. They become the first record, after
    /// which this setting is ignored. `None` on a node that joins an existing cluster.
    pub initial_voters: Option<Voters>,
    /// The incarnation of the data directory, if the driver tracks it. A node that lost its data
    /// finds members with its own id while it catches up. Only a member with this incarnation is
    /// the node itself.
    pub incarnation: Option<Incarnation>,
}

impl Part {
    /// Describes `node` as a founding member of a new cluster of `voters`.
    pub fn founder(node: NodeId, voters: impl IntoIterator<Item = NodeId>) -> Self {
        Self { node, initial_voters: Some(Voters::new(voters)), incarnation: None }
    }

    /// Describes this node after it lost all its data: it founds no cluster and waits to be added.
    #[must_use]
    pub fn reborn(&self, incarnation: Incarnation) -> Self {
        Self { node: self.node, initial_voters: None, incarnation: Some(incarnation) }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// [`ConfigError`], naming the invalid setting.
    pub fn check(&self) -> Result<(), ConfigError> {
        let voters = self.initial_voters.as_ref();
        ConfigError::among([
            (
                voters.is_some_and(|voters| !voters.contains(self.node)),
                "initial_voters must contain the node itself",
            ),
            (
                voters.is_some_and(|voters| voters.len() > MAX_MEMBERS),
                "initial_voters must not exceed the maximum number of members",
            ),
        ])
    }

    /// Whether `member`, which has this node's id, is the current incarnation. The rights of an
    /// incarnation that lost its data do not carry over. A member without a contact matches only a
    /// founding node.
    #[must_use]
    pub fn is_this_incarnation(&self, member: &Member) -> bool {
        let Some(incarnation) = self.incarnation else { return true };
        match &member.contact {
            Some(contact) => contact.incarnation == incarnation,
            None => self.initial_voters.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::{String, ToString};

    use synod_consensus::Contact;

    use super::*;

    #[test]
    fn a_founder_must_be_among_a_bounded_number_of_voters() {
        let check = |node, count| {
            let part = Part::founder(NodeId(node), (1..=count).map(NodeId));
            part.check().map_err(|fault| fault.to_string())
        };
        assert_eq!([check(3, 3), check(1, 64)], [Ok(()), Ok(())]);
        for invalid in [check(4, 3), check(1, 65)] {
            assert!(invalid.unwrap_err().starts_with("initial_voters"));
        }
    }

    #[test]
    fn a_member_matches_only_the_admitted_incarnation() {
        let founded = Member::founder(NodeId(1));
        let (address, client_address) = (String::new(), String::new());
        let contact = Contact { incarnation: Incarnation(7), address, client_address };
        let admitted = Member { contact: Some(contact), ..founded.clone() };
        let founder = Part::founder(NodeId(1), [NodeId(1)]);
        let is =
            |part: &Part| [part.is_this_incarnation(&founded), part.is_this_incarnation(&admitted)];
        assert_eq!(is(&founder), [true, true], "incarnations are not tracked");
        assert_eq!(is(&founder.reborn(Incarnation(7))), [false, true]);
        assert_eq!(is(&founder.reborn(Incarnation(8))), [false, false]);
        let first = Part { incarnation: Some(Incarnation(6)), ..founder };
        assert_eq!(is(&first), [true, false]);
    }
}
