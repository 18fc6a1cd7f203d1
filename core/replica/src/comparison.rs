//! The decisions in a comparison of replicas: whose state is replaced, and which state is kept.
//!
//! Each member hashes its state at one index, and [judges](judge) itself by the hashes of all. Two
//! faults are assumed never to give the same wrong state. A snapshot does, however: it passes a wrong
//! state on. A replica that has installed the state of another is therefore a *copy*, until a
//! comparison is [unanimous](Agreement::Unanimous).
//!
//! 1. A right replica is never judged to [differ](Agreement::Differs).
//! 2. A state that is known to differ is [kept](Standing::must_keep) before another replaces it. A driver
//!    may omit that for a copy which catches up while an earlier state is kept.

use alloc::vec::Vec;

use synod_consensus::{MemberRole, Membership};
use synod_engine::{NodeId, SmallMap};

synod_engine::rules! {
    /// The rules that keep a wrong replica from erasing a right one.
    pub trait Rules {
        /// A copy has no vote beside that of its source.
        fn copy_has_no_vote;
        /// A replica is replaced only on two votes or more.
        fn replacing_needs_two_votes;
        /// A state that differs is saved before it is replaced.
        fn differing_state_is_kept;
    }
}

/// One member's part in a comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Report {
    /// The hash of its state.
    pub hash: u64,
    /// Whether it has installed the state of another member since the last unanimous comparison.
    pub is_copy: bool,
}

/// The result of one comparison for one replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Agreement {
    /// All members have the same state. No replica is a copy any longer.
    Unanimous,
    /// The replica equals that of a majority.
    Agrees,
    /// The replica differs from that of this majority.
    Differs(Vec<NodeId>),
    /// The replica differs from those of these nodes, and no majority agrees on any state.
    Disputed(Vec<NodeId>),
    /// No difference was seen, but there were too few votes.
    Inconclusive,
}

/// The result of the last comparison that had one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Standing {
    /// The replica was not compared since the node started, or since it was replaced.
    Unknown,
    /// The replica equals that of a majority.
    Agrees,
    /// The replica differs from that of a majority. It serves nothing until it is replaced.
    Differs,
    /// The replica differs from those of these nodes, and no majority agrees on any state.
    Disputed(Vec<NodeId>),
}

impl Standing {
    /// Whether the replica must be saved before the state of another member replaces it.
    pub fn must_keep(&self, is_source_disputed: bool, rules: impl Rules) -> bool {
        // A member that was down has not learned of the dispute, and may have the last right state.
        let may_differ = is_source_disputed || matches!(self, Self::Differs | Self::Disputed(_));
        may_differ && rules.differing_state_is_kept()
    }
}

/// The verdict on the replica of `me`. The hashes in `reports` must be of one index and one encoding.
pub fn judge(
    me: NodeId,
    members: &Membership,
    reports: &SmallMap<NodeId, Report>,
    rules: impl Rules,
) -> Agreement {
    let Some(own) = reports.get(&me) else { return Agreement::Inconclusive };
    let reported = reports.iter().filter(|(node, _)| members.contains(**node));
    let others = reported.clone().filter(|(_, report)| report.hash != own.hash);
    let others = Vec::from_iter(others.map(|(node, _)| *node));
    let replicas = members.iter().filter(|member| member.seat != MemberRole::Arbiter).count();
    if others.is_empty() && reported.clone().count() == replicas {
        return Agreement::Unanimous;
    }

    // A copy repeats the vote of its source. So may a learner, which has usually copied the leader's
    // state. Neither raises the size of a majority, so new members cannot block a decision.
    let votes = |node: NodeId| {
        let seat = members.member(node).map(|member| member.seat);
        let is_copy = reports.get(&node).is_some_and(|report| report.is_copy);
        seat.is_some_and(|seat| !matches!(seat, MemberRole::Learner | MemberRole::Arbiter))
            && !(is_copy && rules.copy_has_no_vote())
    };
    let voters = members.iter().filter(|member| votes(member.node)).count();

    // A single voter must not overrule its copies, which may be older than its fault.
    let least = if rules.replacing_needs_two_votes() { 2 } else { 1 };
    let needed = (voters / 2 + 1).max(least);
    for (_, Report { hash, .. }) in reported.clone() {
        let equal = reported.clone().filter(|(node, other)| other.hash == *hash && votes(**node));
        let equal = Vec::from_iter(equal.map(|(node, _)| *node));
        if equal.len() >= needed {
            return if *hash == own.hash { Agreement::Agrees } else { Agreement::Differs(equal) };
        }
    }
    if others.is_empty() { Agreement::Inconclusive } else { Agreement::Disputed(others) }
}

