//! One request to a service over HTTP, and its bounds.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, HOST, HeaderName, ORIGIN, RETRY_AFTER};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

use crate::admission::Line;
use crate::http::HttpServer;
use crate::places::Place;

/// The context of a request. Routes receive it as an `Extension`.
#[derive(Clone)]
pub struct Visit {
    pub(crate) server: HttpServer,
    place: Arc<Place>,
    pub(crate) line: Arc<Line>,
    /// The original URI, including the service's name.
    pub(crate) uri: Uri,
}

impl Visit {
    pub(crate) fn new<B>(
        server: &HttpServer,
        (place, line): (&Arc<Place>, &Arc<Line>),
        request: &axum::http::Request<B>,
    ) -> Self {
        Self {
            server: server.clone(),
            place: place.clone(),
            line: line.clone(),
            uri: request.uri().clone(),
        }
    }

    /// Waits until the node is stopping, so that a waiting request can reply in time.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.server.stopping()
    }
}

/// An answer that says what is wrong, as JSON.
pub fn refuse(code: StatusCode, why: impl std::fmt::Display) -> Response {
    let why = json!({ "error": why.to_string() }).to_string() + "\n";
    let mut response = (code, [(CONTENT_TYPE, "application/json")], why).into_response();
    if code == StatusCode::SERVICE_UNAVAILABLE {
        response.headers_mut().insert(RETRY_AFTER, 1.into());
    }
    response
}

/// Lets a request through to its service, within the bounds of the server.
pub(crate) async fn within(
    Extension(visit): Extension<Visit>,
    request: Request,
    next: Next,
) -> Response {
    let common = visit.server.common.clone();
    if is_of_another_site(request.headers()) {
        let why = "a page of another site asks, which may not; nothing was changed";
        return refuse(StatusCode::FORBIDDEN, why);
    }
    let Ok(permit) = common.requests.clone().try_acquire_owned() else {
        common.places.refused.inc();
        let why = "too many requests are under way (max_http_connections); nothing was changed; try again";
        return refuse(StatusCode::SERVICE_UNAVAILABLE, why);
    };
    visit.place.rests(false);
    let under_way = UnderWay { place: visit.place.clone(), _permit: permit };
    let cut_off = async {
        visit.stopping().await;
        sleep(Duration::from_millis(common.limits.drain_ms)).await;
    };
    let response = tokio::select! {
        response = next.run(request) => response,
        () = cut_off => {
            refuse(StatusCode::GATEWAY_TIMEOUT, "the node stops; it may or may not take effect")
        }
    };
    response.map(|body| Body::new(Answer { body, _under_way: under_way }))
}

/// Gives up a request that its service does not answer in time.
pub(crate) async fn in_time(
    Extension(visit): Extension<Visit>,
    request: Request,
    next: Next,
) -> Response {
    let patience = Duration::from_millis(visit.server.common.limits.request_timeout_ms);
    timeout(patience, next.run(request)).await.unwrap_or_else(|_| {
        refuse(StatusCode::GATEWAY_TIMEOUT, "no answer in time; it may or may not take effect")
    })
}

/// Whether this is a cross-site request, which any page open in the user's browser could send.
fn is_of_another_site(headers: &HeaderMap) -> bool {
    let text = |name: HeaderName| headers.get(name).map(HeaderValue::to_str);
    match (text(ORIGIN), text(HOST)) {
        (None, _) => false,
        (Some(Ok(origin)), Some(Ok(host))) => {
            origin.split_once("://").is_none_or(|(_, from)| from != host)
        }
        _ => true,
    }
}

/// The connection does not rest, and one request more is under way, until the answer is sent.
struct UnderWay {
    place: Arc<Place>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.place.rests(true);
    }
}

/// A response body that keeps its request in flight until it is sent.
struct Answer {
    body: Body,
    _under_way: UnderWay,
}

impl HttpBody for Answer {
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
