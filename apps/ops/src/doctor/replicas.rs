//! Has the nodes compare their replicas. They report a difference among their services' problems.

use futures_util::future::join_all;
use synod_cli::exit::Result;
use synod_cli::target::Target;
use synod_error::ErrorMessage;
use synod_net::http::Request;

use crate::args::node_timeout;
use crate::finding::Finding;
use crate::http::send;
use crate::survey::Survey;

pub(super) const NOT_COMPARED: &str = "not_compared";
const MAX_ANSWER_BYTES: usize = 64 << 10;

/// Returns a finding for each node that has no result for some of its services.
pub(super) async fn compare(target: &Target) -> Result<Vec<Finding>> {
    // The nodes answer before this command stops waiting.
    let path = format!("/health/replicas?wait_ms={}", (node_timeout(target) / 4 * 3).as_millis());
    let request = Request::post(path, "");
    let survey = Survey::of(target).await?;
    let findings = survey.nodes.iter().map(async |node| {
        let (which, advice) = match without_result(target, &node.address, &request).await {
            Ok(services) if services.is_empty() => return None,
            Ok(services) => (
                format!("replica of {} with a majority", services.join(", ")),
                "this needs a leader, and a majority on the same release; a node that has installed a snapshot counts once all members have agreed, so start or remove those that are down, learners too; a large state needs a longer --timeout",
            ),
            Err(why) => (format!("replicas: {why}"), "ask again, as a user with `admin cluster`"),
        };
        let what = format!("node {} could not compare its {which}", node.status.node);
        Some(Finding::warning(what, advice).of_kind(NOT_COMPARED))
    });
    Ok(join_all(findings).await.into_iter().flatten().collect())
}

async fn without_result(
    target: &Target,
    address: &str,
    request: &Request,
) -> std::result::Result<Vec<String>, ErrorMessage> {
    let response = send(target, address, request).await.map_err(|error| error.reason)?;
    let response = response.success().await.map_err(|error| error.reason)?;
    let answer = response.bytes(MAX_ANSWER_BYTES).await.map_err(|error| error.reason)?;
    serde_json::from_slice(&answer).map_err(ErrorMessage::new)
}
