//! The questions about what one client can cost a node.

use std::time::Duration;

use futures_util::future::join_all;
use synod_error::{ErrorMessage, message};
use tokio::time::timeout;

use super::Findings;
use super::endpoints::Callers;
use super::exchange::{Exchange, Outcome, Target, Wire};
use super::node::Node;
use crate::cluster::until;

/// Memory that one client may add to the node's peak.
const MAX_GROWTH_MIB: u64 = 64;
/// Number of requests that a client sends without reading. Large responses total 200 MB.
const UNREAD_REQUESTS: usize = 400;
/// Time without a response after which a connection beyond the limit counts as queued.
const QUEUED_TIME: Duration = Duration::from_millis(500);

pub(super) async fn serves_again(node: &Node, target: &Target, request: &str) {
    let is_served = async || target.ask(Some(&node.root), request).await.0 == Outcome::Found;
    until(&format!("{target} serves"), async || is_served().await.then_some(())).await;
}

/// An oversized request is refused cheaply, with and without a login.
pub(super) async fn oversized_requests(node: &Node, targets: &[Target]) -> Findings {
    let mut findings = Findings::new();
    for target in targets {
        for (request, refusal) in target.endpoint.oversized {
            for token in [None, Some(node.root.as_str())] {
                // The other callers are known by their certificates or their users.
                if token.is_none() && target.endpoint.callers != Callers::Users {
                    continue;
                }
                let before = node.reset_peak_mib();
                let (outcome, exchange) = if target.endpoint.wire == Wire::Grpc {
                    target.ask_for(token, request, &[refusal]).await
                } else {
                    let mut exchange = target.send(token, request, 1);
                    (exchange.read_until(&[refusal]).await, exchange)
                };
                let is_refused = match outcome {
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

/// A port limits its connections, and serves again afterwards.
pub(super) async fn too_many_connections(node: &Node, targets: &[Target]) -> Findings {
    let mut findings = Findings::new();
    // Backups have a lower limit of their own, and each takes long.
    for target in targets.iter().filter(|target| target.endpoint.service != "backup") {
        let request = match target.endpoint.callers {
            Callers::Users => target.endpoint.requests[0].2,
            Callers::Nodes(request) => request,
            // `machines` asks this, because it needs a running executor. A question about a route
            // has a connection of its own, which ends with the answer.
            Callers::Executors | Callers::Routes => continue,
        };
        findings.extend(exhaust(target, Some(&node.root), request).await.err().map(String::from));
        serves_again(node, target, request).await;
    }
    findings
}

/// Opens connections until the port refuses, evicts or queues one. Returns them, or a finding.
pub(super) async fn exhaust(
    target: &Target,
    token: Option<&str>,
    request: &str,
) -> Result<Vec<Exchange>, ErrorMessage> {
    let limit = target.endpoint.max_connections;
    let mut open = Vec::new();
    while open.len() < 2 * limit {
        // Only a port for nodes may leave a caller waiting without a response.
        let may_queue = open.len() >= limit && matches!(target.endpoint.callers, Callers::Nodes(_));
        let wait = if may_queue { QUEUED_TIME } else { Duration::MAX };
        // Connecting one at a time would take long to reach a high limit.
        let batch = join_all((0..limit.div_ceil(32)).map(|_| target.ask_once(token, request)));
        let Ok(batch) = timeout(wait, batch).await else { return Ok(open) };
        let is_refused = batch.iter().any(|(outcome, _)| *outcome == Outcome::Closed);
        open.extend(batch.into_iter().map(|(_, exchange)| exchange));
        if is_refused || open.iter_mut().any(Exchange::is_closed) {
            return Ok(open);
        }
    }
    Err(message!("{target} keeps {} connections", open.len()))
}
