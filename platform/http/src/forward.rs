//! Forwards a request over HTTP to the leader, so that clients need not know or reach it.

use std::time::Duration;

use axum::body::Body;
use axum::http::header::HeaderName;
use axum::http::uri::PathAndQuery;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use bytes::Bytes;
use synod_net::Error;
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;

/// Marks a forwarded request, which must not be forwarded again.
pub(crate) const FORWARDED: HeaderName = HeaderName::from_static("synod-forwarded");

/// The response needs no timeout here, because the original request has one. Connections are not
/// reused, so that a request to a dead leader is known to be unsent and can be retried.
const TIMEOUTS: Timeouts = Timeouts::new(Duration::from_secs(1), Duration::MAX);

/// Repeats the request at `address` (`host:port`) under this node's identity. The caller's rights
/// must already be checked.
pub(crate) async fn forward(address: &str, uri: &Uri, body: Bytes) -> Result<Response, Error> {
    let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let request = Request::post_json(path, body).header(FORWARDED, "1");
    let response = Client::new(Connector::current(), TIMEOUTS).send(address, &request).await?;
    match response.status() {
        StatusCode::MISDIRECTED_REQUEST => Err(Error::not_leader(address, None)),
        _ => Ok(response.into_inner().map(Body::new)),
    }
}
