//! Membership changes, after which the proposal window closes.

use std::time::Duration;

use synod_consensus::{
    BadChange, Change, Event, Index, Output, Refusal, ReplicatedLog, Request, Role,
};
use synod_engine::{Blob, Input, NodeId, Sound, Token, Without};
use synod_paxos::multi::{Message, RULES, Rules, Timer};

use crate::multi::cluster::{Cluster, Envelope, Founded as _, PaxosCluster as _};
use crate::multi::driver::add;

fn committed<R: Rules>(cluster: &Cluster<R>, id: u64, token: u64) -> bool {
    let mut events = cluster.nodes[&id].events.iter();
    events.any(|event| {
        matches!(event, Event::Committed { own, .. } if own.iter().any(|(_, own)| *own == Token(token)))
    })
}

fn refusal<R: Rules>(cluster: &Cluster<R>, id: u64, token: u64) -> Option<Refusal> {
    cluster.nodes[&id].events.iter().find_map(|event| match event {
        Event::Refused { token: refused, refusal } if *refused == Token(token) => Some(*refusal),
        _ => None,
    })
}

/// Node 1 leads nodes 1, 2 and 3. Node 4 has joined and caught up.
fn with_learner<R: Rules>(rules: R) -> Cluster<R> {
    let mut cluster = Cluster::keeping(rules, 3, |_| {});
    cluster.elect(1);
    cluster.join(4, rules);
    cluster.at(1, |node| node.change(100, [add(4)]));
    cluster.settle();
    cluster.beat(1);
    cluster.beat(1);
    cluster
}

#[test]
fn a_learner_catches_up_and_becomes_a_voter() {
    let mut cluster = with_learner(Sound);
    assert!(committed(&cluster, 1, 100));
    assert_eq!(cluster.commits(), [1, 1, 1, 1]);
    cluster.at(1, |node| node.change(101, [Change::Promote(NodeId(4))]));
    cluster.settle();
    assert!(committed(&cluster, 1, 101));
    cluster.isolate(&[1]);
    cluster.elect(4);
    cluster.assert_sound();
}

#[test]
fn a_lagging_learner_is_not_promoted_and_invalid_changes_are_refused() {
    let mut cluster = Cluster::start(3);
    cluster.elect(1);
    cluster.join(4, Sound);
    cluster.isolate(&[4]);
    cluster.at(1, |node| node.change(1, [add(4)]));
    cluster.settle();
    for (token, change) in [
        (2, Change::Promote(NodeId(4))),
        (3, Change::Remove(NodeId(9))),
        (4, Change::Promote(NodeId(8))),
    ] {
        cluster.at(1, |node| node.change(token, [change]));
    }
    cluster.at(2, |node| node.change(5, [Change::Remove(NodeId(3))]));
    assert_eq!(refusal(&cluster, 1, 2), Some(Refusal::NotCaughtUp { node: NodeId(4), behind: 1 }));
    assert_eq!(refusal(&cluster, 1, 3), Some(Refusal::BadChange(BadChange::Unchanged)));
    assert_eq!(refusal(&cluster, 1, 4), Some(Refusal::BadChange(BadChange::NoMember(NodeId(8)))));
    assert_eq!(refusal(&cluster, 2, 5), Some(Refusal::NotLeader { leader: Some(NodeId(1)) }));
}

/// No value is proposed after a change until the new members know of it. Waiting proposals follow
/// then.
#[test]
fn the_window_is_closed_behind_a_change_and_opens_again() {
    let mut cluster = with_learner(Sound);
    let knows = |envelope: &Envelope| {
        matches!(envelope.message, Message::Accepted { chosen: Index(2), .. })
    };
    cluster.at(1, |node| node.change(101, [Change::Promote(NodeId(4))]));
    cluster.at(1, |node| node.propose(7, "behind"));
    cluster.at(1, |node| node.change(102, [Change::Remove(NodeId(2))]));
    assert_eq!(refusal(&cluster, 1, 102), Some(Refusal::ChangePending));
    cluster.settle_but(knows);
    assert_eq!(cluster.commits(), [1, 2, 2, 2], "it is chosen, and the followers know");
    assert!(!committed(&cluster, 1, 101) && !committed(&cluster, 1, 7));
    cluster.beat(1);
    assert!(
        committed(&cluster, 1, 101) && committed(&cluster, 1, 7),
        "a lost acknowledgement is repeated"
    );
    assert_eq!(cluster.commits(), [3, 3, 3, 3]);
    cluster.assert_sound();
}

