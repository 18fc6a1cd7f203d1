//! The questions about what one client can cost a node.

use super::Findings;
use super::exchange::{Exchange, Outcome, Target, Wire};
use super::node::{MAX_CONNECTIONS, Node};
use crate::cluster::until;

/// Memory that one client may add to the node's peak.
const MAX_GROWTH_MIB: u64 = 64;
/// Number of requests that a client sends without reading. Large responses total 200 MB.
const UNREAD_REQUESTS: usize = 400;

/// The first request of an endpoint. A port for nodes has none.
fn ordinary(target: &Target) -> Option<&'static str> {
    target.endpoint.requests.first().map(|(.., request)| *request)
}

async fn serves_again(node: &Node, target: &Target, request: &str) {
    let is_served = async || target.ask(Some(&node.root), request).await.0 == Outcome::Found;
    until(&format!("{target} serves"), async || is_served().await.then_some(())).await;
}

/// An oversized request is refused cheaply, with and without a login.
pub(super) async fn oversized_requests(node: &Node, targets: &[Target]) -> Findings {
    let mut findings = Findings::new();
    for target in targets {
        for (request, refusal) in target.endpoint.oversized {
            for token in [None, Some(node.root.as_str())] {
                let before = node.reset_peak_mib();
                let mut exchange = target.send(token, request, 1);
                let is_refused = match exchange.read_until(&[refusal]).await {
                    // Only a decoder counts elements, so that refusal must not come before a login.
                    Outcome::Found => token.is_some() || !refusal.starts_with("too many"),
                    Outcome::Denied => token.is_none(),
                    // The reset of a connection with unread input can overtake the refusal.
                    Outcome::Closed => target.endpoint.wire != Wire::Grpc,
                    Outcome::StillOpen => false,
                };
                let growth = node.peak_mib().saturating_sub(before);
                let is_served = target
                    .endpoint
                    .wire
                    .successes()
                    .iter()
                    .any(|words| exchange.text.contains(words));
                if is_served || !is_refused || growth > MAX_GROWTH_MIB {
                    findings.push(format!(
                        "{target} takes {growth} MiB for {request}: {}",
                        exchange.text
                    ));
                }
            }
        }
    }
    findings
}

/// A client that never reads neither fills the node's memory nor keeps others waiting.
pub(super) async fn unread_responses(node: &Node, targets: &[Target]) -> Findings {
    let mut findings = Findings::new();
    for target in targets {
        let Some(large) = target.endpoint.large else { continue };
        let before = node.reset_peak_mib();
        let _unread = target.send(Some(&node.root), large, UNREAD_REQUESTS);
        // Each round trip of another client also gives the node a turn for the unread requests.
        for _ in 0..10 {
            serves_again(node, target, large).await;
        }
        let growth = node.peak_mib().saturating_sub(before);
        if growth > MAX_GROWTH_MIB {
            findings.push(format!("{target} takes {growth} MiB for unread responses"));
        }
    }
    findings
}

/// Beyond its limit a port refuses or evicts a client, and it serves again afterwards.
pub(super) async fn too_many_connections(node: &Node, targets: &[Target]) -> Findings {
    let mut findings = Findings::new();
    for target in targets {
        // Backups have a lower limit of their own, and each takes long.
        let Some(request) = ordinary(target).filter(|_| target.endpoint.row != "backup") else {
            continue;
        };
        // The file system's limit has no setting.
        let limit = if target.endpoint.wire == Wire::Files { 1_024 } else { MAX_CONNECTIONS };
        let mut open = Vec::new();
        let mut is_limited = false;
        while !is_limited && open.len() < 2 * limit {
            open.push(target.ask(Some(&node.root), request).await.1);
            is_limited = open.iter_mut().any(Exchange::is_closed);
        }
        if !is_limited {
            findings.push(format!("{target} keeps {} connections", open.len()));
        }
        drop(open);
        serves_again(node, target, request).await;
    }
    findings
}
