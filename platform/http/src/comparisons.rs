//! Compares the replicas on an operator's request, and reports the results of all comparisons.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use synod_engine::NodeId;
use synod_lifecycle::Problem;
use synod_runtime::{Comparison, Standing};
use tokio::time::timeout;

use crate::pages::json;
use crate::{HttpServer, refuse};

/// The query of a request without one. The comparisons go on after the wait has ended.
const DEFAULT_QUERY: &str = "wait_ms=30000";

/// Has all replicas compared. Answers with the services that should have had a result, and have none.
pub(crate) async fn compare(
    State(server): State<HttpServer>,
    RawQuery(query): RawQuery,
) -> Response {
    let wait_ms = query.as_deref().unwrap_or(DEFAULT_QUERY).strip_prefix("wait_ms=");
    let Some(wait_ms) = wait_ms.and_then(|text| text.parse::<u32>().ok()) else {
        return refuse(StatusCode::BAD_REQUEST, "the only parameter is `wait_ms`, a number");
    };

    let asked = Instant::now();
    if let Some(control) = server.node_control() {
        timeout(Duration::from_millis(wait_ms.into()), control.compare()).await.ok();
    }

    let without_result = server.services.iter().filter_map(|hosted| {
        let log = hosted.service.status().log;
        let has_replica = |node| log.members.contains(node) && !log.members.is_arbiter(node);
        let replicas = log.members.iter().filter(|member| has_replica(member.node)).count();
        let Comparison { service, standing, judged, .. } =
            server.comparison(hosted.service.name())?;

        // A replica that differs is a problem of its own.
        let is_missing = judged < Some(asked) && standing != Standing::Differs;
        (is_missing && has_replica(log.node) && replicas > 1).then_some(service)
    });
    json(&BTreeSet::from_iter(without_result))
}

/// The problems of one service. A replica that differs from a majority is a fault of the service.
pub(crate) fn problems(comparison: &Comparison, NodeId(node): NodeId) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Standing::Disputed(others) = &comparison.standing {
        let others = Vec::from_iter(others.iter().map(|other| format!("node {}", other.0)));
        problems.push(Problem::error(
                "replicas_disputed",
                format!(
                    "the replica of node {node} differs from that of {}, and no majority agrees",
                    others.join(" and ")
                ),
                "nothing is replaced, and all nodes keep serving; restart these nodes one at a time, and \
                 start the members that are down; if the alarm stays, see the manual under \"Replicas that differ\"",
            ));
    }

    if let Some(why) = comparison.keep_failure() {
        problems.push(Problem::error(
                "replica_not_kept",
                format!("node {node} must keep its replica before it takes another, and cannot: {why}"),
                "the node neither catches up by a snapshot nor replaces the replica; move the files in \
                 blobs/kept to another disk, or make room for one snapshot; it then goes on by itself",
            ));
    }

    let kept = comparison.kept_states();
    if !kept.is_empty() {
        let files = Vec::from_iter(kept.iter().map(|path| path.display().to_string()));
        problems.push(Problem::error(
                "replica_replaced",
                format!(
                    "node {node} has given up a replica that differed or was in dispute, and keeps it in {}",
                    files.join(" and ")
                ),
                "one side has served wrong values; check the machines' memory; if the kept state may be \
                 the right one, save it with `synod backup --from DIR --kept FILE`; moving FILE out of its folder ends this alarm",
            ));
    }
    problems
}
