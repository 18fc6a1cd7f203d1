//! Forwards a request over HTTP to the leader, so that clients need not know or reach it.

use std::time::Duration;

use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, HOST, HeaderName};
use axum::http::{HeaderValue, Request, StatusCode, Uri};
use axum::response::Response;
use bytes::Bytes;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use synod_tls::Connector;
use tokio::time::timeout;

/// Marks a forwarded request, which must not be forwarded again.
pub(crate) const FORWARDED: HeaderName = HeaderName::from_static("synod-forwarded");

/// Timeout for connecting to the other node.
const PATIENCE: Duration = Duration::from_secs(1);

/// The reason why a forwarded request got no answer.
#[derive(Debug)]
pub(crate) enum Failed {
    /// The request never arrived or was refused; nothing was changed.
    Unheard(String),
    /// The connection broke before the answer came.
    Unknown(String),
}

/// Repeats the request at `address` (`host:port`) under this node's identity. The caller's rights
/// must already be checked.
pub(crate) async fn forward(address: &str, uri: &Uri, body: Bytes) -> Result<Response, Failed> {
    let unheard = |why: String| Failed::Unheard(format!("{address} cannot be reached: {why}"));
    let stream = timeout(PATIENCE, Connector::current().connect(address)).await;
    let stream = stream.map_err(|_| unheard("it does not answer".into()))?;
    let stream = stream.map_err(|error| unheard(error.to_string()))?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|error| unheard(error.to_string()))?;
    let host = HeaderValue::from_str(address).map_err(|error| unheard(error.to_string()))?;
    let mut request = Request::new(Body::from(body));
    *request.method_mut() = axum::http::Method::POST;
    *request.uri_mut() = uri.clone();
    request.headers_mut().extend([
        (HOST, host),
        (CONTENT_TYPE, HeaderValue::from_static("application/json")),
        (FORWARDED, HeaderValue::from_static("1")),
    ]);
    // The task ends with the response, or when the request is dropped.
    tokio::spawn(connection);
    match sender.send_request(request).await {
        Ok(answer) if answer.status() == StatusCode::MISDIRECTED_REQUEST => {
            Err(Failed::Unheard(format!("{address} does not lead any more")))
        }
        Ok(answer) => Ok(answer.map(Body::new)),
        Err(error) => Err(Failed::Unknown(format!("{address} was lost: {error}"))),
    }
}
