//! The link between an agent and the master: a request to a node's HTTP port, upgraded to checksummed frames in both
//! directions. So an agent listens on no port that another machine can reach.
//!
//! Request and response carry a [`HELLO`]. The frequent messages of the master and the agent, and the pieces of logs,
//! are compact, so a change of them needs a new version. All other messages are [`named`].

mod release_0_1_6;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use synod_codec::frame::{self, Frame};
use synod_codec::{decode, encode};
use synod_io::random;
use synod_net::hello::{Hello, Version};
use synod_net::http::{ErrorBody, Request, upgraded};
use synod_net::{Framed, named};
use synod_tasks_core::routes::Table;
use synod_tasks_core::{ContainerId, ToAgent, ToMaster};
use synod_tls::{PlainAccess, Stream};
use tokio::io::{ReadHalf, WriteHalf};

pub use self::release_0_1_6::is_older_agent;
use crate::http::{Masters, body};

/// The path to which agents connect.
pub const ROUTE: &str = "/tasks/link";
/// The name of the upgraded protocol. Its version is in the hello.
pub const PROTOCOL: &str = "synod-tasks/1";
pub const HELLO: Hello = Hello { oldest: release_0_1_6::VERSION, newest: Version(1) };
const MAX_FRAME_BYTES: usize = 32 << 20;

// The kinds of frames. A compact variant has a kind of its own, and serde skips it.
const NAMED: u8 = 0;
const MESSAGE: u8 = 1;
const PIECE: u8 = 2;

/// Each fixed port that an agent knows, with the reason if the agent cannot open it.
pub type PortStates = BTreeMap<u16, Result<(), String>>;

/// A frame from the agent.
#[derive(Debug, Serialize, Deserialize)]
pub enum Up {
    #[serde(skip)]
    Message(ToMaster),
    /// The answer to the request with this number.
    #[serde(skip)]
    Piece(u64, Result<Piece, String>),
    /// The agent's fixed ports. Sent only on a link that has brought [`Down::Routes`].
    Ports { states: PortStates },
}

/// A frame to the agent. The agent answers each one that has a `number` with [`Up::Piece`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Down {
    #[serde(skip)]
    Message(ToAgent),
    /// The HTTP addresses of the members, that of the sender last.
    Masters { addresses: Vec<String> },
    /// The routes of all fixed ports.
    Routes { table: Arc<Table> },
    /// Asks for a piece of a log.
    Read { number: u64, read: Read },
    /// Asks for the measured use of each container, as JSON.
    Measure { number: u64 },
    /// Asks the agent to join the [session](crate::exec) with this ticket to a container.
    Exec { number: u64, container: ContainerId, ticket: u64 },
    /// Asks for the [`Stamp`]s of a piece of a log, as JSON. The piece begins with the first output at
    /// or after both the offset and `since_ms`. `next` in the answer is that beginning.
    Times { number: u64, read: Read, since_ms: u64 },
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
            Self::Message(message) => write_compact(MESSAGE, message, out),
            Self::Piece(number, piece) => write_compact(PIECE, &(number, piece), out),
            _ => frame::write(NAMED, 0, out, |out| named::encode(self, out)),
        }
    }

    fn read(version: Version, frame: &Frame) -> io::Result<Self> {
        let compact = match frame.kind {
            _ if version == release_0_1_6::VERSION => return release_0_1_6::read_up(frame),
            MESSAGE => decode(&frame.payload).map(Self::Message),
            PIECE => decode(&frame.payload).map(|(number, piece)| Self::Piece(number, piece)),
            _ => return named::decode(&frame.payload).map_err(io::Error::other),
        };
        compact.map_err(io::Error::other)
    }
}

impl Direction for Down {
    fn write(&self, version: Version, out: &mut Vec<u8>) {
        match self {
            _ if version == release_0_1_6::VERSION => release_0_1_6::write_down(self, out),
            Self::Message(message) => write_compact(MESSAGE, message, out),
            _ => frame::write(NAMED, 0, out, |out| named::encode(self, out)),
        }
    }

