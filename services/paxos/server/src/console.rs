//! The protocol between CLI commands and a node: one request, then answers, each in its own frame.
//!
//! The protocol version is sent before the request, so that a node of another version can report
//! the mismatch.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;
use synod_error::{ErrorMessage, message};
use synod_net::control::{Channel, Encoding, Protocol};
use synod_paxos::Ballot;
use synod_paxos::basic::{Proposal, Value};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::seen::Seen;

const VERSION: u32 = 1;

pub(crate) const PROTOCOL: Protocol = Protocol {
    encoding: Encoding::Frames(2),
    // Values fit in one packet, so no message is longer.
    max_bytes: 64 << 10,
    timeout: Duration::from_secs(2),
};

/// A request to a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Question {
    /// Propose this value, and stream the node's events as [`Answer::Seen`] until the request is
    /// answered.
    Propose(Value),
    Status,
}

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
    pub words: String,
}

/// Connects to the node at `address` and sends a request.
async fn ask(address: SocketAddr, question: &Question) -> io::Result<Channel<TcpStream>> {
    let stream = timeout(PROTOCOL.timeout, TcpStream::connect(address)).await??;
    let mut channel = Channel::new(stream, PROTOCOL);
    channel.send(&VERSION).await?;
    channel.send(question).await?;
    Ok(channel)
}

/// Reads the client's request. The inner error is a message to send back to the client.
pub(crate) async fn read_question(
    channel: &mut Channel<TcpStream>,
) -> io::Result<Result<Question, ErrorMessage>> {
    let version: u32 = channel.receive_due().await?;
    if version != VERSION {
        let why = message!("this node speaks version {VERSION} of the console, not {version}");
        return Ok(Err(why));
    }
    channel.receive_due().await.map(Ok)
}

/// No node could be reached. Holds the error for each node.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("no node can be reached ({})", .0.join("; "))]
pub struct Unreachable(Vec<String>);

/// Sends a request to the first of `nodes` that can be reached. The channel yields [`Answer`]s.
pub async fn ask_any(
    nodes: impl IntoIterator<Item = (NodeId, SocketAddr)>,
    question: &Question,
) -> Result<(NodeId, Channel<TcpStream>), Unreachable> {
    let mut errors = Vec::new();
    for (node, address) in nodes {
        match ask(address, question).await {
            Ok(channel) => return Ok((node, channel)),
            Err(error) => errors.push(format!("node {} at {address}: {error}", node.0)),
        }
    }
    Err(Unreachable(errors))
}

/// Queries the status of the node at `address`. Returns `None` if it does not answer in time, and
/// the reason if it refuses.
pub async fn status(address: SocketAddr) -> Option<Result<Status, ErrorMessage>> {
    let mut channel = ask(address, &Question::Status).await.ok()?;
    match channel.receive_due().await.ok()? {
        Answer::Status(status) => Some(Ok(status)),
        Answer::Refused(why) => Some(Err(message!("{why}"))),
        Answer::Seen(_) | Answer::Chosen(_) => None,
    }
}
