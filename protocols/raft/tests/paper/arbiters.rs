//! Arbiters, which vote and hold no log. The papers have none; the model is MongoDB's. All
//! invariants must hold with them too.

use std::time::Duration;

use synod_consensus::{Change, Refusal, Role};
use synod_engine::{NodeId, Sound, Without};
use synod_raft::{Lease, Message, Record, Rules, Timer};

use crate::cluster::{Cluster, RaftCluster as _};
use crate::driver::{add, config_with, entry, vote, vote_reply};
use crate::paper::membership::{is_committed, refusal, remove};
use crate::paper::reads::ready;

fn add_arbiter(id: u64) -> Change {
    let Change::Add { node, contact } = add(id) else { panic!("an add") };
    Change::AddArbiter { node, contact }
}

/// Node 1 leads `holders` nodes that hold the log, and an arbiter with the highest id.
fn group<R: Rules>(holders: u64, rules: R) -> Cluster<R> {
    let config = |id| {
        let mut config = config_with(id, holders, rules);
        config.forward_proposals = true;
        config.timing.lease = Some(Lease { max_drift_percent: 10 });
        config.hibernate_after_heartbeats = Some(3);
        config
    };
    let mut cluster = Cluster::with_logs(0, &vec![&[][..]; holders as usize], config);
    cluster.at(1, |node| node.wait(Duration::from_secs(1)));
    cluster.elect(1);
    cluster.join(holders + 1, config(1));
    cluster.at(1, |node| node.change(100, [add_arbiter(holders + 1)]));
    cluster.settle();
    assert!(is_committed(&cluster.nodes[&1], 100));
    cluster
}

fn role<R: Rules>(cluster: &Cluster<R>, id: u64) -> Role {
    cluster.nodes[&id].view().role
}

/// Campaigns after a delay, so that the lease promise has expired.
fn campaign(cluster: &mut Cluster, id: u64) {
    cluster.at(id, |node| node.wait(Duration::from_secs(1)));
    cluster.campaign(id);
}

#[test]
fn an_arbiter_responds_and_gets_no_entries() {
    let mut cluster = group(2, Sound);
    cluster.at(1, |node| node.propose(7, "x"));
    let mut received = Vec::new();
    cluster.run_but(Duration::from_secs(2), |envelope| {
        received.extend((envelope.to == 3).then(|| envelope.message.clone()));
        false
    });
    assert_eq!((cluster.lasts(), cluster.commits()), (vec![3, 3, 0], vec![3, 3, 0]));
    assert!(received.len() > 10, "the group does not rest");
    assert!(
        received.iter().all(|message| matches!(message, Message::Heartbeat { .. })),
        "{received:?}"
    );
    let [Record::HardState(_)] = cluster.nodes[&3].records[..] else { panic!("only its term") };
    cluster.assert_sound();
}

/// In a group of primary, secondary and arbiter, the secondary is lost: reads continue, writes
/// wait.
#[test]
fn a_leader_with_only_its_arbiter_reads_and_commits_nothing() {
    let mut cluster = group(2, Sound);
    cluster.isolate(&[2]);
    cluster.run(Duration::from_secs(3));
    assert_eq!(role(&cluster, 1), Role::Leader, "a majority follows");
    cluster.at(1, |node| {
        node.propose(7, "x");
        ready(node);
        node.read(8);
    });
    cluster.settle();
    assert_eq!(ready(cluster.node(1)), [(2, vec![8])]);
    assert!(!is_committed(&cluster.nodes[&1], 7));
    cluster.heal();
    cluster.beat(1);
    assert!(is_committed(&cluster.nodes[&1], 7));
    cluster.assert_sound();
}

/// The primary is lost: the secondary leads by the arbiter's vote, and commits nothing until another node that holds
/// the log is there.
#[test]
fn a_successor_is_elected_by_an_arbiter_and_waits_for_a_second_log() {
    let mut cluster = group(2, Sound);
    cluster.at(1, |node| node.propose(7, "x"));
    cluster.settle();
    cluster.crash(1);
    campaign(&mut cluster, 2);
    assert_eq!(role(&cluster, 2), Role::Leader);
    assert_eq!(cluster.sometimes.count("an arbiter's vote counted"), 1);
    cluster.at(2, |node| {
        node.propose(8, "y");
        node.read(9);
    });
    cluster.run(Duration::from_secs(3));
    assert_eq!((role(&cluster, 2), cluster.commits()[1]), (Role::Leader, 3));
    assert_eq!(ready(cluster.node(2)), [], "what was committed before is not known");
    cluster.restart(1);
    cluster.beat(2);
    assert!(is_committed(&cluster.nodes[&2], 8));
    assert_eq!(ready(cluster.node(2)).len(), 1);
    cluster.assert_sound();
}