    fn read(version: Version, frame: &Frame) -> io::Result<Self> {
        match frame.kind {
            _ if version == release_0_1_6::VERSION => release_0_1_6::read_down(frame),
            MESSAGE => decode(&frame.payload).map(Self::Message).map_err(io::Error::other),
            _ => named::decode(&frame.payload).map_err(io::Error::other),
        }
    }
}

fn write_compact(kind: u8, value: &impl Serialize, out: &mut Vec<u8>) {
    frame::write(kind, 0, out, |out| encode(value, out));
}

/// A request for part of a log.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Read {
    pub container: ContainerId,
    pub is_stderr: bool,
    /// The byte offset to start at. A negative one counts from the end.
    pub offset: i64,
}

/// A part of a log. It is empty at the end.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Piece {
    /// The offset of the next piece.
    pub next: u64,
    pub bytes: Vec<u8>,
}

/// The time at which a log's output from an offset up to the next stamp was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Stamp {
    pub offset: u64,
    /// Milliseconds since 1970, on the agent's clock.
    pub at_ms: u64,
}

pub struct Reader {
    half: Framed<ReadHalf<Stream>>,
    version: Version,
}

pub struct Writer {
    half: Framed<WriteHalf<Stream>>,
    version: Version,
    unsent: Vec<u8>,
}

/// The halves of a connection that was upgraded, with the version that the hellos have agreed on.
pub fn halves(link: Framed<Stream>, version: Version) -> (Reader, Writer) {
    let (read, write) = link.split();
    (Reader { half: read, version }, Writer { half: write, version, unsent: Vec::new() })
}

/// Connects to the master. Also returns the id of the master's founding, if it has one.
///
/// # Errors
/// If no master is found, or the master does not accept agents.
pub async fn connect(masters: &mut Masters) -> io::Result<((Reader, Writer), Option<u64>)> {
    let route = format!("{ROUTE}?{}", release_0_1_6::QUERY);
    let answer = masters.send(&Request::post(&route, "").upgrade(PROTOCOL).hello(HELLO)).await?;
    // When this link ends, the next attempt should try other nodes first.
    masters.forget_leader();
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        let status = answer.status();
        let why = ErrorBody::message(&body(answer).await?);
        let why = why.map(|why| format!(": {why}")).unwrap_or_default();
        return Err(io::Error::other(format!("a node answers {status} to {ROUTE}{why}")));
    }
    let version = HELLO.agree(Hello::from_headers(answer.headers())).map_err(io::Error::other)?;
    let founding = synod_net::http::founding::read(answer.headers());
    let link = upgraded(hyper::upgrade::on(answer).await.map_err(io::Error::other)?)?;

    // The master can run any program as the agent's user.
    PlainAccess::current().admit_server(link.stream()).map_err(io::Error::other)?;
    Ok((halves(link, version), founding))
}

/// The backoff after `failures` consecutive failed or short links. It is random, so that agents do
/// not reconnect all at once.
pub fn pause(failures: u32) -> Duration {
    Duration::from_millis(random::u64() % (50 << failures.min(4)))
}

impl Reader {
    /// The next message.
    ///
    /// # Errors
    /// If the link ends, or a frame is invalid.
    pub async fn receive<T: Direction>(&mut self) -> io::Result<T> {
        let frame = self.half.receive(|buffer| frame::read(buffer, MAX_FRAME_BYTES)).await?;
        T::read(self.version, &frame)
    }
}

impl Writer {
    /// Adds a message to those that [`flush`](Self::flush) sends. Returns whether there is room for more.
    pub fn push(&mut self, message: &impl Direction) -> bool {
        message.write(self.version, &mut self.unsent);
        self.unsent.len() < 64 << 10
    }

    /// Sends the buffered messages.
    ///
    /// # Errors
    /// If the link has ended.
    pub async fn flush(&mut self) -> io::Result<()> {
        self.half.send(&std::mem::take(&mut self.unsent)).await
    }
}

#[cfg(test)]
mod tests;
