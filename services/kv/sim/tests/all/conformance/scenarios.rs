//! Scenarios with one fault at a time.

use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Change, Index, MemberRole, Outcome, Refusal, Request, Role};
use synod_engine::{NodeId, Token, Without};
use synod_engines::Wired;
use synod_engines::settings::LogSettings;
use synod_sim::replicated::{Answer, Call};

use crate::conformance::stage::Stage;

const SECOND: Duration = Duration::from_secs(1);

fn lines(count: usize) -> Vec<String> {
    (0..count).map(|line| format!("line {line}")).collect()
}

/// The next nodes after this one, in the order of their ids.
fn others<L: Wired<Rules = Without>>(stage: &Stage<L>, node: NodeId) -> Vec<NodeId> {
    stage.nodes().filter(|other| *other != node).collect()
}

pub(crate) fn a_write_is_read_at_every_member<L: Wired<Rules = Without>>() {
    let mut stage = Stage::<L>::of_three();
    let leader = stage.leader();
    for line in lines(10) {
        stage.write(leader, line);
        let count = stage.read(leader).len();
        for node in others(&stage, leader) {
            assert_eq!(stage.read(node).len(), count, "{node}");
        }
    }
    assert_eq!(stage.read(leader), lines(10));
}

/// The one-way delay. A round trip takes longer than the default heartbeat interval of 50 ms.
const FAR: Duration = Duration::from_millis(40);

pub(crate) fn a_distant_member_serves_reads<L: Wired<Rules = Without>>() {
    let mut stage = Stage::<L>::apart(FAR);
    let leader = stage.settle();
    let epoch = stage.status(leader).epoch;
    stage.write(leader, "line 0");
    for node in (1..=3).map(NodeId).filter(|node| *node != leader) {
        let begin = stage.sim.now();
        let ticket = stage.ask(node, Call::Read(()));
        assert!(matches!(stage.answered(ticket), Answer::Read(Outcome::Done(_))), "{node}");
        let took = stage.sim.now() - begin;
        // To the leader, from there to a majority, and back again twice; and as far for who asks.
        assert!(took < Duration::from_millis(400), "{node} took {took:?}");
    }
    stage.run_for(20 * SECOND);
    assert_eq!(stage.status(leader).epoch, epoch, "distance alone costs no leadership");
}

/// Entries are always in flight to the distant node.
pub(crate) fn a_distant_member_becomes_a_voter_under_load<L: Wired<Rules = Without>>() {
    let mut stage = Stage::<L>::apart(FAR);
    let (leader, newcomer) = (stage.settle(), NodeId(4));
    let contact = stage.contact(newcomer);
    change(&mut stage, &Change::Add { node: newcomer, contact });
    let end = stage.sim.now() + 10 * SECOND;
    let promote =
        |stage: &mut Stage<L>| stage.ask(leader, Call::Change(vec![Change::Promote(newcomer)]));
    let mut ticket = promote(&mut stage);
    loop {
        stage.write_at(leader, "more");
        stage.run_for(Duration::from_millis(5));
        match stage.answer(ticket) {
            None => {}
            Some(Answer::Changed(Outcome::Done(()))) => return,
            Some(reply) => {
                assert!(stage.sim.now() < end, "{reply:?}");
                ticket = promote(&mut stage);
            }
        }
    }
}

pub(crate) fn nothing_acknowledged_is_lost_with_the_leader<L: Wired<Rules = Without>>() {
    let mut stage = Stage::<L>::new(5, 0, &LogSettings::default());
    for (round, line) in lines(4).into_iter().enumerate() {
        let leader = stage.leader();
        stage.write(leader, line);
        // Under way when it dies: it may take effect, and then once.
        stage.write_at(leader, "perhaps");
        stage.sim.crash(leader);
        let rest = others(&stage, leader);
        let next = stage.leader_of(&rest);
        let found = stage.read(next);
        let kept: Vec<_> = found.iter().filter(|line| *line != "perhaps").cloned().collect();
        assert_eq!(kept, lines(round + 1));
        assert!(found.len() <= 2 * (round + 1));
        stage.sim.restart(leader);
        stage.settle();
    }
}

pub(crate) fn all_crash_and_everything_is_there<L: Wired<Rules = Without>>() {
    let mut stage = Stage::<L>::of_three();
    for round in 1..=3 {
        let leader = stage.leader();
        let epoch = stage.status(leader).epoch;
        for line in &lines(5 * round)[5 * (round - 1)..] {
            stage.write(leader, line);
        }
        stage.nodes().for_each(|node| stage.sim.crash(node));
        stage.nodes().for_each(|node| stage.sim.restart(node));
        let leader = stage.settle();
        assert!(stage.status(leader).epoch > epoch, "an epoch has one leader");
        assert_eq!(stage.read(leader), lines(5 * round));
    }
}

pub(crate) fn a_leader_that_is_cut_off_answers_nothing_and_the_others_go_on<
    L: Wired<Rules = Without>,
