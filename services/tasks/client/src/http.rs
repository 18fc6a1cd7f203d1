//! Requests over HTTP. Each has a connection of its own.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::StatusCode;
use hyper::body::Incoming;
use serde_json::Value;
use synod_net::http::{Client, Request, Timeouts};
use synod_net::{Failover, Retry};
use synod_tls::Connector;

/// Request timeout. Longer than a node holds a request during the election of a master.
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ANSWER_BYTES: usize = 256 << 20;

/// A response whose body is still to be read.
pub type Response = hyper::Response<Incoming>;

/// The kind of request.
#[derive(Clone, Copy)]
pub enum Ask<'a> {
    Get,
    Post(&'a Value),
    /// Upgrades the connection to this protocol.
    Upgrade(&'static str),
}

impl Ask<'_> {
    fn request(self, path: &str) -> Request {
        match self {
            Self::Get => Request::get(path),
            Self::Post(body) => Request::post_json(path, body.to_string()),
            Self::Upgrade(protocol) => Request::post(path, Bytes::new()).upgrade(protocol),
        }
    }
}

/// Sends a request to a local process: an agent, or a task for a health check. The caller sets the
/// timeout.
pub async fn ask_local(port: u16, path: &str, ask: Ask<'_>) -> io::Result<Response> {
    ask_task((Ipv4Addr::LOCALHOST, port).into(), path, ask).await
}

/// Like [`ask_local`], at any address.
pub async fn ask_task(address: SocketAddr, path: &str, ask: Ask<'_>) -> io::Result<Response> {
    let client = Client::new(Connector::default(), Timeouts::new(Duration::MAX, Duration::MAX));
    Ok(client.send(&address.to_string(), &ask.request(path)).await?.into_inner())
}

/// Reads the whole body of a response.
/// Fails if the body breaks off, or is too long.
pub async fn body(response: Response) -> io::Result<Bytes> {
    let body = Limited::new(response.into_body(), MAX_ANSWER_BYTES).collect().await;
    Ok(body.map_err(io::Error::other)?.to_bytes())
}

/// The nodes of a cluster, one of which is the master.
#[derive(Clone, Debug)]
pub struct Masters(Failover);

impl Masters {
    /// The nodes that serve HTTP at these addresses, `host:port`.
    pub fn new(addresses: Vec<String>) -> Self {
        Self(Failover::new(addresses))
    }

    /// Sends a request to the master. Tries the node that last responded, then each node in turn,
    /// following redirects. The request may arrive twice.
    /// Fails if no node is the master, or none answers.
    pub async fn ask(&mut self, path: &str, ask: Ask<'_>) -> io::Result<Response> {
        self.send(&ask.request(path)).await
    }

    pub(crate) async fn send(&mut self, request: &Request) -> io::Result<Response> {
        let client = &Client::new(Connector::current(), Timeouts::new(TIMEOUT, TIMEOUT));
        let attempt = |address: String| async move {
            let response = client.send(&address, request).await?;
            match response.status() {
                StatusCode::TEMPORARY_REDIRECT | StatusCode::SERVICE_UNAVAILABLE => {
                    Err(response.into_error().await)
                }
                _ => Ok(response.into_inner()),
            }
        };
        Ok(self.0.run(Retry::ONE_ROUND.repeatable(true), attempt).await?)
    }

    /// Forgets the node that last responded, so that the next request tries another.
    pub(crate) fn forget_leader(&mut self) {
        self.0.forget_preferred();
    }
}
