//! How commands talk to a node: one question, then answers, each a frame of its own.
//!
//! The version of this conversation comes before the question, so that a node of another version can say
//! so.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::frame;
use synod_engine::NodeId;
use synod_paxos::Ballot;
use synod_paxos::basic::{Proposal, Value};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::seen::Seen;

/// The version of this conversation.
const VERSION: u32 = 1;

/// The kind of all its frames.
const CONSOLE: u8 = 2;

/// No word is longer: values fit a packet.
const MAX_BYTES: usize = 64 << 10;

/// How long a node may take to be reached, and to take in what is said to it.
const PATIENCE: Duration = Duration::from_secs(2);

/// What is asked.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Question {
    /// Get this chosen and tell what you see meanwhile, until [`Answer::Seen`] answers this request.
    Propose(Value),
    /// How are you?
    Status,
}

/// What a node answers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// Something took place.
    Seen(Seen),
    /// The last word: this is chosen.
    Chosen(Value),
    /// The last word: the request was not taken up.
    Refused(String),
    /// The last word: how the node is.
    Status(Status),
}

/// How a node is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Status {
    /// What is chosen, as far as it knows.
    pub chosen: Option<Value>,
    /// The highest ballot that it has promised to.
    pub promised: Option<Ballot>,
    /// What it has accepted last.
    pub accepted: Option<Proposal>,
    /// All of it, in words.
    pub words: String,
}

/// One end of a conversation.
pub struct Conversation {
    stream: TcpStream,
    buffer: BytesMut,
}

impl Conversation {
    pub(crate) fn on(stream: TcpStream) -> Self {
        Self { stream, buffer: BytesMut::new() }
    }

    /// Reaches the node at `address` and asks.
    ///
    /// # Errors
    /// If it cannot be reached in time.
    pub async fn ask(address: SocketAddr, question: &Question) -> io::Result<Self> {
        let stream = timeout(PATIENCE, TcpStream::connect(address)).await??;
        let mut conversation = Self::on(stream);
        conversation.say(&VERSION).await?;
        conversation.say(question).await?;
        Ok(conversation)
    }

    /// What is asked here; an error in words that the other side should hear.
    pub(crate) async fn question(&mut self) -> io::Result<Result<Question, String>> {
        let gone = || io::Error::from(io::ErrorKind::UnexpectedEof);
        let version: u32 = timeout(PATIENCE, self.word()).await??.ok_or_else(gone)?;
        if version != VERSION {
            let why = format!("this node speaks version {VERSION} of the console, not {version}");
            return Ok(Err(why));
        }
        timeout(PATIENCE, self.word()).await??.ok_or_else(gone).map(Ok)
    }

    /// Says something, within bounds: who does not listen is left.
    pub(crate) async fn say<T: Serialize>(&mut self, word: &T) -> io::Result<()> {
        let mut bytes = Vec::new();
        frame::write(CONSOLE, 0, &mut bytes, |out| synod_codec::encode(word, out));
        timeout(PATIENCE, self.stream.write_all(&bytes)).await?
    }

    /// The next answer; `None` once the node has gone.
    ///
    /// # Errors
    /// If the connection breaks, or something else answers there.
    pub async fn hear(&mut self) -> io::Result<Option<Answer>> {
        self.word().await
    }

    /// The next word; `None` once the other side has gone.
    async fn word<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let bad = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
        loop {
            let frame = frame::read(&mut self.buffer, MAX_BYTES);
            if let Some(frame) = frame.map_err(|error| bad(error.to_string()))? {
                if frame.kind != CONSOLE {
                    return Err(bad("something else than a console speaks there".into()));
                }
                let word = synod_codec::decode(&frame.payload);
                return word.map(Some).map_err(|error| bad(error.to_string()));
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Whether the other side has gone, once it has: it has nothing more to say here.
    pub(crate) async fn gone(&mut self) {
        // Whatever comes of it ends the conversation.
        self.stream.read_buf(&mut self.buffer).await.ok();
    }
}

/// No node can be reached, and why.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unreachable(Vec<String>);

impl fmt::Display for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no node can be reached ({})", self.0.join("; "))
    }
}

impl std::error::Error for Unreachable {}

/// The first of these nodes that can be reached, asked.
///
/// # Errors
/// If none can.
pub async fn ask_any(
    nodes: impl IntoIterator<Item = (NodeId, SocketAddr)>,
    question: &Question,
) -> Result<(NodeId, Conversation), Unreachable> {
    let mut whys = Vec::new();
    for (node, address) in nodes {
        match Conversation::ask(address, question).await {
            Ok(conversation) => return Ok((node, conversation)),
            Err(error) => whys.push(format!("node {} at {address}: {error}", node.0)),
        }
    }
    Err(Unreachable(whys))
}

/// How the node there is, if it says so in time.
pub async fn status(address: SocketAddr) -> Option<Status> {
    let mut conversation = Conversation::ask(address, &Question::Status).await.ok()?;
    match timeout(PATIENCE, conversation.hear()).await.ok()?.ok()?? {
        Answer::Status(status) => Some(status),
        Answer::Seen(_) | Answer::Chosen(_) | Answer::Refused(_) => None,
    }
}
