//! The HTTP client.

use std::error::Error as StdError;
use std::iter::successors;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use synod_tls::{Connector, refusal_behind};
use tokio::time::timeout;

use super::connect::Dialer;
use super::{Request, Response, founding};
use crate::{Error, Outcome};

pub(super) const TIMED_OUT: &str = "no answer in time";

/// The timeouts of a [`Client`]. `Duration::MAX` disables one.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    connect: Duration,
    response: Duration,
    idle: Duration,
}

impl Timeouts {
    /// `connect` limits opening a connection, including TLS. `response` limits the time from the
    /// start of a request to the head of its response, and then each wait for more of the body.
    pub const fn new(connect: Duration, response: Duration) -> Self {
        Self { connect, response, idle: Duration::ZERO }
    }

    /// Reuses connections that have been idle for less than `idle`. Choose less than the server's
    /// idle timeout (30 s on a node), so that no request meets a closing connection.
    ///
    /// By default each request opens a connection. That is slower, but a dead host then always
    /// gives [`Outcome::NotSent`], where a reused connection gives [`Outcome::Unknown`].
    pub const fn keep_idle(self, idle: Duration) -> Self {
        Self { idle, ..self }
    }
}

/// An HTTP client. Clones share their connections.
///
/// A request is never sent twice. hyper-util repeats a request only if a reused connection closed
/// before hyper took the request from its queue, so that no byte of it was written.
#[derive(Clone, Debug)]
pub struct Client {
    pool: legacy::Client<Dialer, Full<Bytes>>,
    connector: Connector,
    authorization: Option<HeaderValue>,
    response_timeout: Duration,
}

impl Client {
    /// Creates a client with the TLS settings and the credential of `connector`. Pass
    /// `Connector::current()` for nodes, and `Connector::default()` for plain HTTP.
    pub fn new(connector: Connector, timeouts: Timeouts) -> Self {
        let authorization = connector.credential().map(|credential| {
            let mut value = HeaderValue::try_from(credential.to_header())
                .expect("a credential's header is printable ASCII");
            value.set_sensitive(true);
            value
        });
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        match timeouts.idle {
            Duration::ZERO => builder.pool_max_idle_per_host(0),
            idle => builder.pool_idle_timeout(idle).pool_timer(TokioTimer::new()),
        };
        let pool =
            builder.build(Dialer { connector: connector.clone(), timeout: timeouts.connect });
        Self { pool, connector, authorization, response_timeout: timeouts.response }
    }

    /// Sends `request` to `address` (`host:port` or a URL without a path), and returns the response
    /// whatever its status.
    ///
    /// # Errors
    /// If no response arrives. [`Outcome::Refused`] means that the address or path is malformed.
    pub async fn send(&self, address: &str, request: &Request) -> Result<Response, Error> {
        let (response, connection) = self.start(address, request)?;
        let result = timeout(self.response_timeout, response).await;
        let outcome = match connection.connection_metadata().is_some() {
            true => Outcome::Unknown,
            false => Outcome::NotSent,
        };
        match result {
            Ok(Ok(response)) => Ok(Response::new(address, response, self.response_timeout)),
            Ok(Err(error)) => Err(classify(address, &error, outcome)),
            Err(_) => Err(Error::new(outcome, address, TIMED_OUT).without_crash()),
        }
    }

    /// Passes a request to the pool. The body of an `async fn` is compiled in every crate that
    /// awaits it. This function is not async, so that hyper's client is compiled only here.
    #[inline(never)]
    fn start(
        &self,
        address: &str,
        request: &Request,
    ) -> Result<(legacy::ResponseFuture, CaptureConnection), Error> {
        let bare = self.connector.host_and_port(address);
        let bare = bare.map_err(|error| Error::new(Outcome::Denied, address, error))?;
        let mut request = request.to(bare).map_err(|error| {
            Error::new(Outcome::Refused, address, format!("invalid address or path: {error}"))
        })?;
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        founding::write_binding(&self.connector, request.headers_mut());
        let connection = capture_connection(&mut request);
        Ok((self.pool.request(request), connection))
    }
}

/// Converts an error of the pool. The outcome is `default` unless the error proves a better one.
fn classify(address: &str, error: &legacy::Error, default: Outcome) -> Error {
    if let Some(refusal) = refusal_behind(error) {
        return Error::new(Outcome::Denied, address, refusal);
    }
    // The pool's own message only names the phase, such as "client error (Connect)".
    let cause = error.source().unwrap_or(error);
    let http_error = cause.downcast_ref::<hyper::Error>();
    // hyper reports "canceled" only for a request that it has not started to write.
    let is_unsent = error.is_connect() || http_error.is_some_and(hyper::Error::is_canceled);
    let reason = describe(cause);
    // A server that answers in another protocol has not understood the request.
    if http_error.is_some_and(|error| error.is_parse() && !error.is_parse_too_large()) {
        let reason = format!("{reason} (is this a node's address for HTTP?)");
        return Error::new(Outcome::NotSent, address, reason);
    }
    Error::new(if is_unsent { Outcome::NotSent } else { default }, address, reason)
}

/// Joins the messages of an error and its causes.
pub(super) fn describe(error: &(dyn StdError + 'static)) -> String {
    let causes = successors(Some(error), |&error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
