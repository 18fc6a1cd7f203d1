//! The link between a worker and the leader: an upgraded HTTP connection that carries frames.
//!
//! Request and response carry a [`HELLO`]. Reports and orders travel at every step of a job, and are
//! compact, so a change of them needs a new version. All other messages are [`named`].

mod release_0_1_6;

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_codec::frame::{self, Frame};
use synod_codec::{decode, encode};
use synod_mapreduce_core::cluster::{Orders, Report, WorkerId};
use synod_net::hello::{Hello, Version};
use synod_net::http::header::HeaderName;
use synod_net::http::{Client, Request, Timeouts, founding};
use synod_net::{Error, Failover, Framed, Outcome, Retry, named};
use synod_tls::{Connector, Stream};
use tokio::io::{AsyncRead, AsyncWrite};

pub const ROUTE: &str = "/jobs/link";
/// The name of the upgraded protocol. Its version is in the hello.
pub const PROTOCOL: &str = "synod-jobs/1";
pub const HELLO: Hello = Hello { oldest: release_0_1_6::VERSION, newest: Version(1) };
/// The header that says whether the worker isolates programs: `true` or `false`. A worker without it
/// would ignore a job's trust, and is refused.
pub const ISOLATES: HeaderName = HeaderName::from_static("synod-isolates");

const TIMEOUTS: Timeouts = Timeouts::new(Duration::from_secs(1), Duration::from_secs(2));
const MAX_FRAME_BYTES: usize = 256 << 20;

// The kinds of frames. Each direction has one compact variant, which serde skips.
const NAMED: u8 = 0;
const COMPACT: u8 = 1;

/// A frame from a worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Up {
    #[serde(skip)]
    Report(Report),
    /// The worker stops, and its files are gone.
    Left { worker: WorkerId },
}

/// A frame from the leader.
#[derive(Debug, Serialize, Deserialize)]
pub enum Down {
    /// The HTTP addresses of the nodes, the leader's first. Sent once, at the start.
    Nodes { addresses: Vec<String> },
    #[serde(skip)]
    Orders(Orders),
    /// Another process has the worker's name.
    Duplicate,
}

/// The frames of one direction: [`Up`] or [`Down`].
pub trait Direction: Sized {
    fn write(&self, version: Version, out: &mut Vec<u8>);
    fn read(version: Version, frame: &Frame) -> io::Result<Self>;
}

impl Direction for Up {
    fn write(&self, version: Version, out: &mut Vec<u8>) {
        match self {
            _ if version == release_0_1_6::VERSION => release_0_1_6::write_up(self, out),
            Self::Report(report) => frame::write(COMPACT, 0, out, |out| encode(report, out)),
            _ => frame::write(NAMED, 0, out, |out| named::encode(self, out)),
        }
    }

    fn read(version: Version, frame: &Frame) -> io::Result<Self> {
        match frame.kind {
            _ if version == release_0_1_6::VERSION => release_0_1_6::read_up(frame),
            COMPACT => decode(&frame.payload).map(Self::Report).map_err(io::Error::other),
            _ => named::decode(&frame.payload).map_err(io::Error::other),
        }
    }
}

impl Direction for Down {
    fn write(&self, version: Version, out: &mut Vec<u8>) {
        match self {
            _ if version == release_0_1_6::VERSION => release_0_1_6::write_down(self, out),
            Self::Orders(orders) => frame::write(COMPACT, 0, out, |out| encode(orders, out)),
            _ => frame::write(NAMED, 0, out, |out| named::encode(self, out)),
        }
    }

    fn read(version: Version, frame: &Frame) -> io::Result<Self> {
        match frame.kind {
            _ if version == release_0_1_6::VERSION => release_0_1_6::read_down(frame),
            COMPACT => decode(&frame.payload).map(Self::Orders).map_err(io::Error::other),
            _ => named::decode(&frame.payload).map_err(io::Error::other),
        }
    }
}

/// A worker's new link to the leader.
pub struct Connected {
    pub link: Framed<Stream>,
    pub version: Version,
    /// The id of the leader's founding, if it has one.
    pub founding: Option<u64>,
}

/// Connects to the leader. Tries each node once.
/// Fails if no leader is found, or it refuses the worker.
pub async fn connect(nodes: &Failover, is_isolating: bool) -> Result<Connected, Error> {
    let value = if is_isolating { "true" } else { "false" };
    let request = &Request::post(ROUTE, "").upgrade(PROTOCOL).hello(HELLO).header(ISOLATES, value);
    let client = &Client::new(Connector::current(), TIMEOUTS);
    let attempt = |address: String| async move {
        let response = crate::checked(client.send(&address, request).await?, &address)?;
        let founding = founding::read(response.headers());
        let hello = Hello::from_headers(response.headers());
        let link = response.upgrade().await?;
        let version =
            HELLO.agree(hello).map_err(|why| Error::new(Outcome::Refused, &address, why))?;
        Ok(Connected { link, version, founding })
    };
    nodes.run(Retry::ONE_ROUND.repeatable(true), attempt).await
}

/// Sends a frame.
pub async fn send(
    link: &mut Framed<impl AsyncWrite + Unpin>,
    version: Version,
    message: &impl Direction,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    message.write(version, &mut bytes);
    link.send(&bytes).await
}

/// Receives a frame.
/// Fails if the link ends, or a frame is invalid.
pub async fn receive<T: Direction>(
    link: &mut Framed<impl AsyncRead + Unpin>,
    version: Version,
) -> io::Result<T> {
    let frame = link.receive(|buffer| frame::read(buffer, MAX_FRAME_BYTES)).await?;
    T::read(version, &frame)
}

#[cfg(test)]
mod tests;
