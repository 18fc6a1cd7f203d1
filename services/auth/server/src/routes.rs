//! Changes and listings of rights over HTTP, at any node, and the lines that changes leave in the audit log.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use serde_json::json;
use synod_auth::{AUTH, Command, Kind, Rights};
use synod_node::{Caller, Calls, Hosted, Needs, Small, refuse};
use synod_runtime::{Handle, Oneshot, Outcome};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::Published;
use crate::gate::Guard;

/// More than the longest command that makes sense.
const MAX_BYTES: usize = 256 << 10;
/// How soon a node asks again whether it has caught up, and how long it waits for the answer.
const AGAIN: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_secs(2);

type Group = Handle<Published, Oneshot<Published>>;

/// What a node shows of the group whose rights are [shown](Published::shown) by `rights`. Call it within a runtime.
#[must_use]
pub fn shown(group: Group, rights: watch::Receiver<Option<Rights>>) -> Hosted {
    tokio::spawn(open(group.clone()));
    let calls = Calls::new(group.clone());
    let service = Small::new(AUTH, group.clone(), ())
        .route("/change", calls.write(|command: Command| command).layer(from_fn(audit)))
        .route("/list", calls.read(|(): ()| ()))
        .route("/me", post(me).with_state(group))
        .needs("/auth/change", Needs::Right(Kind::Admin))
        .needs("/auth/list", Needs::Right(Kind::Read))
        .needs("/auth/me", Needs::User);
    Hosted::new(service.gate(Arc::new(Guard::new(rights))))
}

/// Whether this node has now applied all that was committed before. Its rights are open from then on.
async fn catch_up(group: &Group) -> bool {
    matches!(timeout(PATIENCE, group.query(())).await, Ok(Outcome::Done(_)))
        && group.look(Published::open).await.is_some()
}

/// Opens the rights once they are those of today.
async fn open(group: Group) {
    let mut leader = group.leader_changes();
    // A node that joined a cluster without users waits here for good.
    while group.status().log.leader.is_none() {
        drop(timeout(PATIENCE, leader.changed()).await);
        sleep(AGAIN).await;
    }
    while !catch_up(&group).await {
        sleep(AGAIN).await;
    }
}

async fn me(State(group): State<Group>, Extension(mut caller): Extension<Caller>) -> Response {
    if !catch_up(&group).await {
        return refuse(
            StatusCode::SERVICE_UNAVAILABLE,
            "this node cannot confirm that it has all changes of rights",
        );
    }
    caller.refresh();
    let me = json!({ "user": caller.name(), "permissions": caller.permissions() });
    ([(CONTENT_TYPE, "application/json")], format!("{me}\n")).into_response()
}

/// Leaves a line at the node that was asked, which knows by whom. The leader knows only that a node hands it on.
async fn audit(Extension(caller): Extension<Caller>, request: Request, next: Next) -> Response {
    let (head, body) = request.into_parts();
    let Ok(body) = to_bytes(body, MAX_BYTES).await else {
        return refuse(
            StatusCode::PAYLOAD_TOO_LARGE,
            "the change is too long, or was cut off; nothing was changed",
        );
    };
    let is_handed_on = caller.is_trusted_as_node() && head.headers.contains_key("synod-forwarded");
    let command = serde_json::from_slice::<Command>(&body).ok().filter(|_| !is_handed_on);
    let request = Request::from_parts(head, Body::from(body));
    let Some(command) = command else { return next.run(request).await };
    // A task of its own, so that a caller who hangs up leaves a line all the same.
    let change = tokio::spawn(async move {
        let (head, body) = next.run(request).await.into_parts();
        let body = to_bytes(body, MAX_BYTES).await.unwrap_or_default();
        let outcome = match serde_json::from_slice::<synod_auth::Response>(&body) {
            Ok(Ok(())) => "changed",
            Err(_) if head.status != StatusCode::SERVICE_UNAVAILABLE => "may have changed",
            Ok(Err(_)) | Err(_) => "not changed",
        };
        let (user, address) = (caller.name(), caller.address());
        tracing::warn!(target: "audit", user, %address, "{outcome}: {command}");
        Response::from_parts(head, body.into())
    });
    change
        .await
        .unwrap_or_else(|_| refuse(StatusCode::GATEWAY_TIMEOUT, "it may or may not take effect"))
}
