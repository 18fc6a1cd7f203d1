//! The rule by which two nodes may open a link.

use serde::{Deserialize, Serialize};

use crate::{Rules, Stage};

/// The statement that each side makes in the handshake of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Standpoint {
    pub stage: Stage,
    /// The receiver's place among the sender's members.
    pub regard: Regard,
}

/// The place of a peer among a node's members.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Regard {
    Member,
    Outsider,
    /// The node knows no members, because it waits to be added.
    Unknown,
}

/// The stage that both nodes have once they are linked. `None` if they must stay apart.
///
/// The caller also checks incarnations, which distinguish a late founder from an emptied one.
pub fn link(own: Standpoint, peer: Standpoint, rules: impl Rules) -> Option<Stage> {
    if !rules.links_need_one_founding() {
        return Some(own.stage);
    }

    let (behind, ahead) = if own.stage <= peer.stage { (own, peer) } else { (peer, own) };
    let is_allowed = match (behind.stage, ahead.stage) {
        (_, Stage::Pending) => false,
        // Founders that the cluster does not list would form a second group under its id.
        (Stage::Pending, _) => ahead.regard == Regard::Member,
        // A cluster that was born with its id has no claim to the older data of an outsider.
        (Stage::Unnamed, Stage::Founded(id)) => {
            id.is_upgraded() || behind.regard != Regard::Outsider
        }
        (one, other) => one == other,
    };
    is_allowed.then_some(ahead.stage)
}

#[cfg(test)]
mod tests {
    use synod_engine::{FoundingId, Sound};

    use super::Regard::{Member, Outsider, Unknown};
    use super::*;

    #[test]
    fn both_sides_of_a_link_reach_the_same_verdict() {
        let [born, other] = [2, 4].map(|random| Stage::Founded(FoundingId::new(random)));
        let upgraded = Stage::Founded(FoundingId::upgraded(6));
        for (one, two, expected) in [
            ((Stage::Pending, Member), (Stage::Pending, Member), None),
            ((Stage::Pending, Member), (born, Member), Some(born)),
            ((Stage::Pending, Member), (born, Outsider), None),
            ((Stage::Pending, Member), (Stage::Unnamed, Member), Some(Stage::Unnamed)),
            ((Stage::Pending, Member), (Stage::Unnamed, Unknown), None),
            ((Stage::Unnamed, Unknown), (born, Outsider), Some(born)),
            ((Stage::Unnamed, Outsider), (born, Member), None),
            ((Stage::Unnamed, Outsider), (upgraded, Member), Some(upgraded)),
            ((born, Outsider), (born, Outsider), Some(born)),
            ((born, Member), (other, Member), None),
        ] {
            let [one, two] = [one, two].map(|(stage, regard)| Standpoint { stage, regard });
            assert_eq!(link(one, two, Sound), expected, "{one:?} and {two:?}");
            assert_eq!(link(two, one, Sound), expected, "{two:?} and {one:?}");
        }
    }
}
