//! A response whose body is still to be read.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::LOCATION;
use hyper::{HeaderMap, StatusCode};
use synod_tls::Stream;
use tokio::time::timeout;

use super::ErrorBody;
use super::client::{TIMED_OUT, describe};
use crate::{Error, Framed, Outcome};

/// In a node's error message, follows the reason if the request had no effect. It is meant for
/// users of curl. [`Response::into_error`] keeps only the reason, because [`Outcome`] covers the rest.
pub const UNCHANGED: &str = "; nothing was changed";

/// The header with the address of a leader that broke off while it had a forwarded request.
pub const LOST_LEADER: &str = "synod-lost-leader";

/// Maximum size of an error response that is searched for a message.
const MAX_ERROR_BYTES: usize = 1 << 20;

/// An HTTP response. Dropping it before the end of the body closes the connection.
#[derive(Debug)]
pub struct Response {
    address: String,
    inner: hyper::Response<Incoming>,
    read_timeout: Duration,
}

impl Response {
    pub(super) fn new(
        address: &str,
        inner: hyper::Response<Incoming>,
        read_timeout: Duration,
    ) -> Self {
        Self { address: address.into(), inner, read_timeout }
    }

    pub fn status(&self) -> StatusCode {
        self.inner.status()
    }

    pub fn headers(&self) -> &HeaderMap {
        self.inner.headers()
    }

    /// Returns hyper's response, whose body has no timeout. Use it for a stream that may be silent.
    pub fn into_inner(self) -> hyper::Response<Incoming> {
        self.inner
    }

    /// Returns the response if its status is 2xx.
    /// Errors: otherwise the result of [`into_error`](Self::into_error).
    pub async fn success(self) -> Result<Self, Error> {
        if self.status().is_success() { Ok(self) } else { Err(self.into_error().await) }
    }

    /// Converts a response with an unwanted status into an error. The reason is the message in a
    /// body of the form `{"error": "..."}`, or else the status.
    ///
    /// | status | outcome |
    /// |---|---|
    /// | 307 | [`Outcome::Unavailable`], with the address in `Location` as the redirect |
    /// | 421, 503 | [`Outcome::Unavailable`] |
    /// | other 4xx, 507 | [`Outcome::Refused`] |
    /// | any other | [`Outcome::Unknown`] |
    pub async fn into_error(self) -> Error {
        let (status, address) = (self.status(), self.address.clone());
        let outcome = match status {
            StatusCode::TEMPORARY_REDIRECT => return Error::not_leader(&address, self.location()),
            StatusCode::MISDIRECTED_REQUEST | StatusCode::SERVICE_UNAVAILABLE => {
                Outcome::Unavailable
            }
            StatusCode::INSUFFICIENT_STORAGE => Outcome::Refused,
            _ if status.is_client_error() => Outcome::Refused,
            _ => Outcome::Unknown,
        };

        // A server that answers is alive, but may have lost the leader to which it passed the request.
        let lost_leader = self.headers().get(LOST_LEADER).and_then(|value| value.to_str().ok());
        let lost_server: Option<Box<str>> = lost_leader.map(Into::into);
        let body = self.bytes(MAX_ERROR_BYTES).await.unwrap_or_default();
        let Some(message) = ErrorBody::message(&body) else {
            return Error { lost_server, ..Error::new(outcome, &address, status) };
        };
        let message = message.split_once(UNCHANGED).map_or(&*message, |(reason, _)| reason);
        // Control characters from a server must not reach a terminal.
        Error {
            lost_server,
            ..Error::new(outcome, &address, message.replace(char::is_control, " "))
        }
    }

    /// Returns the next part of the body, or `None` at its end.
    /// Fails with [`Outcome::Unknown`] if the body breaks off or stalls.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        match timeout(self.read_timeout, self.inner.body_mut().frame()).await {
            Ok(Some(Ok(frame))) => Ok(Some(frame.into_data().unwrap_or_default())),
            Ok(Some(Err(error))) => Err(self.unknown(describe(&error))),
            Ok(None) => Ok(None),
            Err(_) => Err(self.unknown(TIMED_OUT).without_crash()),
        }
    }

    /// Reads the whole body.
    /// Fails with [`Outcome::Unknown`] if the body breaks off, stalls, or is longer than `max_bytes`.
    pub async fn bytes(mut self, max_bytes: usize) -> Result<Bytes, Error> {
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            if chunk.len() > max_bytes - body.len() {
                return Err(self.unknown(format!("the response is longer than {max_bytes} bytes")));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body.into())
    }

    /// Takes over the connection after a [request for an upgrade](super::Request::upgrade).
    /// Errors: the result of [`into_error`](Self::into_error) if the status is not 101.
    pub async fn upgrade(mut self) -> Result<Framed<Stream>, Error> {
        if self.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(self.into_error().await);
        }
        let connection = hyper::upgrade::on(&mut self.inner).await;
        let connection = connection.map_err(|error| self.unknown(describe(&error)))?;
        super::upgraded(connection).map_err(|error| self.unknown(error))
    }

    /// The `host:port` in a `Location` of the form `[SCHEME:]//host:port/...`.
    fn location(&self) -> Option<String> {
        let (_, rest) = self.headers().get(LOCATION)?.to_str().ok()?.split_once("//")?;
        rest.split('/').next().map(str::to_owned)
    }

    fn unknown(&self, reason: impl Display) -> Error {
        Error::new(Outcome::Unknown, &self.address, reason)
    }
}
