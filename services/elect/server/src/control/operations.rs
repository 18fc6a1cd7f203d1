//! The requests that change the group: handover and replacement.
//!
//! Both are written to the log, so any node accepts them. The leader carries them out.

use std::time::Duration;

use synod_consensus::{MAX_ADDRESS_BYTES, Outcome};
use synod_engine::{Incarnation, NodeId};
use synod_runtime::NodeStatus;
use tokio::time::{Instant, sleep};

use super::ControlError::{self, Invalid, Refused, Unknown};
use super::server::Shared;
use crate::group::{Group, Handover, Replacement, Update};
use crate::successor::candidates;
use crate::upkeep;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Time within which the runtime closes its connection to a node that has gone or is refused.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(7);

pub(super) async fn handover(shared: &Shared, to: Option<u64>) -> Result<(), ControlError> {
    let group = group(shared, "handover", to)?;
    let status = group.handle.status();
    let leader = leader(&status)?;
    if to == Some(leader) {
        return Ok(());
    }
    let to = choose_target(shared, &group, &status, to)?;

    let request = Handover { id: synod_io::random::u64(), epoch: status.log.epoch.0, to };
    match group.write(&Update::Handover(request), shared.config.timeout()).await {
        Outcome::Done(()) => {}
        // A low disk refuses writes, and is a good reason for a handover.
        _ if leader == shared.config.id => drop(shared.local_handover.send_replace(Some(request))),
        Outcome::Refused(why) => return Err(Refused(format!("{why}; try it on the leader"))),
        Outcome::Unknown => {}
    }

    let new_leader = || shared.view.borrow().leader.map(|(id, _)| id).filter(|id| *id != leader);

    // A request applies to one epoch, so it is void once the old leader has been elected again.
    let leads_again = || {
        let log = group.handle.status().log;
        log.leader == Some(NodeId(leader)) && log.epoch.0 > request.epoch
    };
    wait_until(shared.request_timeout, || new_leader().is_some() || leads_again()).await;
    match new_leader() {
        Some(new) if new == to => Ok(()),
        Some(new) => Err(Unknown(format!("node {new} leads instead of node {to}"))),
        None if leads_again() => Err(Unknown(format!("node {leader} leads again, not node {to}"))),
        None => Err(Unknown(format!("node {to} does not lead yet; see the log of node {leader}"))),
    }
}

/// Checks that the `named` node can lead, or chooses the best one.
fn choose_target(
    shared: &Shared,
    group: &Group,
    status: &NodeStatus,
    named: Option<u64>,
) -> Result<u64, ControlError> {
    let others = candidates(status, &group.state.borrow(), |_| false);
    let others = others.into_iter().map(|candidate| (candidate.node, candidate.report));
    let all = others.chain([(shared.config.id, shared.view.borrow().own)]);
    let able = all.filter(|(node, report)| {
        let is_wanted = named.is_none_or(|named| named == *node);
        is_wanted && report.can_lead() && status.log.leader != Some(NodeId(*node))
    });

    // Among equals, `min_by_key` keeps the order of the candidates.
    let best = able.min_by_key(|(_, report)| std::cmp::Reverse((report.health, report.priority())));
    best.map(|(node, _)| node).ok_or_else(|| match named {
        Some(node) => {
            let is_me = node == shared.config.id;
            let own = shared.view.borrow().own;
            let report = if is_me { own } else { group.state.borrow().report(node) };
            let reason = match report.priority() {
                _ if !is_me && !is_connected(status, node) => "is disconnected",
                0 => "has priority 0",
                _ if report.can_lead() => "does not vote yet",
                _ => "is sick",
            };
            Refused(format!("node {node} {reason}"))
        }
        None => Refused("no other node is connected and able to lead".into()),
    })
}

pub(super) async fn replace(
    shared: &Shared,
    node: u64,
    address: String,
    incarnation: u64,
) -> Result<(), ControlError> {
    let group = group(shared, "replace", Some(node))?;
    if node == shared.config.id {
        return Err(Invalid(format!("this is node {node}: run the command on another node")));
    }
    if !Incarnation(incarnation).is_newcomer() {
        return Err(Invalid("--incarnation is not one that a node with --join printed".into()));
    }
    if address.len() > MAX_ADDRESS_BYTES {
        return Err(Invalid(format!("the address is longer than {MAX_ADDRESS_BYTES} bytes")));
    }

    // A mistyped id must not remove a working node, which could cost the majority.
    let is_free = || {
        let status = group.handle.status();
        let member = status.log.members.member(NodeId(node));
        let contact = member.and_then(|member| member.contact.as_ref());
        let is_new = contact.is_some_and(|contact| contact.incarnation.0 == incarnation);
        let is_led = status.log.leader.is_some_and(|leader| is_new || leader.0 != node);
        is_led && (is_new || !is_connected(&status, node))
    };
    if !wait_until(DISCONNECT_TIMEOUT + shared.config.timeout() * 2, is_free).await {
        leader(&group.handle.status())?;
        return Err(Refused(format!("node {node} is still running: stop it first")));
    }

    let new = Replacement { incarnation, address };
    let update = Update::Replace(node, new.clone());
    if let Outcome::Refused(why) = group.write(&update, shared.request_timeout / 4).await {
        return Err(Refused(why.to_string()));
    }
    let is_complete = || {
        let log = group.handle.status().log;
        log.members_settled && upkeep::step(&log.members, NodeId(node), &new).is_none()
    };
    if wait_until(shared.request_timeout / 4, is_complete).await {
        return Ok(());
    }
    Err(Unknown(format!(
        "node {node} has not joined yet, and will as soon as it answers; check its address and \
         incarnation, and repeat the command if they were wrong"
    )))
}

/// The group's log, for a `command` that may name a `node`.
fn group(shared: &Shared, command: &str, node: Option<u64>) -> Result<Group, ControlError> {
    let config = &shared.config;
    if !config.algorithm.has_log() {
        return Err(Invalid(config.algorithm.lacks_log(command)));
    }
    if let Some(node) = node.filter(|node| config.peers.iter().all(|(id, _)| id != node)) {
        return Err(Invalid(format!("the group has no node {node}")));
    }
    shared.view.borrow().group.clone().ok_or_else(|| Refused("the node is starting".into()))
}

fn leader(status: &NodeStatus) -> Result<u64, ControlError> {
    let leader = status.log.leader.map(|leader| leader.0);
    leader.ok_or_else(|| Refused("this node knows no leader; a majority must be running".into()))
}

pub(super) fn is_connected(status: &NodeStatus, node: u64) -> bool {
    status.peers.iter().any(|peer| peer.node.0 == node && peer.version.is_some())
}

/// Returns whether the condition came to hold within `limit`.
async fn wait_until(limit: Duration, holds: impl Fn() -> bool) -> bool {
    let end = Instant::now() + limit;
    while !holds() {
        if Instant::now() >= end {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}