#[test]
fn an_arbiters_vote_elects_no_node_that_lacks_committed_entries() {
    let mut cluster = group(4, Sound);
    cluster.isolate(&[4]);
    cluster.at(1, |node| node.propose(7, "x"));
    cluster.settle();
    assert!(is_committed(&cluster.nodes[&1], 7), "three of five hold it");
    cluster.heal();
    cluster.crash(1);
    cluster.crash(2);
    for _ in 0..3 {
        cluster.at(4, |node| node.wait(Duration::from_secs(1)));
        cluster.at(4, |node| node.fire(Timer::Election));
        cluster.settle_but(|envelope| matches!(envelope.message, Message::Pull { .. }));
        assert_ne!(role(&cluster, 4), Role::Leader);
    }
    campaign(&mut cluster, 3);
    assert_eq!(role(&cluster, 3), Role::Leader);
    cluster.assert_sound();
}

#[test]
fn an_arbiter_keeps_its_vote_when_it_starts_again() {
    let mut cluster = group(2, Sound);
    cluster.at(3, |node| node.wait(Duration::from_secs(1)));
    let asked = |cluster: &mut Cluster, by| {
        cluster.at(3, |node| node.answer(by, vote(9, entry(1, 2)))).pop()
    };
    assert_eq!(asked(&mut cluster, 1), Some(vote_reply(9, true)));
    cluster.reboot(3);
    cluster.at(3, |node| node.wait(Duration::from_secs(1)));
    assert_eq!(asked(&mut cluster, 2), Some(vote_reply(9, false)));
    assert_eq!(asked(&mut cluster, 1), Some(vote_reply(9, true)));
}

/// Entries that a node acknowledged as a voter may be all that keeps a stale candidate from winning
/// under an old membership.
#[test]
fn an_arbiter_that_held_the_log_before_still_answers_for_it() {
    let mut cluster = group(4, Sound);
    for change in [remove(5), remove(4), add_arbiter(4)] {
        cluster.beat(1);
        cluster.at(1, |node| node.change(9, [change]));
        cluster.settle();
    }
    cluster.at(1, |node| node.propose(7, "x"));
    cluster.settle();
    assert!(cluster.lasts()[3] < cluster.lasts()[0], "{:?}", cluster.lasts());
    cluster.at(4, |node| node.wait(Duration::from_secs(1)));
    let answers = cluster.at(4, |node| node.answer(3, vote(9, entry(1, 1))));
    assert_eq!(answers, [vote_reply(9, false)]);
    cluster.assert_sound();
}

#[test]
fn an_arbiter_redirects_requests_to_the_leader() {
    let mut cluster = group(2, Sound);
    cluster.beat(1);
    cluster.at(3, |node| {
        node.propose(7, "x");
        node.read(8);
    });
    cluster.settle();
    let elsewhere = |leader| Some(Refusal::NotLeader { leader });
    assert_eq!(refusal(&cluster.nodes[&3], 7), elsewhere(Some(NodeId(1))));
    assert_eq!(refusal(&cluster.nodes[&3], 8), elsewhere(None));
    assert_eq!(cluster.lasts()[0], 2, "nothing was appended");
}

#[test]
fn an_arbiter_neither_campaigns_nor_is_handed_the_lead() {
    let mut cluster = group(2, Sound);
    cluster.beat(1);
    cluster.at(1, |node| node.transfer(7, Some(3)));
    assert_eq!(refusal(&cluster.nodes[&1], 7), Some(Refusal::NoSuccessor));
    cluster.isolate(&[3]);
    let mut sent = 0;
    cluster.run_but(Duration::from_secs(10), |envelope| {
        sent += u32::from(envelope.from == 3);
        false
    });
    assert_eq!((sent, role(&cluster, 3)), (0, Role::Follower));
}

#[test]
fn an_arbiter_that_is_removed_is_asked_nothing_more() {
    let mut cluster = group(2, Sound);
    cluster.at(1, |node| node.change(7, [remove(3)]));
    cluster.run(Duration::from_secs(5));
    assert!(is_committed(&cluster.nodes[&1], 7));
    let mut received = 0;
    cluster.run_but(Duration::from_secs(1), |envelope| {
        received += u32::from(envelope.to == 3);
        false
    });
    assert_eq!(received, 0);
    cluster.at(1, |node| node.change(8, [add(3)]));
    cluster.settle();
    assert_eq!(cluster.lasts()[2], cluster.lasts()[0], "as a learner it gets the log");
    cluster.assert_sound();
}

/// The scenario for the rule `arbiters_hold_nothing`.
pub(crate) fn an_arbiter_is_counted(rules: Without) -> Option<String> {
    let mut cluster = group(2, rules);
    cluster.isolate(&[2]);
    cluster.at(1, |node| node.propose(7, "x"));
    cluster.settle();
    cluster.heal();
    cluster.isolate(&[1]);
    cluster.at(2, |node| node.wait(Duration::from_secs(1)));
    cluster.elect(2);
    cluster.violation.map(|violation| violation.to_string())
}
