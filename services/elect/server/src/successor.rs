//! The choice of the node that should lead next.

use std::cmp::Reverse;

use synod_runtime::NodeStatus;

use crate::group::{GroupState, Health, Report};
use crate::options::DEFAULT_PRIORITY;

/// The state of the link to a node, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Reach {
    /// There is a connection, but the node has not answered the leader lately.
    Silent,
    /// The node answers, but lacks a part of the log. A transfer would wait for it.
    Behind,
    UpToDate,
}

/// A connected voter that could take over from this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) node: u64,
    pub(crate) report: Report,
    pub(crate) reach: Reach,
    /// Whether this node handed over to the candidate a moment ago. The candidate has then handed
    /// back, so its report is out of date.
    pub(crate) was_tried: bool,
}

impl Report {
    pub(crate) fn priority(self) -> u8 {
        self.priority.unwrap_or(DEFAULT_PRIORITY)
    }

    /// Whether the node would start its work if it led.
    pub(crate) fn can_lead(self) -> bool {
        self.health != Health::Sick && self.priority() > 0
    }

    /// Whether the node is a better leader than `other`.
    pub(crate) fn outranks(self, other: Self) -> bool {
        let rank = |report: Self| (report.health, report.priority());
        self.health == Health::Healthy && self.can_lead() && rank(self) > rank(other)
    }
}

impl Candidate {
    /// Whether a handover to the candidate should succeed at once.
    pub(crate) fn is_ready(&self) -> bool {
        self.report.can_lead() && self.reach == Reach::UpToDate && !self.was_tried
    }
}

/// Lists the candidates, best first. `was_tried` is asked for each node's id.
pub(crate) fn candidates(
    status: &NodeStatus,
    state: &GroupState,
    was_tried: impl Fn(u64) -> bool,
) -> Vec<Candidate> {
    let voters = status.log.members.quorum();
    let connected = status.peers.iter().filter(|peer| peer.version.is_some());
    let candidates = connected.filter(|peer| voters.contains(peer.node)).map(|link| {
        let progress = status.log.peers.iter().find(|peer| peer.node == link.node);
        let reach = match progress.filter(|progress| progress.heard) {
            Some(progress) if progress.matched >= status.log.commit => Reach::UpToDate,
            Some(_) => Reach::Behind,
            None => Reach::Silent,
        };
        let node = link.node.0;
        Candidate { node, report: state.report(node), reach, was_tried: was_tried(node) }
    });
    ranked(status.log.node.0, candidates.collect())
}

fn ranked(me: u64, mut candidates: Vec<Candidate>) -> Vec<Candidate> {
    candidates.sort_by_key(|Candidate { node, report, reach, was_tried }| {
        // Among equals, the next id follows. Two nodes that cannot run the command would otherwise
        // pass the leadership back and forth.
        let distance = node.wrapping_sub(me);
        let answers = *reach > Reach::Silent;
        let fitness = (answers, report.can_lead(), !was_tried, *reach, report.health);
        (Reverse((fitness, report.priority())), distance)
    });
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(node: u64, health: Health, priority: u8) -> Candidate {
        let report = Report { health, priority: Some(priority), never_preempts: false };
        Candidate { node, report, reach: Reach::UpToDate, was_tried: false }
    }

    #[test]
    fn candidates_are_ranked_by_fitness_then_priority_then_the_next_id() {
        let healthy = |node, priority| candidate(node, Health::Healthy, priority);
        let candidates = vec![
            Candidate { reach: Reach::Silent, ..healthy(9, 255) },
            candidate(8, Health::Sick, 255),
            Candidate { was_tried: true, ..healthy(7, 255) },
            candidate(6, Health::Recovering, 255),
            healthy(1, 100),
            healthy(4, 100),
            healthy(2, 101),
        ];
        let order: Vec<_> = ranked(3, candidates).iter().map(|candidate| candidate.node).collect();
        assert_eq!(order, [2, 4, 1, 6, 7, 8, 9]);
    }

    #[test]
    fn only_a_healthy_node_outranks_another() {
        let report = |health, priority| candidate(1, health, priority).report;
        assert!(report(Health::Healthy, 2).outranks(report(Health::Healthy, 1)));
        assert!(report(Health::Healthy, 1).outranks(report(Health::Recovering, 9)));
        assert!(!report(Health::Healthy, 1).outranks(report(Health::Healthy, 1)));
        assert!(!report(Health::Healthy, 0).outranks(report(Health::Recovering, 9)));
        assert!(!report(Health::Recovering, 9).outranks(report(Health::Recovering, 1)));
    }
}
