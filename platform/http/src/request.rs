//! The context and the limits of an HTTP request to a service.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use synod_net::http::ErrorBody;
use tokio::time::{sleep, timeout};

use crate::admission::ConnectionAuth;
use crate::bodies::{charge_body, track};
use crate::buffers::Buffers;
use crate::http::HttpServer;
use crate::slots::ConnectionSlot;

/// The context of a request. Routes receive it as an `Extension`.
#[derive(Clone)]
pub struct RequestContext {
    pub(crate) server: HttpServer,
    slot: Arc<ConnectionSlot>,
    pub(crate) auth: Arc<ConnectionAuth>,
    pub(crate) buffers: Buffers,
    /// The original URI, including the service's name.
    pub(crate) uri: Uri,
}

impl RequestContext {
    pub(crate) fn new<B>(
        server: &HttpServer,
        slot: &Arc<ConnectionSlot>,
        auth: &Arc<ConnectionAuth>,
        buffers: &Buffers,
        request: &axum::http::Request<B>,
    ) -> Self {
        Self {
            server: server.clone(),
            slot: slot.clone(),
            auth: auth.clone(),
            buffers: buffers.clone(),
            uri: request.uri().clone(),
        }
    }

    pub fn server(&self) -> &HttpServer {
        &self.server
    }

    /// The account of the request's connection in the route's service. It lasts beyond an upgrade.
    pub fn buffers(&self) -> &Buffers {
        &self.buffers
    }

    /// Waits until the node is stopping, so that a waiting request can reply in time.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.server.stopping()
    }
}

/// Builds an error response with the body `{"error": why}`.
pub fn refuse(code: StatusCode, why: impl std::fmt::Display) -> Response {
    let why = ErrorBody::line(why);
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
    let Some(permit) = common.requests.admit(context.buffers.account().name()) else {
        return common.requests.refuse();
    };
    let in_flight = InFlight::new(context.slot.clone(), Some(permit));
    let cut_off = async {
        context.stopping().await;
        sleep(Duration::from_millis(common.limits.drain_ms)).await;
    };
    let answer = async {
        let (request, _charge) = charge_body(&context.buffers, request).await;
        next.run(request).await
    };
    let response = tokio::select! {
        response = answer => response,
        () = cut_off => {
            refuse(StatusCode::GATEWAY_TIMEOUT, "the node is stopping; the request may or may not take effect")
        }
    };
    track(response, context.buffers, in_flight)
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
pub(crate) struct InFlight {
    slot: Arc<ConnectionSlot>,
    _permit: Option<Arc<str>>,
}

impl InFlight {
    pub(crate) fn new(slot: Arc<ConnectionSlot>, permit: Option<Arc<str>>) -> Self {
        slot.set_idle(false);
        Self { slot, _permit: permit }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.slot.set_idle(true);
    }
}
