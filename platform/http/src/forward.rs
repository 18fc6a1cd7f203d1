//! Hands a request on to the node that can answer it, over HTTP: clients need not know who leads, nor reach it.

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

/// Says that a request was handed on already: it is answered here or refused.
pub(crate) const FORWARDED: HeaderName = HeaderName::from_static("synod-forwarded");

/// How long it may take to reach the other node.
const PATIENCE: Duration = Duration::from_secs(1);

/// Why a request was not answered by another node.
#[derive(Debug)]
pub(crate) enum Failed {
    /// It never arrived, or was sent back: nothing was changed.
    Unheard(String),
    /// The connection broke before the answer came.
    Unknown(String),
}

/// Asks the node at `address`, `host:port`, as this one was asked, and in this one's name: the caller's rights are checked.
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
    // It ends with the answer, or when nobody waits for that any more.
    tokio::spawn(connection);
    match sender.send_request(request).await {
        Ok(answer) if answer.status() == StatusCode::MISDIRECTED_REQUEST => {
            Err(Failed::Unheard(format!("{address} does not lead any more")))
        }
        Ok(answer) => Ok(answer.map(Body::new)),
        Err(error) => Err(Failed::Unknown(format!("{address} was lost: {error}"))),
    }
}