#[cfg(test)]
mod tests {
    use MemberRole::{Arbiter, Learner, Voter};
    use synod_consensus::Member;

    use super::*;

    /// The verdict on node 1. `states` has a letter for each member: its hash, or `-` for no report.
    /// `1` and `2` are copies of `a` and `b`.
    fn verdict(seats: &[MemberRole], states: &str) -> Agreement {
        let nodes = || (1..).map(NodeId);
        let member = |(node, &seat)| Member {
            seat,
            priority: u8::from(seat != Arbiter),
            ..Member::founder(node)
        };
        let members = Membership::new(nodes().zip(seats).map(member)).unwrap();
        let reported = nodes().zip(states.bytes()).filter(|(_, state)| *state != b'-');
        let reports = reported.map(|(node, state)| {
            (node, Report { hash: (state % 16).into(), is_copy: state.is_ascii_digit() })
        });
        judge(NodeId(1), &members, &reports.collect(), synod_engine::Sound)
    }

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn a_majority_of_all_voters_decides() {
        assert_eq!(verdict(&[Voter; 3], "aab"), Agreement::Agrees);
        assert_eq!(verdict(&[Voter; 3], "a-a"), Agreement::Agrees);
        assert_eq!(verdict(&[Voter; 3], "abb"), Agreement::Differs(nodes(&[2, 3])));
        assert_eq!(verdict(&[Voter; 3], "abc"), Agreement::Disputed(nodes(&[2, 3])));
        assert_eq!(verdict(&[Voter; 3], "ab-"), Agreement::Disputed(nodes(&[2])));
        assert_eq!(verdict(&[Voter; 5], "abb--"), Agreement::Disputed(nodes(&[2, 3])));
        assert_eq!(verdict(&[Voter; 5], "aa---"), Agreement::Inconclusive);
        assert_eq!(verdict(&[Voter; 3], "-bb"), Agreement::Inconclusive);
    }

    #[test]
    fn learners_are_judged_but_make_no_majority() {
        assert_eq!(verdict(&[Learner, Voter, Voter], "abb"), Agreement::Differs(nodes(&[2, 3])));
        assert_eq!(verdict(&[Voter, Voter, Learner], "abb"), Agreement::Disputed(nodes(&[2, 3])));
        assert_eq!(verdict(&[Learner, Voter], "ab"), Agreement::Disputed(nodes(&[2])));
        assert_eq!(verdict(&[Learner, Voter], "aa"), Agreement::Unanimous);
    }

    #[test]
    fn copies_are_judged_but_neither_make_nor_block_a_majority() {
        assert_eq!(verdict(&[Voter; 3], "ab2"), Agreement::Disputed(nodes(&[2, 3])));
        assert_eq!(verdict(&[Voter; 3], "1ab"), Agreement::Disputed(nodes(&[3])));
        assert_eq!(verdict(&[Voter; 3], "a1-"), Agreement::Inconclusive);
        assert_eq!(verdict(&[Voter; 3], "1bb"), Agreement::Differs(nodes(&[2, 3])));
        assert_eq!(verdict(&[Voter; 5], "a11bb"), Agreement::Differs(nodes(&[4, 5])));
        assert_eq!(verdict(&[Voter; 3], "1a1"), Agreement::Unanimous, "no other state is left");
        assert_eq!(verdict(&[Voter; 5], "1aaa-"), Agreement::Agrees, "it stays a copy");
    }

    #[test]
    fn an_arbiter_breaks_no_tie() {
        assert_eq!(verdict(&[Voter, Voter, Arbiter], "ab-"), Agreement::Disputed(nodes(&[2])));
        assert_eq!(verdict(&[Voter, Voter, Arbiter], "aa-"), Agreement::Unanimous);
    }
}