>() {
    let mut stage = Stage::<L>::of_three();
    let old = stage.settle();
    stage.write(old, "before");
    stage.sim.isolate(&[old]);
    let (stale, lost) = (stage.ask(old, Call::Read(())), stage.write_at(old, "lost"));
    let rest = others(&stage, old);
    let new = stage.leader_of(&rest);
    stage.write(new, "after");
    stage.run_for(5 * SECOND);
    assert!(!matches!(stage.answer(stale), Some(Answer::Read(Outcome::Done(_)))), "stale");
    assert!(!matches!(stage.answer(lost), Some(Answer::Written(Outcome::Done(_)))), "lost");
    stage.sim.heal();
    stage.settle();
    for ticket in [stale, lost] {
        stage.answered(ticket);
    }
    assert_eq!(stage.read(old), ["before", "after"]);
}

/// Heartbeats do not wait for a disk, and a majority without it commits.
pub(crate) fn a_slow_disk_costs_no_leadership<L: Wired<Rules = Without>>() {
    let mut stage = Stage::<L>::of_three();
    let leader = stage.settle();
    let epoch = stage.status(leader).epoch;
    for (number, node) in stage.nodes().collect::<Vec<_>>().into_iter().enumerate() {
        stage.sim.stall_disk(node, 3 * SECOND);
        let begin = stage.sim.now();
        stage.write(leader, format!("line {number}"));
        assert!(stage.sim.now() - begin < SECOND, "the other two are enough");
        stage.run_for(5 * SECOND);
    }
    let status = stage.status(leader);
    assert_eq!((status.role, status.epoch), (Role::Leader, epoch));
    assert_eq!(stage.read(leader), lines(3));
}

pub(crate) fn a_write_is_acknowledged_only_once_a_majority_has_synced_it<
    L: Wired<Rules = Without>,
>() {
    let mut stage = Stage::<L>::of_three();
    let leader = stage.settle();
    let rest = others(&stage, leader);
    rest.iter().for_each(|node| stage.sim.stall_disk(*node, 5 * SECOND));
    let ticket = stage.write_at(leader, "line 0");
    stage.run_for(4 * SECOND);
    assert_eq!(stage.answer(ticket), None);
    stage.run_for(4 * SECOND);
    let reply = stage.answered(ticket);
    assert!(matches!(reply, Answer::Written(Outcome::Done(1))), "{reply:?}");
}

pub(crate) fn a_late_member_gets_a_snapshot<L: Wired<Rules = Without>>() {
    let (snapshot_every, keep_log_bytes) = (Some(20), Some(0));
    let options = LogSettings { snapshot_every, keep_log_bytes, ..LogSettings::default() };
    let mut stage = Stage::<L>::new(3, 0, &options);
    let leader = stage.settle();
    let late = others(&stage, leader)[0];
    stage.sim.crash(late);
    for line in lines(100) {
        stage.write(leader, line);
    }
    assert!(stage.status(leader).snapshot >= Index(60), "it is bounded");
    stage.sim.restart(late);
    stage.settle();
    assert!(stage.sim.report().sometimes.count("snapshot installed") > 0);
    assert!(stage.status(late).snapshot > Index::ZERO);
    assert_eq!(stage.read(late), lines(100));
    // And from snapshots alone.
    stage.nodes().for_each(|node| stage.sim.crash(node));
    stage.nodes().for_each(|node| stage.sim.restart(node));
    let leader = stage.settle();
    assert_eq!(stage.read(leader), lines(100));
}

pub(crate) fn a_member_that_was_down_catches_up_from_the_log<L: Wired<Rules = Without>>() {
    // Entries that are no longer in memory are read from disk.
    let options = LogSettings { max_cached_log_bytes: Some(0), ..LogSettings::default() };
    let mut stage = Stage::<L>::new(3, 0, &options);
    let leader = stage.settle();
    let late = others(&stage, leader)[0];
    stage.sim.crash(late);
    for line in lines(100) {
        stage.write(leader, line);
    }
    stage.sim.restart(late);
    stage.settle();
    assert_eq!(stage.status(late).snapshot, Index::ZERO);
    assert_eq!(stage.read(late), lines(100));
}

#[track_caller]
fn change<L: Wired<Rules = Without>>(stage: &mut Stage<L>, promotion: &Change) {
    let end = stage.sim.now() + 20 * SECOND;
    loop {
        let leader = stage.leader();
        let ticket = stage.ask(leader, Call::Change(vec![promotion.clone()]));
        match stage.answered(ticket) {
            Answer::Changed(Outcome::Done(())) => return,
            reply => assert!(stage.sim.now() < end, "{promotion:?} came to {reply:?}"),
        }
        stage.run_for(SECOND / 4);
    }
}