/// Node 1 sends a change to node 2 only. Node 2 leads and gets a later value chosen with 3, which
/// lacks the change. Then 3 leads with 1. Neither knows that the change is chosen, so 3 decides on
/// it with the old members, and must not forget the later value that it accepted.
#[test]
pub(super) fn a_value_chosen_after_a_change_by_the_new_members_is_not_lost() {
    let broken = Without::named(RULES, &["values_behind_change_are_asked_for_again"]);
    for (sound, rules) in [(true, Without::default()), (false, broken.expect("a rule"))] {
        let mut cluster = Cluster::keeping(rules, 3, |_| {});
        cluster.elect(1);
        cluster.isolate(&[3]);
        let change = Change::Prioritise { node: NodeId(2), priority: 2 };
        cluster.at(1, |node| node.change(1, [change]));
        let knows = |envelope: &Envelope| {
            matches!(envelope.message, Message::Accepted { chosen: Index(1), .. })
        };
        cluster.settle_but(knows);
        assert_eq!(cluster.commits(), [0, 1, 0]);
        cluster.heal();
        cluster.isolate(&[1]);
        let is_change = |envelope: &Envelope| {
            matches!(&envelope.message, Message::Learned { .. } | Message::Install { .. })
        };
        cluster.elect_but(2, is_change);
        cluster.at(2, |node| node.propose(2, "behind"));
        cluster.settle_but(is_change);
        assert_eq!(cluster.commits(), [0, 2, 0]);
        for _ in 0..3 {
            cluster.at(1, |node| node.fire(Timer::Election));
        }
        cluster.network.clear();
        cluster.heal();
        cluster.isolate(&[2]);
        cluster.elect(3);
        cluster.at(3, |node| node.propose(3, "other"));
        cluster.settle();
        assert_eq!(cluster.violation.is_none(), sound, "{:?}", cluster.violation);
        if sound {
            cluster.heal();
            cluster.beat(3);
            cluster.assert_sound();
        }
    }
}

/// Node 1, cut off, is asked for a value, and then for the removal of node 2. Instead of the value,
/// the others choose another change, which removes 3. When 1 leads again, its change must have no
/// effect, because it was derived from another membership.
#[test]
pub(super) fn a_change_after_an_unchosen_value_has_no_effect() {
    let broken = Without::named(RULES, &["change_follows_chosen"]).expect("a rule");
    for (sound, rules) in [(true, Without::default()), (false, broken)] {
        let mut cluster = Cluster::keeping(rules, 3, |_| {});
        cluster.elect(1);
        cluster.isolate(&[1]);
        cluster.at(1, |node| node.propose(1, "x"));
        cluster.at(1, |node| node.change(2, [Change::Remove(NodeId(2))]));
        cluster.settle();
        assert_eq!(refusal(&cluster, 1, 2), None, "it waits");
        cluster.elect(2);
        cluster.heal();
        cluster.beat(2);
        assert_eq!(
            refusal(&cluster, 1, 2).is_some(),
            sound,
            "what was not proposed is refused, what was may yet be chosen"
        );
        cluster.at(2, |node| node.change(3, [Change::Remove(NodeId(3))]));
        cluster.settle();
        assert!(committed(&cluster, 2, 3));
        cluster.reboot(2);
        cluster.elect(1);
        cluster.at(1, |node| node.propose(4, "y"));
        cluster.settle();
        cluster.beat(1);
        assert_eq!(committed(&cluster, 1, 4), sound);
        cluster.assert_sound();
    }
}

/// Node 3 is dead and removed, so nodes 1 and 2 must both know of the change. Node 1 loses
/// leadership while it announces the change, and leads again without a restart.
#[test]
fn a_leader_finishes_a_change_that_it_began_in_an_earlier_ballot() {
    let mut cluster = Cluster::start(3);
    cluster.elect(1);
    cluster.isolate(&[3]);
    cluster.at(1, |node| node.change(2, [Change::Remove(NodeId(3))]));
    let announces = |envelope: &Envelope| {
        matches!(envelope.message, Message::Heartbeat { chosen: Index(1), .. })
    };
    cluster.settle_but(announces);
    assert_eq!(cluster.commits(), [0, 0, 0], "chosen, and nobody else knows");
    cluster.isolate(&[1]);
    for _ in 0..3 {
        cluster.at(1, |node| node.fire(Timer::Election));
    }
    assert_ne!(cluster.node(1).view().role, Role::Leader);
    cluster.network.clear();
    cluster.heal();
    cluster.isolate(&[3]);
    cluster.elect(1);
    cluster.beat(1);
    cluster.at(1, |node| node.propose(3, "x"));
    cluster.settle();
    assert_eq!(cluster.commits()[..2], [2, 2]);
    cluster.assert_sound();
}

