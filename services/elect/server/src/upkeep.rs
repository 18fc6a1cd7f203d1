//! Background work on the group's log: publishes this node's report, replaces members while this
//! node leads, and notices a restored directory.

use std::time::Duration;

use synod_consensus::{Change, Contact, MemberRole, Membership, Outcome};
use synod_engine::{Incarnation, NodeId};
use synod_runtime::{NodeStatus, Operation};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::group::{Group, Replacement, Report, Update};

/// Number of leader timeouts within which a follower should have caught up.
const CATCH_UP_TIMEOUTS: u32 = 5;

/// Runs until the sender of `report` is dropped.
pub(crate) async fn run(
    group: Group,
    report: watch::Receiver<Report>,
    has_lease: bool,
    leader_timeout: Duration,
) {
    let watch_log = async {
        warn_if_behind(&group, leader_timeout).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = maintain(&group, report, has_lease, leader_timeout) => {}
        () = watch_log => {}
    }
}

/// Returns once this node has caught up with a leader, or has warned that it does not.
///
/// A leader never sends entries again that a follower has acknowledged. A follower that was restored
/// from a backup therefore stays behind, although it looks healthy.
async fn warn_if_behind(group: &Group, leader_timeout: Duration) {
    let mut followed = None;
    let mut since = Instant::now();
    // A read completes when this node has applied everything that the leader had committed.
    while !matches!(timeout(leader_timeout, group.handle.query(())).await, Ok(Outcome::Done(()))) {
        let log = group.handle.status().log;
        let current = log.leader.map(|leader| (leader, log.epoch));
        if current.is_none() || current != followed {
            followed = current;
            since = Instant::now();
        } else if since.elapsed() > leader_timeout * CATCH_UP_TIMEOUTS {
            return warn!(
                "this node does not catch up with its leader. If its --dir was restored from a backup, two \
                 commands may run: stop the node, empty the directory, and start it with --join"
            );
        }
        sleep(leader_timeout).await;
    }
}

async fn maintain(
    group: &Group,
    mut report: watch::Receiver<Report>,
    has_lease: bool,
    leader_timeout: Duration,
) {
    let mut leaders = group.handle.leader_changes();
    loop {
        let status = group.handle.status();
        let me = status.log.node.0;
        let own = *report.borrow_and_update();

        // Failures of both steps are retried in the next round.
        let is_outdated = group.state.borrow().report(me) != own;
        if is_outdated && status.log.leader.is_some() {
            group.write(&Update::Report(me, own), leader_timeout).await;
        }
        if let Some(change) = next_change(group, has_lease) {
            let operation = group.handle.operate(Operation::Change(vec![change]));
            timeout(leader_timeout, operation).await.ok();
        }

        tokio::select! {
            changed = report.changed() => if changed.is_err() { return },
            Ok(()) = leaders.changed() => {}
            () = sleep(leader_timeout / 5) => {}
        }
    }
}

/// Whether the node was started to replace another, and is not a member yet.
pub(crate) fn awaits_admission(status: &NodeStatus) -> bool {
    let contact = status.log.members.member(status.log.node).and_then(|own| own.contact.as_ref());
    let is_member = contact.is_some_and(|contact| contact.incarnation == status.incarnation);
    status.incarnation.is_newcomer() && !is_member
}

/// The change of members that this node should make now, if any.
fn next_change(group: &Group, has_lease: bool) -> Option<Change> {
    let NodeStatus { log, lease, .. } = group.handle.status();

    // A state that lags behind the members could name the directory that was just replaced.
    let is_current = log.members_settled && log.applied == log.last;

    // The command runs on the old members' lease until the new members have granted one. That is
    // safe across one change, because the two majorities overlap, but not across two.
    let is_lease_renewed = lease.is_some() || !has_lease;
    if log.leader != Some(log.node) || !is_current || !is_lease_renewed {
        return None;
    }

    let state = group.state.borrow();
    let mut others = state.replacements.iter().filter(|(node, _)| **node != log.node.0);
    others.find_map(|(node, replacement)| step(&log.members, NodeId(*node), replacement))
}

/// The next step of a replacement, or `None` if it is complete.
pub(crate) fn step(members: &Membership, node: NodeId, new: &Replacement) -> Option<Change> {
    let incarnation = Incarnation(new.incarnation);
    let contact =
        Contact { incarnation, address: new.address.clone(), client_address: String::new() };
    let Some(member) = members.member(node) else { return Some(Change::Add { node, contact }) };
    match &member.contact {
        Some(known) if *known == contact => {
            (member.seat == MemberRole::Learner).then_some(Change::Promote(node))
        }
        Some(known) if known.incarnation == incarnation => Some(Change::Add { node, contact }),
        // The new directory lacks the old one's votes, so it must join as a different voter.
        Some(_) | None => Some(Change::Remove(node)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_removes_the_old_voter_before_it_adds_and_promotes_the_new_one() {
        let mut members = Membership::founded_by(&[1, 2, 3].map(NodeId).into_iter().collect());
        for random in [2, 4] {
            let incarnation = Incarnation::newcomer(random).0;
            let new = Replacement { incarnation, address: "there:1".into() };
            let mut steps = Vec::new();
            while let Some(change) = step(&members, NodeId(3), &new) {
                steps.push(change.to_string());
                members = members.changed(&[change]).unwrap();
            }
            assert_eq!(steps, ["remove n3", "add n3", "promote n3"]);
        }
    }
}
