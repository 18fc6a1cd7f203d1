//! Lists what anyone may use through S3 without a login. This is no finding, since somebody has asked for it.

use std::time::Duration;

use serde_json::json;
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_cli::target::Target;
use synod_error::ErrorMessage;
use synod_fs_client::buckets::{Buckets, CONSOLE_ROUTE, Exposure, PublicKeys};
use synod_net::http::{Request, StatusCode};
use tokio::time::timeout;

use crate::http::send;
use crate::survey::Survey;

const MAX_ANSWER_BYTES: usize = 64 << 20;
/// The route waits much longer for a majority than the rest of the report does.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Prints nothing if no bucket that the caller may read has anything public.
pub(super) async fn show(target: &Target, survey: &Survey, as_json: bool) {
    let mut nodes = survey.nodes.iter();
    // Other checks report a file system that does not serve.
    let Some(node) = nodes.find(|node| {
        node.status.services.get("fs").is_some_and(|fs| fs.ready && fs.log.leader.is_some())
    }) else {
        return;
    };
    let answer = timeout(TIMEOUT, ask(target, &node.address)).await;
    let Buckets { buckets, unexamined, .. } = match answer.unwrap_or(Err("timed out".into())) {
        Ok(answer) => answer,
        Err(why) if as_json => {
            return print_json(
                &json!({ "check": "public", "findings": [], "error": why.to_string() }),
            );
        }
        Err(why) => return outln!("hint     public: the buckets could not be examined: {why}"),
    };

    let mut buckets = Vec::from_iter(buckets.into_iter().map(|bucket| bucket.exposure));
    buckets.retain(|bucket| !lines(bucket).is_empty());
    if buckets.is_empty() && unexamined == 0 {
        return;
    }
    if as_json {
        return print_json(
            &json!({ "check": "public", "findings": [], "buckets": buckets, "unexamined": unexamined }),
        );
    }
    for bucket in &buckets {
        for line in lines(bucket) {
            outln!("public   bucket {}: {line}", bucket.name);
        }
    }
    if unexamined > 0 {
        outln!("public   up to {unexamined} more objects, which were not examined");
    }
}

async fn ask(target: &Target, address: &str) -> Result<Buckets, ErrorMessage> {
    let request = Request::post_json(CONSOLE_ROUTE, r#""buckets""#);
    let response = send(target, address, &request).await.map_err(|error| error.reason)?;
    match response.status() {
        StatusCode::OK => {}
        // The node was built without S3, or the caller may see no bucket.
        StatusCode::NOT_FOUND | StatusCode::FORBIDDEN => return Ok(Buckets::default()),
        _ => return Err(response.into_error().await.reason.into()),
    }
    let body = response.bytes(MAX_ANSWER_BYTES).await.map_err(|error| error.reason)?;
    serde_json::from_slice(&body).map_err(ErrorMessage::new)
}

/// Keys are quoted, because they can have any characters.
fn lines(bucket: &Exposure) -> Vec<String> {
    let Exposure { acl, public, public_objects, examples, .. } = bucket;
    let mut lines = Vec::from_iter(public.iter().map(|PublicKeys { keys, allows }| {
        format!("anyone may {} at {keys:?}", allows.join(", "))
    }));
    if let Some(acl) = acl
        && acl.starts_with("public")
        && lines.is_empty()
    {
        lines.push(format!("its ACL is {}", acl.escape_debug()));
    }
    if *public_objects > 0 {
        let plural = if *public_objects == 1 { "" } else { "s" };
        let more = if *public_objects > examples.len() as u64 { ", ..." } else { "" };
        let names = Vec::from_iter(examples.iter().map(|name| format!("{name:?}")));
        lines.push(format!(
            "anyone may read {public_objects} object{plural} with a public ACL: {}{more}",
            names.join(", ")
        ));
    }
    lines
}
