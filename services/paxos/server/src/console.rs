//! The protocol between CLI commands and a node: one request, then answers, each in its own frame.
//!
//! The protocol version is sent before the request, so that a node of another version can report
//! the mismatch.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::frame;
use synod_engine::NodeId;
use synod_error::{ErrorMessage, message};
use synod_net::Framed;
use synod_paxos::Ballot;
use synod_paxos::basic::{Proposal, Value};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::seen::Seen;

/// The protocol version.
const VERSION: u32 = 1;

/// The frame kind of all console messages.
const CONSOLE: u8 = 2;

/// Maximum message size. Values fit in one packet, so no message is longer.
const MAX_BYTES: usize = 64 << 10;

/// Timeout for connecting, and for sending or receiving a request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A request to a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Question {
    /// Propose this value, and stream the node's events as [`Answer::Seen`] until the request is
    /// answered.
    Propose(Value),
    /// Report the node's status.
    Status,
}

/// A node's answer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// An event at the node.
    Seen(Seen),
    /// Final answer: this value is chosen.
    Chosen(Value),
    /// Final answer: the request was refused.
    Refused(String),
    /// Final answer: the node's status.
    Status(Status),
}

/// A node's Paxos state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Status {
    /// The chosen value, if the node knows it.
    pub chosen: Option<Value>,
    /// The highest ballot that the node has promised.
    pub promised: Option<Ballot>,
    /// The last proposal that the node accepted.
    pub accepted: Option<Proposal>,
    /// The whole state as text.
    pub words: String,
}

/// Either end of a console connection.
pub struct Conversation(Framed<TcpStream>);

impl Conversation {
    pub(crate) fn on(stream: TcpStream) -> Self {
        Self(Framed::new(stream))
    }

    /// Connects to the node at `address` and sends a request.
    ///
    /// # Errors
    /// If the node cannot be reached in time.
    pub async fn ask(address: SocketAddr, question: &Question) -> io::Result<Self> {
        let stream = timeout(TIMEOUT, TcpStream::connect(address)).await??;
        let mut conversation = Self::on(stream);
        conversation.send(&VERSION).await?;
        conversation.send(question).await?;
        Ok(conversation)
    }

    /// Reads the client's request. The inner error is a message to send back to the client.
    pub(crate) async fn question(&mut self) -> io::Result<Result<Question, ErrorMessage>> {
        let closed = || io::Error::from(io::ErrorKind::UnexpectedEof);
        let version: u32 = timeout(TIMEOUT, self.next_message()).await??.ok_or_else(closed)?;
        if version != VERSION {
            let why = message!("this node speaks version {VERSION} of the console, not {version}");
            return Ok(Err(why));
        }
        timeout(TIMEOUT, self.next_message()).await??.ok_or_else(closed).map(Ok)
    }

    /// Sends a message. Fails with a timeout if the peer does not read.
    pub(crate) async fn send<T: Serialize>(&mut self, message: &T) -> io::Result<()> {
        let mut bytes = Vec::new();
        frame::write(CONSOLE, 0, &mut bytes, |out| synod_codec::encode(message, out));
        timeout(TIMEOUT, self.0.send(&bytes)).await?
    }

    /// Receives the next answer; `None` once the node has closed the connection.
    ///
    /// # Errors
    /// If the connection breaks, or the peer does not speak this protocol.
    pub async fn receive(&mut self) -> io::Result<Option<Answer>> {
        self.next_message().await
    }

    /// Receives the next message; `None` once the peer has closed the connection.
    async fn next_message<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let bad = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        let frame = match self.0.receive(|buffer| frame::read(buffer, MAX_BYTES)).await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            received => received?,
        };
        if frame.kind != CONSOLE {
            return Err(bad("the peer does not use the console protocol".into()));
        }
        synod_codec::decode(&frame.payload).map(Some).map_err(|error| bad(error.to_string()))
    }

    /// Waits for the client to disconnect. A client sends nothing after its request.
    pub(crate) async fn closed(&mut self) {
        // Any result of the read ends the connection.
        self.0.stream_mut().read_u8().await.ok();
    }
}

/// No node could be reached. Holds the error for each node.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("no node can be reached ({})", .0.join("; "))]
pub struct Unreachable(Vec<String>);

/// Sends a request to the first of `nodes` that can be reached.
///
/// # Errors
/// If no node can be reached.
pub async fn ask_any(
    nodes: impl IntoIterator<Item = (NodeId, SocketAddr)>,
    question: &Question,
) -> Result<(NodeId, Conversation), Unreachable> {
    let mut errors = Vec::new();
    for (node, address) in nodes {
        match Conversation::ask(address, question).await {
            Ok(conversation) => return Ok((node, conversation)),
            Err(error) => errors.push(format!("node {} at {address}: {error}", node.0)),
        }
    }
    Err(Unreachable(errors))
}

/// Queries the status of the node at `address`. Returns `None` if it does not answer in time, and
/// the reason if it refuses.
pub async fn status(address: SocketAddr) -> Option<Result<Status, ErrorMessage>> {
    let mut conversation = Conversation::ask(address, &Question::Status).await.ok()?;
    match timeout(TIMEOUT, conversation.receive()).await.ok()?.ok()?? {
        Answer::Status(status) => Some(Ok(status)),
        Answer::Refused(why) => Some(Err(message!("{why}"))),
        Answer::Seen(_) | Answer::Chosen(_) => None,
    }
}
