//! The context and the limits of an HTTP request to a service.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

use crate::admission::ConnectionAuth;
use crate::http::HttpServer;
use crate::slots::ConnectionSlot;

/// The context of a request. Routes receive it as an `Extension`.
#[derive(Clone)]
pub struct RequestContext {
    pub(crate) server: HttpServer,
    slot: Arc<ConnectionSlot>,
    pub(crate) auth: Arc<ConnectionAuth>,
    /// The original URI, including the service's name.
    pub(crate) uri: Uri,
}

impl RequestContext {
    pub(crate) fn new<B>(
        server: &HttpServer,
        slot: &Arc<ConnectionSlot>,
        auth: &Arc<ConnectionAuth>,
        request: &axum::http::Request<B>,
    ) -> Self {
        Self {
            server: server.clone(),
            slot: slot.clone(),
            auth: auth.clone(),
            uri: request.uri().clone(),
        }
    }

    /// The server that received the request.
    #[must_use]
    pub fn server(&self) -> &HttpServer {
        &self.server
    }

    /// Waits until the node is stopping, so that a waiting request can reply in time.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.server.stopping()
    }
}

/// Builds an error response with the body `{"error": why}`.
pub fn refuse(code: StatusCode, why: impl std::fmt::Display) -> Response {
    let why = json!({ "error": why.to_string() }).to_string() + "\n";
    let mut response = (code, [(CONTENT_TYPE, "application/json")], why).into_response();
    if code == StatusCode::SERVICE_UNAVAILABLE {
        response.headers_mut().insert(RETRY_AFTER, 1.into());
    }
    response
}

/// Middleware that limits the requests in flight, and ends them when the node stops.
pub(crate) async fn limit_requests(
    Extension(context): Extension<RequestContext>,
    request: Request,
    next: Next,
) -> Response {
    let common = context.server.common.clone();
    let Ok(permit) = common.requests.clone().try_acquire_owned() else {
        common.slots.refused.inc();
        let why = "too many requests are in flight (max_http_connections); nothing was changed; try again";
        return refuse(StatusCode::SERVICE_UNAVAILABLE, why);
    };
    context.slot.set_idle(false);
    let in_flight = InFlight { slot: context.slot.clone(), _permit: permit };
    let cut_off = async {
        context.stopping().await;
        sleep(Duration::from_millis(common.limits.drain_ms)).await;
    };
    let response = tokio::select! {
        response = next.run(request) => response,
        () = cut_off => {
            refuse(StatusCode::GATEWAY_TIMEOUT, "the node is stopping; the request may or may not take effect")
        }
    };
    response.map(|body| Body::new(TrackedBody { body, _in_flight: in_flight }))
}

/// Middleware that applies the request timeout.
pub(crate) async fn apply_timeout(
    Extension(context): Extension<RequestContext>,
    request: Request,
    next: Next,
) -> Response {
    let limit = Duration::from_millis(context.server.common.limits.request_timeout_ms);
    timeout(limit, next.run(request)).await.unwrap_or_else(|_| {
        refuse(
            StatusCode::GATEWAY_TIMEOUT,
            "no answer in time; the request may or may not take effect",
        )
    })
}

/// Keeps the connection busy, and the request counted, until the response is sent.
struct InFlight {
    slot: Arc<ConnectionSlot>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.slot.set_idle(true);
    }
}

/// A response body that keeps its request in flight until it is sent.
struct TrackedBody {
    body: Body,
    _in_flight: InFlight,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