pub(crate) fn members_come_and_go<L: Wired<Rules = Without>>() {
    let mut stage = Stage::<L>::new(3, 1, &LogSettings::default());
    let newcomer = NodeId(4);
    let leader = stage.leader();
    stage.write(leader, "line 0");
    let contact = stage.contact(newcomer);
    change(&mut stage, &Change::Add { node: newcomer, contact });
    let leader = stage.settle();
    let seat = |stage: &Stage<L>, node| stage.status(leader).members.member(node).map(|it| it.seat);
    assert_eq!(seat(&stage, newcomer), Some(MemberRole::Learner));
    assert_eq!(stage.read(newcomer), lines(1), "a learner serves reads");
    change(&mut stage, &Change::Promote(newcomer));
    let first = stage.settle();
    stage.write(first, "line 1");
    change(&mut stage, &Change::Remove(first));
    let rest = others(&stage, first);
    let second = stage.leader_of(&rest);
    stage.write(second, "line 2");
    // Of the three that are left, two decide: the one that was removed is not waited for.
    stage.sim.crash(first);
    let third = *rest.iter().find(|node| **node != second).expect("three are left");
    stage.sim.crash(third);
    let rest: Vec<_> = rest.into_iter().filter(|node| *node != third).collect();
    let leader = stage.leader_of(&rest);
    stage.write(leader, "line 3");
    assert_eq!(stage.read(leader), lines(4));
}

pub(crate) fn leadership_is_handed_over<L: Wired<Rules = Without>>() {
    let mut stage = Stage::<L>::of_three();
    let old = stage.settle();
    let target = others(&stage, old)[0];
    let ticket = stage.ask(old, Call::Transfer(Some(target)));
    assert_eq!(stage.answered(ticket), Answer::Transferred(Outcome::Done(())));
    assert_eq!(stage.settle(), target);
    stage.write(target, "line 0");
    assert_eq!(stage.read(old), lines(1));
}

pub(crate) fn invalid_requests_are_refused<L: Wired<Rules = Without>>() {
    let options = LogSettings { max_command_bytes: Some(100), ..LogSettings::default() };
    let mut stage = Stage::<L>::new(3, 0, &options);
    let leader = stage.settle();
    let long = stage.ask(leader, Call::Write(Bytes::from(vec![b'x'; 101])));
    let refusal = Refusal::TooLarge { max_bytes: 100 };
    assert_eq!(stage.answered(long), Answer::Written(Outcome::Refused(refusal)));
    let unknown_node = stage.ask(leader, Call::Change(vec![Change::Promote(NodeId(9))]));
    let reply = stage.answered(unknown_node);
    assert!(matches!(reply, Answer::Changed(Outcome::Refused(Refusal::BadChange(_)))), "{reply:?}");
    let nowhere = stage.ask(leader, Call::Transfer(Some(NodeId(9))));
    let refusal = Refusal::NoSuccessor;
    assert_eq!(stage.answered(nowhere), Answer::Transferred(Outcome::Refused(refusal)));
    let follower = others(&stage, leader)[0];
    let elsewhere = stage.ask(follower, Call::Change(vec![Change::Remove(leader)]));
    let refusal = Refusal::NotLeader { leader: Some(leader) };
    assert_eq!(stage.answered(elsewhere), Answer::Changed(Outcome::Refused(refusal)));
}

/// Uncommitted data is bounded. Proposals beyond the limit are refused, and accepted ones end.
pub(crate) fn a_leader_alone_refuses_what_it_cannot_keep<L: Wired<Rules = Without>>() {
    let (max_command_bytes, max_uncommitted_bytes) = (Some(1_000), Some(4_000));
    let options =
        LogSettings { max_command_bytes, max_uncommitted_bytes, ..LogSettings::default() };
    let mut stage = Stage::<L>::new(3, 0, &options);
    let leader = stage.settle();
    others(&stage, leader).into_iter().for_each(|node| stage.sim.stall_disk(node, 2 * SECOND));
    let tickets: Vec<_> =
        (0..20).map(|_| stage.ask(leader, Call::Write(Bytes::from(vec![b'x'; 900])))).collect();
    stage.run_for(SECOND);
    let refused = |ticket| {
        let refusal = Refusal::Busy;
        stage.answer(ticket) == Some(&Answer::Written(Outcome::Refused(refusal)))
    };
    let count = tickets.iter().filter(|ticket| refused(**ticket)).count();
    assert!((12..20).contains(&count), "{count} of 20 were refused");
    stage.settle();
    let reply: Vec<_> = tickets.iter().map(|ticket| stage.answered(*ticket)).collect();
    let done = reply.iter().filter(|reply| matches!(reply, Answer::Written(Outcome::Done(_))));
    assert_eq!(done.count(), 20 - count, "{reply:?}");
}

pub(crate) fn a_log_is_shortened_when_the_disk_is_short<L: Wired<Rules = Without>>() {
    let mut stage = Stage::<L>::of_three();
    let leader = stage.settle();
    for line in lines(50) {
        stage.write(leader, line);
    }
    stage.settle();
    for node in stage.nodes().collect::<Vec<_>>() {
        assert!(stage.sim.records(node).len() > 10);
        stage.sim.request(node, Token(1 << 40), Request::Compact);
        stage.until("its log is short", |stage| {
            stage.sim.records(node).len() <= 2 && stage.status(node).snapshot >= Index(50)
        });
    }
    assert_eq!(stage.read(leader), lines(50));
}
