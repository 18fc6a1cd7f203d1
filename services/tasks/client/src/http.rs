//! Requests over HTTP. Each has a connection of its own.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST, LOCATION, UPGRADE};
use hyper::http::request::Builder;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use synod_tls::Connector;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Request timeout. Longer than a node holds a request during the election of a master.
const PATIENCE: Duration = Duration::from_secs(5);
const MAX_ANSWER_BYTES: usize = 256 << 20;

/// An answer whose body is still to be read.
pub type Response = hyper::Response<Incoming>;

/// The kind of request.
#[derive(Clone, Copy)]
pub enum Ask<'a> {
    /// `GET`.
    Get,
    /// `POST` with this JSON body.
    Post(&'a Value),
    /// Upgrades the connection to this protocol.
    Upgrade(&'static str),
}

/// Sends a request to the node at `address`. All traffic between machines goes through this
/// function.
async fn ask_node(address: &str, path: &str, ask: Ask<'_>) -> io::Result<Response> {
    let connector = Connector::current();
    let mut request = Request::builder().uri(path).header(HOST, address);
    if let Some(credential) = connector.credential() {
        request = request.header(AUTHORIZATION, credential.to_header());
    }
    exchange(connector.connect(address).await?, request, ask).await
}

/// Sends a request to a local process: an agent, or a task for a health check.
///
/// # Errors
/// If no response arrives.
pub async fn ask_local(port: u16, path: &str, ask: Ask<'_>) -> io::Result<Response> {
    let stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.set_nodelay(true)?;
    let request = Request::builder().uri(path).header(HOST, format!("127.0.0.1:{port}"));
    exchange(stream, request, ask).await
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Builder,
    ask: Ask<'_>,
) -> io::Result<Response> {
    let (request, body) = match ask {
        Ask::Get => (request, String::new()),
        Ask::Post(body) => (
            request.method(Method::POST).header(CONTENT_TYPE, "application/json"),
            body.to_string(),
        ),
        Ask::Upgrade(protocol) => (
            request.method(Method::POST).header(CONNECTION, "upgrade").header(UPGRADE, protocol),
            String::new(),
        ),
    };
    let request = request.body(Full::new(Bytes::from(body))).map_err(io::Error::other)?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // The connection ends with the response, or when the request is dropped.
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request).await.map_err(io::Error::other)
}

/// The whole body of an answer.
///
/// # Errors
/// If it breaks off, or is too long.
pub async fn body(response: Response) -> io::Result<Bytes> {
    let body = Limited::new(response.into_body(), MAX_ANSWER_BYTES).collect().await;
    Ok(body.map_err(io::Error::other)?.to_bytes())
}

/// The nodes of a cluster, one of which is the master.
#[derive(Clone, Debug)]
pub struct Masters {
    addresses: Vec<String>,
    next: usize,
    leader: Option<String>,
}

impl Masters {
    /// The nodes that serve HTTP at these addresses, `host:port`.
    #[must_use]
    pub fn new(addresses: Vec<String>) -> Self {
        Self { addresses, next: 0, leader: None }
    }

    /// Sends a request to the master. Tries the node that last responded, then each node in turn,
    /// following redirects. The request may arrive twice.
    ///
    /// # Errors
    /// The failure of the last node that was tried.
    pub async fn ask(&mut self, path: &str, ask: Ask<'_>) -> io::Result<Response> {
        let mut failure = io::Error::other("no node has an HTTP address");
        for _ in 0..=2 * self.addresses.len() {
            let Some(address) = self.leader.take().or_else(|| self.next()) else { break };
            let why = match timeout(PATIENCE, ask_node(&address, path, ask)).await {
                Ok(Ok(answer)) if answer.status() == StatusCode::TEMPORARY_REDIRECT => {
                    let location = answer.headers().get(LOCATION).and_then(|it| it.to_str().ok());
                    self.leader = location.and_then(|it| it.split('/').nth(2)).map(str::to_owned);
                    continue;
                }
                Ok(Ok(answer)) if answer.status() == StatusCode::SERVICE_UNAVAILABLE => {
                    "it knows no master".into()
                }
                Ok(Ok(answer)) => {
                    self.leader = Some(address);
                    return Ok(answer);
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => "it does not answer".into(),
            };
            failure = io::Error::other(format!("{address}: {why}"));
        }
        Err(failure)
    }

    /// Forgets the node that last responded, so that the next request tries another.
    pub fn forget_leader(&mut self) {
        self.leader = None;
    }

    fn next(&mut self) -> Option<String> {
        self.next += 1;
        self.addresses.get((self.next - 1).checked_rem(self.addresses.len())?).cloned()
    }
}
