//! The link between a worker and the leader: an upgraded HTTP connection that carries frames.

use std::io;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, encode, frame};
use synod_mapreduce_core::cluster::{Orders, Report, WorkerId};
use synod_net::http::header::HeaderName;
use synod_net::http::{Client, Request, Timeouts, founding};
use synod_net::{Error, Failover, Framed, Retry};
use synod_tls::{Connector, Stream};
use tokio::io::{AsyncRead, AsyncWrite};

/// The route of the upgrade.
pub const ROUTE: &str = "/jobs/link";
/// The name and version of the protocol.
pub const PROTOCOL: &str = "synod-jobs/1";
/// The header that says whether the worker isolates programs: `true` or `false`. A worker without it
/// would ignore a job's trust, and is refused.
pub const ISOLATES: HeaderName = HeaderName::from_static("synod-isolates");

const TIMEOUTS: Timeouts = Timeouts::new(Duration::from_secs(1), Duration::from_secs(2));
const MAX_FRAME_BYTES: usize = 256 << 20;

/// A frame from a worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Up {
    /// The worker's state.
    Report(Report),
    /// The worker stops, and its files are gone.
    Left(WorkerId),
}

/// A frame from the leader.
#[derive(Debug, Serialize, Deserialize)]
pub enum Down {
    /// The HTTP addresses of the nodes, the leader's first. Sent once, at the start.
    Nodes(Vec<String>),
    /// The work that the worker should have.
    Orders(Orders),
    /// Another process has the worker's name.
    Duplicate,
}

/// Connects to the leader, and returns the id of its founding, if it has one. Tries each node once.
///
/// # Errors
/// If no leader is found, or it refuses the worker.
pub async fn connect(
    nodes: &Failover,
    is_isolating: bool,
) -> Result<(Framed<Stream>, Option<u64>), Error> {
    let value = if is_isolating { "true" } else { "false" };
    let request = &Request::post(ROUTE, "").upgrade(PROTOCOL).header(ISOLATES, value);
    let client = &Client::new(Connector::current(), TIMEOUTS);
    let attempt = |address: String| async move {
        let response = crate::checked(client.send(&address, request).await?, &address)?;
        let founding = founding::read(response.headers());
        Ok((response.upgrade().await?, founding))
    };
    nodes.run(Retry::ONE_ROUND.repeatable(true), attempt).await
}

/// Sends a frame.
///
/// # Errors
/// If the link has ended.
pub async fn send(
    link: &mut Framed<impl AsyncWrite + Unpin>,
    message: &impl Serialize,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    frame::write(0, 0, &mut bytes, |out| encode(message, out));
    link.send(&bytes).await
}

/// Receives a frame.
///
/// # Errors
/// If the link ends, or a frame is invalid.
pub async fn receive<T: DeserializeOwned>(
    link: &mut Framed<impl AsyncRead + Unpin>,
) -> io::Result<T> {
    let frame = link.receive(|buffer| frame::read(buffer, MAX_FRAME_BYTES)).await?;
    decode(&frame.payload).map_err(io::Error::other)
}
