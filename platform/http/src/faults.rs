//! Applies the [verdict](Health) on each service to its routes, and reports its faults and panics.

use std::pin::{Pin, pin};

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::FutureExt;
use synod_engine::NodeId;
use synod_io::panic::tolerate_future;
use synod_lifecycle::Problem;
use synod_runtime::{Health, Unfit};

use crate::revocable::{end_body_at, interrupted};
use crate::{Hosted, refuse};

impl Hosted {
    pub(crate) fn health(&self) -> Health {
        self.service.health().cloned().unwrap_or_default()
    }

    /// The service's fault on `node`. Those of the whole node are left out, because it reports them once.
    pub(crate) fn fault_problem(&self, NodeId(node): NodeId) -> Option<Problem> {
        let fault = self
            .health()
            .fault()
            .filter(|fault| ![Unfit::DiskHung, Unfit::Gated].contains(fault))?;
        let report = fault.report()?;
        let what = format!("node {node} does not serve: {fault}");
        Some(Problem::error(report.kind, what, report.advice))
    }
}

/// Runs a route and sends its response, for as long as `health` names no fault, and `unrestored`
/// returns no refusal.
pub(crate) async fn run(
    health: Option<Health>,
    unrestored: Option<impl Future<Output = String>>,
    request: Request,
    next: Next,
) -> Response {
    let Some((health, unrestored)) = health.zip(unrestored) else { return next.run(request).await };
    let unavailable =
        |why| refuse(StatusCode::SERVICE_UNAVAILABLE, format!("{why}; nothing was changed"));
    if let Some(fault) = health.fault() {
        return unavailable(fault.refusal());
    }

    let is_read = request.method().is_safe();
    let mut failed = Box::pin(health.failed().map(Unfit::refusal));
    tokio::select! {
        biased;
        why = unrestored => unavailable(why),
        response = next.run(request) => end_body_at(failed, response),
        why = &mut failed => if is_read { unavailable(why) } else { interrupted(why) },
    }
}

/// Middleware that turns the panic of a route into an error response.
pub async fn contain_panics(request: Request, next: Next) -> Response {
    respond(request.method().is_safe(), pin!(next.run(request))).await
}

/// The result of `route`, or an error response if it panics.
pub(crate) async fn respond(
    is_read: bool,
    route: Pin<&mut impl Future<Output = Response>>,
) -> Response {
    const WHY: &str = "the request has met a bug; see the node's log";
    tolerate_future(route).await.unwrap_or_else(|| match is_read {
        true => refuse(StatusCode::INTERNAL_SERVER_ERROR, WHY),
        false => interrupted(WHY),
    })
}
