//! Forwards a request over HTTP to the leader, so that clients need not know or reach it. The request
//! [keeps its caller](Caller::forwarding_headers), whose rights the leader checks.

use std::time::Duration;

use axum::Extension;
use axum::body::{Body, to_bytes};
use axum::http::header::{CONTENT_TYPE, HeaderName, LOCATION};
use axum::http::uri::PathAndQuery;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use synod_net::http::{Client, Request, Timeouts};
use synod_net::{Error, Outcome};
use synod_tls::Connector;
use tokio::time::timeout;

use crate::admission::CONSOLE;
use crate::{Caller, RequestContext, refuse};

/// Marks a forwarded request, which must not be forwarded again.
pub(crate) const FORWARDED: HeaderName = HeaderName::from_static("synod-forwarded");

/// Time for which an idle connection to the leader is reused. If the leader's host has vanished, a
/// request on a new connection is known to be unsent and can be retried, while one on an old
/// connection has an unknown outcome. Only a steady load therefore shares connections.
const MAX_IDLE: Duration = Duration::from_millis(50);
/// The response needs no timeout here, because the original request has one.
const TIMEOUTS: Timeouts = Timeouts::new(Duration::from_secs(1), Duration::MAX).keep_idle(MAX_IDLE);

/// Time for reading a request of the console, and for the response of the node that it is sent to.
const CONSOLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for connecting to that node, including TLS. The console's requests get only one attempt.
const CONSOLE_CONNECT_TIMEOUT: Duration = Duration::from_secs(6);
const MAX_CONSOLE_BYTES: usize = 1 << 20;

/// A `GET`, or a `POST` of JSON, that another node serves as a request of `caller`.
fn request_of(caller: &Caller, method: Method, path: &str, body: Bytes) -> Request {
    Request::new(method, path.into(), caller.forwarding_headers(), body)
        .header(CONTENT_TYPE, "application/json")
}

/// Repeats the request of `caller` at `address` (`host:port`).
pub(crate) async fn forward(
    context: &RequestContext,
    caller: &Caller,
    address: &str,
    body: Bytes,
) -> Result<Response, Error> {
    let path = context.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let request = request_of(caller, Method::POST, path, body).header(FORWARDED, "1");
    let forwarder = &context.server.common.forwarder;
    let client = forwarder.get_or_init(|| Client::new(Connector::current(), TIMEOUTS));
    let response = client.send(address, &request).await?;
    match response.status() {
        StatusCode::MISDIRECTED_REQUEST => Err(Error::not_leader(address, None)),
        _ => Ok(response.into_inner().map(Body::new)),
    }
}

/// Middleware for `GET` and JSON `POST` routes that redirect to `//host:port/path` on the leader.
/// For the console, whose browser may reach this node only, it follows the redirect itself.
pub async fn follow_redirect(
    Extension(caller): Extension<Caller>,
    request: axum::extract::Request,
    next: Next,
) -> Response {
    if !request.headers().contains_key(CONSOLE) {
        return next.run(request).await;
    }
    let (head, body) = request.into_parts();
    let Ok(Ok(body)) = timeout(CONSOLE_TIMEOUT, to_bytes(body, MAX_CONSOLE_BYTES)).await else {
        let why = "the request was cut off or exceeds 1 MiB; nothing was changed";
        return refuse(StatusCode::PAYLOAD_TOO_LARGE, why);
    };
    let is_post = head.method == Method::POST;
    let method = if is_post { Method::POST } else { Method::GET };
    let response = next.run(axum::extract::Request::from_parts(head, body.clone().into())).await;
    let Some((address, path)) = redirect_target(&response) else { return response };
    let request = request_of(&caller, method, &path, body);

    let timeouts = Timeouts::new(CONSOLE_CONNECT_TIMEOUT, CONSOLE_TIMEOUT);
    match Client::new(Connector::current(), timeouts).send(&address, &request).await {
        Ok(response) if response.status() == StatusCode::TEMPORARY_REDIRECT => {
            let why = "the leader is changing; nothing was changed; try again";
            refuse(StatusCode::SERVICE_UNAVAILABLE, why)
        }
        Ok(response) => response.into_inner().map(Body::new),
        Err(error) if is_post && error.outcome == Outcome::Unknown => {
            let why = format!("{error}; the request may or may not take effect");
            refuse(StatusCode::GATEWAY_TIMEOUT, why)
        }
        Err(error) => {
            let why = format!("the leader cannot be reached: {error}; nothing was changed");
            refuse(StatusCode::SERVICE_UNAVAILABLE, why)
        }
    }
}

/// The address and the path that a response redirects to.
fn redirect_target(response: &Response) -> Option<(String, String)> {
    let location = response.headers().get(LOCATION)?.to_str().ok()?.strip_prefix("//")?;
    let (address, path) = location.split_at(location.find('/')?);
    (response.status() == StatusCode::TEMPORARY_REDIRECT).then(|| (address.into(), path.into()))
}
