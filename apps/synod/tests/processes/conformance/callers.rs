//! The questions about who may call: nobody without a login, a user only within its permissions,
//! and only until its access ends.

use std::time::Duration;

use serde_json::{Value, json};
use synod_error::{ErrorMessage, bail};

use super::endpoints::Callers;
use super::exchange::{Exchange, Outcome, Target};
use super::node::{Node, SECRET, SECRET_IN_BASE64};
use super::{Findings, reference};
use crate::cluster::until;

/// Time for which a storage node remembers that a user may read and write all files.
const DISK_DELAY: Duration = Duration::from_secs(1);

fn for_users(targets: &[Target]) -> impl Iterator<Item = &Target> {
    targets.iter().filter(|target| target.endpoint.callers == Callers::Users)
}

/// Checks that every request with this token is denied.
async fn all_denied(targets: &[Target], token: Option<&str>, caller: &str) -> Findings {
    let mut findings = Findings::new();
    for target in for_users(targets) {
        let mut outcomes = Vec::new();
        for (.., request) in target.endpoint.requests {
            outcomes.push((request, target.ask(token, request).await.0));
        }
        for (request, confirmation) in
            target.endpoint.streams.iter().filter(|(_, text)| !text.is_empty())
        {
            outcomes.push((request, target.ask_for(token, request, &[confirmation]).await.0));
        }
        for (request, outcome) in outcomes {
            if outcome != Outcome::Denied {
                findings.push(format!("{target} does not deny {request} {caller}: {outcome:?}"));
            }
        }
    }
    findings
}

pub(super) async fn without_login(targets: &[Target]) -> Findings {
    all_denied(targets, None, "without a login").await
}

fn permission(kind: &str, service: &str, prefix: &str) -> Value {
    json!({ "kind": kind, "service": service, "prefix": prefix })
}

/// Each request is served with the permission that the reference names, and denied with those that
/// come closest to it.
pub(super) async fn narrow_user(node: &Node, targets: &[Target]) -> Findings {
    let (user, token) = node.add_user(&[], 3_600).await;
    let mut findings = Findings::new();
    for target in targets {
        let row = target.endpoint.row;
        for (words, prefix, request) in target.endpoint.requests {
            let cell = reference::cell(row, words);
            let others = reference::other_kinds(&cell).into_iter();
            let mut closest = Vec::from_iter(others.map(|kind| permission(kind, row, "")));
            closest.push(permission("admin", if row == "queue" { "kv" } else { "queue" }, ""));
            if !prefix.is_empty() {
                closest.push(permission("admin", row, &format!("{prefix}deeper/")));
            }
            let mut exact = vec![permission(cell.kind, row, prefix)];
            if row == "jobs" {
                // The reference says below its table that a job also needs its files.
                exact.push(permission("admin", "fs", ""));
                closest.push(permission("admin", "fs", ""));
            }

            for (granted, expected) in [(closest, Outcome::Denied), (exact, Outcome::Found)] {
                node.change(json!({ "grant": [user, granted] })).await;
                let (outcome, Exchange { text, .. }) = target.ask(Some(&token), request).await;
                node.change(json!({ "revoke": [user, granted] })).await;
                if outcome != expected {
                    findings.push(format!(
                        "{target} answers {request} of a user with {}: {text}",
                        json!(granted)
                    ));
                }
            }
        }
    }
    findings
}

/// The part of a caller's access that ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ending {
    User,
    Permission,
    Token,
}

/// Every open stream ends without revealing what is written afterwards, and new requests are denied.
pub(super) async fn ended_access(node: &Node, targets: &[Target], ending: Ending) -> Findings {
    let everything = [permission("admin", "*", "")];
    let mut valid_s = if ending == Ending::Token { 3 } else { 3_600 };
    let (user, token, streams) = loop {
        let (user, token) = node.add_user(&everything, valid_s).await;
        match open_streams(targets, &token).await {
            Ok(streams) => break (user, token, streams),
            Err(finding) if valid_s > 60 => return vec![finding.into()],
            // On a busy machine the token has expired before all streams were open. Asking whether
            // it is still valid is not enough: the access key is older, and can expire first.
            Err(_) => valid_s *= 2,
        }
    };

    match ending {
        Ending::User => node.change(json!({ "remove_user": user })).await,
        Ending::Permission => node.change(json!({ "revoke": [user, everything] })).await,
        Ending::Token => {
            until("the token expires", async || (!node.accepts(&token).await).then_some(())).await;
        }
    }
    let disks_know = tokio::time::sleep(DISK_DELAY);
    node.write_secrets().await;

    let after = format!("after the end of the {ending:?}");
    let mut findings = Findings::new();
    for (name, mut stream) in streams {
        match stream.read_until(&[SECRET, SECRET_IN_BASE64]).await {
            Outcome::Denied | Outcome::Closed => {}
            Outcome::Found => findings.push(format!("{name} reveals a secret {after}")),
            Outcome::StillOpen => findings.push(format!("{name} stays open {after}")),
        }
    }
    node.remove_secrets().await;
    let (disks, others): (Vec<_>, Vec<_>) =
        targets.iter().cloned().partition(|target| target.port == "disk");
    findings.extend(all_denied(&others, Some(&token), &after).await);
    if !disks.is_empty() {
        disks_know.await;
        findings.extend(all_denied(&disks, Some(&token), &after).await);
    }
    findings
}

async fn open_streams(
    targets: &[Target],
    token: &str,
) -> Result<Vec<(String, Exchange)>, ErrorMessage> {
    let mut streams = Vec::new();
    for target in for_users(targets) {
        for (request, confirmation) in target.endpoint.streams {
            let name = format!("{request} of {target}");
            let (outcome, stream) = target.ask_for(Some(token), request, &[confirmation]).await;
            if outcome != Outcome::Found {
                bail!("{name} does not open: {}", stream.text);
            }
            streams.push((name, stream));
        }
    }
    Ok(streams)
}