/// Snapshots erase the index at which the membership took effect. An idle leader must still find
/// out that the members know it.
#[test]
fn members_are_settled_for_later_leaders_in_an_idle_group() {
    let mut cluster = with_learner(Sound);
    for id in [1, 2, 3] {
        cluster.at(id, |node| {
            node.input(Input::Applied(1));
            node.input(Input::Request { token: Token(9), request: Request::Compact });
            let (task, _) = node.tasks.pop().expect("a snapshot is asked for");
            let blob = Blob { id, size_bytes: 1, checksum: 0 };
            let output = Output::Snapshot { index: Index(1), blob };
            node.input(Input::TaskDone { id: task, output });
        });
    }
    for leader in [2, 3, 1] {
        cluster.elect(leader);
        cluster.beat(leader);
        assert!(cluster.node(leader).engine.status().members_settled);
    }
}

/// Node 4 now decides alone, and is the only node that does not know this. It accepted both steps
/// of the change, but learned of neither that it is chosen. Node 1, which did not learn it either,
/// campaigns, finds out, and then may not lead. By then the others have promised a higher ballot
/// than 4 has.
#[test]
fn the_only_eligible_node_learns_from_ineligible_ones() {
    let mut cluster = with_learner(Sound);
    let changes = [1, 2, 3].map(|id| Change::Remove(NodeId(id)));
    let changes = [vec![Change::Promote(NodeId(4))], changes.to_vec()].concat();
    cluster.at(1, |node| node.change(101, changes));
    let announces_to_4 = |envelope: &Envelope| {
        let announces =
            matches!(envelope.message, Message::Heartbeat { .. } | Message::Learned { .. });
        envelope.to == 4 && announces
    };
    cluster.settle_but(announces_to_4);
    assert_eq!(cluster.commits(), [1, 2, 2, 1]);
    cluster.isolate(&[1]);
    cluster.elect_but(2, announces_to_4);
    assert_eq!(cluster.commits(), [1, 2, 3, 1]);
    cluster.reboot(2);
    for _ in 0..3 {
        cluster.at(1, |node| node.fire(Timer::Election));
    }
    cluster.heal();
    cluster.isolate(&[4]);
    cluster.campaign(1);
    assert_eq!(cluster.commits(), [3, 3, 3, 1]);
    cluster.heal();
    assert!(cluster.node(4).view().ballot < cluster.node(3).view().ballot);
    cluster.run(Duration::from_secs(10));
    assert_eq!(cluster.leader(), Some(4));
    cluster.at(4, |node| node.propose(1, "x"));
    assert!(committed(&cluster, 4, 1));
    cluster.assert_sound();
}

/// A leader reports its own removal once the remaining members know of it. It may then be shut down
/// permanently.
#[test]
pub(super) fn a_leader_removes_itself_and_the_other_goes_on_alone() {
    let broken = Without::named(RULES, &["new_majority_holds_prefix"]).expect("a rule");
    for (sound, rules) in [(true, Without::default()), (false, broken)] {
        let mut cluster = Cluster::keeping(rules, 2, |_| {});
        cluster.elect(1);
        cluster.at(1, |node| node.change(1, [Change::Remove(NodeId(1))]));
        while !committed(&cluster, 1, 1) {
            cluster.deliver(0);
        }
        cluster.isolate(&[1]);
        cluster.campaign(2);
        assert_eq!(cluster.node(2).view().role == Role::Leader, sound);
        cluster.at(2, |node| node.propose(1, "x"));
        assert_eq!(committed(&cluster, 2, 1), sound);
        cluster.assert_sound();
    }
}

#[test]
fn several_voters_change_by_way_of_a_joint_membership_that_is_left_by_itself() {
    let mut cluster = with_learner(Sound);
    cluster.join(5, Sound);
    cluster.at(1, |node| node.change(101, [add(5)]));
    cluster.settle();
    cluster.beat(1);
    cluster.beat(1);
    let changes = [
        Change::Promote(NodeId(4)),
        Change::Promote(NodeId(5)),
        Change::Remove(NodeId(1)),
        Change::Remove(NodeId(2)),
    ];
    cluster.at(1, |node| node.change(102, changes));
    cluster.settle();
    cluster.beat(1);
    assert!(committed(&cluster, 1, 102));
    let members =
        |cluster: &Cluster, id: u64| cluster.nodes[&id].engine.status().members.to_string();
    assert_eq!(members(&cluster, 3), "{n3,n4,n5}");
    assert_eq!(members(&cluster, 2), "{n3,n4,n5}", "a removed node learns of its removal");
    let leader = cluster.leader().expect("it handed over");
    assert!((3..=5).contains(&leader));
    cluster.assert_sound();
}
