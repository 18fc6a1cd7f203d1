//! The HTTP routes of a disk's port: the file system's protocol, the probes, and the metrics.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use synod_error::ErrorMessage;
use synod_fs_client::wire::{Action, Authorization, ROUTE};
use synod_http::{Origin, refuse};

use super::Visitor;
use super::disk::Disk;
use crate::connection::Requester;
use crate::server::Node;

/// A disk is not ready if the leader has accepted none of its reports for this long.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn routes(disk: Arc<Disk>) -> Router {
    let unknown = async || {
        let why = "this is a disk of a storage node, which serves /healthz, /readyz and /metrics";
        refuse(StatusCode::NOT_FOUND, why)
    };
    Router::new()
        .route(ROUTE, get(connect))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(readiness))
        .route("/metrics", get(metrics))
        .fallback(unknown)
        .with_state(disk)
}

fn unavailable(why: impl std::fmt::Display) -> Response {
    refuse(StatusCode::SERVICE_UNAVAILABLE, why)
}

/// Asks a member whether the caller may do this. Returns the response for a caller that may not.
async fn denial(disk: &Disk, visitor: &Visitor, action: Action) -> Option<Response> {
    let node = match disk.node() {
        Ok(node) => node,
        Err(why) => return Some(unavailable(why)),
    };
    match visitor.inquire(node.client.links(), action).await {
        Ok(Authorization::Allowed | Authorization::Unrestricted) => None,
        Ok(Authorization::Denied(why)) => Some(refuse(StatusCode::FORBIDDEN, why)),
        Ok(_) | Err(_) => Some(unavailable("no member can identify the caller")),
    }
}

async fn connect(
    State(disk): State<Arc<Disk>>,
    Extension(origin): Extension<Origin>,
    request: Request,
) -> Response {
    let visitor = match Visitor::new(disk.clone(), &origin, request.headers()).await {
        Ok(visitor) => visitor,
        Err(why) => return refuse(StatusCode::FORBIDDEN, why),
    };
    if !visitor.is_unrestricted()
        && let Some(denial) = denial(&disk, &visitor, Action::Connect).await
    {
        return denial;
    }
    disk.node().map_or_else(unavailable, |node| node.upgrade(Requester::Visitor(visitor), request))
}

/// The chunk server, if it is ready, and otherwise the reason.
fn ready_node(disk: &Disk) -> Result<Arc<Node>, ErrorMessage> {
    let node = disk.node()?;
    let standing = node.standing.get().clone();
    match standing.fault {
        Some(fault) => Err(fault.into()),
        None if standing.accepted_at.is_some_and(|at| at.elapsed() < READY_TIMEOUT) => Ok(node),
        None => Err("the leader does not answer the disk's reports".into()),
    }
}

async fn readiness(State(disk): State<Arc<Disk>>) -> Response {
    ready_node(&disk).map_or_else(unavailable, |_| "ok\n".into_response())
}

async fn metrics(
    State(disk): State<Arc<Disk>>,
    Extension(origin): Extension<Origin>,
    headers: HeaderMap,
) -> Response {
    let visitor = match Visitor::new(disk.clone(), &origin, &headers).await {
        Ok(visitor) => visitor,
        Err(why) => return refuse(StatusCode::FORBIDDEN, why),
    };
    // No login guards metrics without TLS, and a disk that reaches no member must still report that.
    if disk.options.tls.is_some()
        && !visitor.is_superuser()
        && let Some(denial) = denial(&disk, &visitor, Action::ReadMetrics).await
    {
        return denial;
    }
    let mut page = disk.http.metrics();
    let mut gauge = |name: &str, help: &str, value: u64| {
        write!(page, "# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n")
            .expect("a string takes any text");
    };
    let node = disk.node().ok();
    let standing = node.as_ref().map(|node| node.standing.get().clone());
    let has_failed = disk.failure.get().is_some()
        || standing.as_ref().is_some_and(|standing| standing.fault.is_some());
    let help = "1 if the disk works and the leader accepts its reports.";
    gauge("synod_ready", help, ready_node(&disk).is_ok().into());
    gauge("synod_fs_disk_failed", "1 if the directory cannot be used.", has_failed.into());
    if let Some((node, standing)) = node.zip(standing) {
        let (replicas, damaged) = node.disk.store().inventory().counts();
        gauge("synod_fs_disk_id", "The id of the disk.", node.id.0);
        gauge("synod_fs_disk_capacity_bytes", "Bytes offered for chunks.", standing.capacity_bytes);
        gauge("synod_fs_disk_used_bytes", "Bytes of the chunks held.", standing.used_bytes);
        gauge("synod_fs_disk_available_bytes", "Room for more chunks.", standing.available_bytes);
        gauge("synod_fs_disk_replicas", "Chunk files, including garbage.", replicas as u64);
        gauge("synod_fs_disk_replicas_damaged", "Replicas that await repair.", damaged as u64);
    }
    ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], page).into_response()
}
