//! The verdict on a follower, in virtual time.

use synod_consensus::{Member, Membership, ReplicatedLog, Status};
use synod_engine::{Engine, Incarnation, NodeId};
use synod_raft::{Config, Raft};

use super::*;

struct Follower {
    vitals: Vitals,
    status: NodeStatus,
    facts: Facts,
}

fn at(second: u64) -> Instant {
    Instant::START + Duration::from_secs(second)
}

impl Follower {
    fn starting() -> Self {
        let raft = <Raft as Engine>::new(Config::new(NodeId(1), [1, 2, 3].map(NodeId)));
        let members = Membership::new([1, 2, 3].map(NodeId).map(Member::founder)).unwrap();
        let status = NodeStatus {
            log: Status { members: members.into(), ..raft.status() },
            incarnation: Incarnation(1),
            disk: Disk::Ample,
            peers: Vec::new(),
            lease: None,
        };
        Self { vitals: Vitals::default(), status, facts: Facts::default() }
    }

    fn fit() -> Self {
        let mut follower = Self::starting();
        follower.status.log.leader = Some(NodeId(2));
        follower.status.log.members_settled = true;
        assert_eq!(follower.verdicts([0]), [None]);
        follower
    }

    fn verdicts<const N: usize>(&mut self, seconds: [u64; N]) -> [Option<Unfit>; N] {
        seconds.map(|second| self.vitals.judge(at(second), &self.status, self.facts))
    }
}

#[test]
fn a_node_is_unfit_until_it_has_a_leader_and_its_own_vote() {
    let mut node = Follower::starting();
    assert_eq!(node.verdicts([0]), [Some(Unfit::NoLeader)]);
    node.status.log.leader = Some(NodeId(2));
    node.status.log.members_settled = false;
    assert_eq!(node.verdicts([1]), [Some(Unfit::Joining)]);

    node.status.log.members_settled = true;
    node.status.incarnation = Incarnation::newcomer(5);
    assert_eq!(node.verdicts([2]), [Some(Unfit::Joining)], "the member is another directory");
    node.status.incarnation = Incarnation(1);
    node.facts.lacks_vote = true;
    assert_eq!(node.verdicts([3]), [Some(Unfit::Joining)]);
    node.facts.lacks_vote = false;
    assert_eq!(node.verdicts([4]), [None]);
}

#[test]
fn an_election_or_a_change_of_members_changes_no_verdict() {
    let mut node = Follower::fit();
    node.status.log.members_settled = false;
    assert_eq!(node.verdicts([1, 60]), [None, None]);
    node.facts.lacks_vote = true;
    assert_eq!(node.verdicts([61, 63, 64]), [None, None, Some(Unfit::Joining)]);

    let mut node = Follower::fit();
    node.status.log.leader = None;
    assert_eq!(node.verdicts([1, 3, 4]), [None, None, Some(Unfit::NoLeader)]);
    node.facts.is_refused = true;
    assert_eq!(node.verdicts([5]), [Some(Unfit::Removed)]);
    node.facts.is_disk_hung = true;
    assert_eq!(node.verdicts([6]), [Some(Unfit::DiskHung)], "a fault hides the other reasons");
}

#[test]
fn a_low_disk_is_a_fault_only_once_the_copy_is_not_current() {
    let mut node = Follower::fit();
    node.status.disk = Disk::Low;
    assert_eq!(node.verdicts([1, 5]), [None, None]);
    node.facts.confirmed_at = Some(at(59));
    assert_eq!(node.verdicts([60, 64]), [None, Some(Unfit::OutOfRoom)]);
    node.status.log.leader = Some(NodeId(1));
    assert_eq!(node.verdicts([65]), [None], "a leader has every committed entry");
}

#[test]
fn a_state_machine_is_behind_only_while_it_applies_nothing() {
    let mut node = Follower::fit();
    node.status.log.commit = Index(100);
    assert_eq!(node.verdicts([1, 10, 11]), [None, None, Some(Unfit::Behind)]);
    node.status.log.applied = Index(1);
    assert_eq!(node.verdicts([12, 13]), [None, None]);
}

#[test]
fn a_disk_is_hung_from_a_very_slow_sync_until_a_quick_one() {
    let mut checks = Checks::default();
    let seconds = [(9, 0), (0, 9), (10, 9), (0, 12), (3, 12), (0, 1)];
    let is_hung = seconds.map(|(current, last)| {
        checks.observe_syncs(Duration::from_secs(current), Duration::from_secs(last));
        checks.is_disk_hung
    });
    assert_eq!(is_hung, [false, false, true, true, true, false]);
}

#[test]
fn a_leader_is_in_the_way_if_the_follower_that_a_majority_lacks_waits_for_its_disk() {
    let mut log = Status { commit: Index(9), last: Index(10), ..Follower::fit().status.log };
    let current = Peer { node: NodeId(2), matched: Index(10), installs: false, heard: true };
    let lagging = Peer { node: NodeId(3), matched: Index(2), ..current };
    let installing = Peer { installs: true, ..lagging };
    for (peers, reads_old_log, expected) in [
        ([current, installing], false, true),
        ([current, lagging], true, true),
        ([current, lagging], false, false),
        ([current, Peer { heard: false, ..installing }], false, false),
        ([Peer { matched: Index(9), ..current }, installing], true, false),
    ] {
        log.peers = peers.into();
        assert_eq!(is_leader_in_the_way(&log, reads_old_log), expected, "{peers:?}");
    }
}

#[test]
fn following_groups_are_handed_over_ever_more_rarely_while_the_cluster_has_no_leader() {
    let mut node = Follower::fit();
    node.status.log.leader = None;
    node.verdicts([10]);
    let pause_s = |node: &Follower, second| {
        node.vitals.pause_of_followers(at(second)).map(|pause| pause.as_secs())
    };
    let pauses = [14, 16, 50, 1_000].map(|second| pause_s(&node, second));
    assert_eq!(pauses, [None, Some(3), Some(20), Some(60)]);

    node.status.log.leader = Some(NodeId(3));
    node.verdicts([1_001]);
    assert_eq!(pause_s(&node, 1_010), None);
}
