//! The context and the limits of an HTTP request to a service.

use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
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
use futures_util::TryStreamExt;
use hyper::body::{Frame, SizeHint};
use serde_json::json;
use synod_io::sync::lock;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

use crate::admission::ConnectionAuth;
use crate::buffers::{BufferCharge, Buffers};
use crate::http::HttpServer;
use crate::slots::ConnectionSlot;

/// Size up to which a body is not counted, like the connection's own buffer.
const SMALL_BODY_BYTES: usize = 16 << 10;
/// The most memory that a request counts. Routes stream the bodies that are longer.
const MAX_REQUEST_BYTES: usize = 8 << 20;

/// The context of a request. Routes receive it as an `Extension`.
#[derive(Clone)]
pub struct RequestContext {
    pub(crate) server: HttpServer,
    slot: Arc<ConnectionSlot>,
    pub(crate) auth: Arc<ConnectionAuth>,
    buffers: Buffers,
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

    /// The server that received the request.
    #[must_use]
    pub fn server(&self) -> &HttpServer {
        &self.server
    }

    /// The account of the request's connection, which lasts beyond an upgrade.
    #[must_use]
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
    response.map(|body| {
        Body::new(TrackedBody { body, buffers: context.buffers, _in_flight: in_flight })
    })
}

/// The charge for a request's body. It is `None` once the route has exempted the body.
type BodyCharge = Mutex<Option<BufferCharge>>;

/// Counts the body of a request until the returned charge is dropped.
async fn charge_body(buffers: &Buffers, request: Request) -> (Request, Option<Arc<BodyCharge>>) {
    // A route holds the body, its decoded form, and a command.
    let memory_bytes = |body_bytes: usize| body_bytes.saturating_mul(3).min(MAX_REQUEST_BYTES);
    let length = request.body().size_hint().exact().map(|length| length as usize);
    let (mut request, charge) = match length {
        Some(..=SMALL_BODY_BYTES) => return (request, None),
        Some(length) => {
            let charge = buffers.charge_in_turn(memory_bytes(length)).await;
            (request, Arc::new(BodyCharge::new(Some(charge))))
        }
        None => {
            let charge = Arc::new(BodyCharge::new(Some(buffers.charge(0))));
            let growing = charge.clone();
            let mut received_bytes = 0;
            let count = move |chunk: &Bytes| {
                received_bytes += chunk.len();
                if let Some(charge) = lock(&growing).as_mut() {
                    charge.set(memory_bytes(received_bytes));
                }
            };
            let counted = |body: Body| Body::from_stream(body.into_data_stream().inspect_ok(count));
            (request.map(counted), charge)
        }
    };
    request.extensions_mut().insert(Arc::downgrade(&charge));
    (request, Some(charge))
}

/// Takes a request's body out of the node's [`Buffers`], for a route that bounds its transfers itself.
pub fn exempt_body(request: &Request) {
    if let Some(charge) = request.extensions().get::<Weak<BodyCharge>>().and_then(Weak::upgrade) {
        *lock(&charge) = None;
    }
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
    buffers: Buffers,
    _in_flight: InFlight,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        let hold = |data: Bytes| {
            if data.len() > SMALL_BODY_BYTES { self.buffers.hold(data) } else { data }
        };
        frame.map_ok(|frame| frame.map_data(hold))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
