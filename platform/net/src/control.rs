//! The channel between a command and a running process of `elect`, `gossip` or `paxos`: one request
//! for each connection, then its answers.
//!
//! The server decides who may ask. On TCP it calls [`check_user`], and a Unix socket has its mode.

use std::io::{self, ErrorKind, Read};
use std::time::Duration;

use bytes::BytesMut;
use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_codec::frame;
use synod_tls::{DENIED, PlainAccess, Source};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::Framed;

/// The settings of a tool's channel.
#[derive(Clone, Copy, Debug)]
pub struct Protocol {
    pub encoding: Encoding,
    /// Maximum length of a received message.
    pub max_bytes: usize,
    /// Timeout for sending a message, and for receiving one that is due.
    pub timeout: Duration,
}

#[derive(Clone, Copy, Debug)]
pub enum Encoding {
    JsonLines,
    /// Frames of this kind, in the compact encoding.
    Frames(u8),
}

/// Either end of a connection.
pub struct Channel<S> {
    framed: Framed<S>,
    protocol: Protocol,
}

impl<S> Channel<S> {
    pub fn new(stream: S, protocol: Protocol) -> Self {
        Self { framed: Framed::new(stream), protocol }
    }

    /// The stream, for a writer with timeouts of its own.
    pub fn stream_mut(&mut self) -> &mut S {
        self.framed.stream_mut()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Channel<S> {
    /// Sends a message. Fails with a timeout if the peer does not read.
    pub async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        timeout(self.protocol.timeout, self.framed.send(&self.protocol.encode(message))).await?
    }

    /// Waits for a message. Fails with [`ErrorKind::UnexpectedEof`] once the peer has closed.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        self.framed.receive(|buffer| self.protocol.parse(buffer)).await
    }

    /// Receives a message that the peer sends at once, such as a request.
    pub async fn receive_due<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        timeout(self.protocol.timeout, self.receive()).await?
    }

    /// Waits for the command to disconnect. Cancel safe.
    pub async fn closed(&mut self) {
        // A command sends nothing after its request, so any result of the read ends the connection.
        self.stream_mut().read_u8().await.ok();
    }
}

impl<S: Read> Channel<S> {
    pub fn receive_blocking<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        self.framed.receive_blocking(|buffer| self.protocol.parse(buffer))
    }
}

impl Protocol {
    pub fn encode(self, message: &impl Serialize) -> Vec<u8> {
        let mut bytes = Vec::new();
        match self.encoding {
            Encoding::JsonLines => {
                serde_json::to_writer(&mut bytes, message).expect("maps have only text as keys");
                bytes.push(b'\n');
            }
            Encoding::Frames(kind) => {
                frame::write(kind, 0, &mut bytes, |out| synod_codec::encode(message, out));
            }
        }
        bytes
    }

    fn parse<T: DeserializeOwned>(
        self,
        buffer: &mut BytesMut,
    ) -> Result<Option<T>, Box<dyn std::error::Error + Send + Sync>> {
        match self.encoding {
            Encoding::JsonLines => {
                match buffer.iter().take(self.max_bytes).position(|byte| *byte == b'\n') {
                    Some(end) => Ok(Some(serde_json::from_slice(&buffer.split_to(end + 1))?)),
                    None if buffer.len() < self.max_bytes => Ok(None),
                    None => Err(format!("a line has more than {} bytes", self.max_bytes).into()),
                }
            }
            Encoding::Frames(kind) => match frame::read(buffer, self.max_bytes)? {
                Some(frame) if frame.kind == kind => Ok(Some(synod_codec::decode(&frame.payload)?)),
                Some(_) => Err("the peer does not use the console protocol".into()),
                None => Ok(None),
            },
        }
    }
}

/// Refuses other users of the machine, and other machines. `server` names this process in the error.
///
/// Send the refusal only after reading the request, because closing with unread input would reset
/// the connection.
pub fn check_user(stream: &TcpStream, server: &str) -> io::Result<()> {
    PlainAccess::current().admit(|| Source::of(stream)).map_err(|stranger| {
        let why = format!(
            "{DENIED}: {server} serves only its own user and root, and the caller is {}; start it \
             with --local-users or --insecure",
            stranger.0
        );
        io::Error::new(ErrorKind::PermissionDenied, why)
    })
}
