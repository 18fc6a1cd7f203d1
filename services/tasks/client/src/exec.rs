//! The protocol of `synod tasks exec`. Its frames go from the command to the task's executor. The master
//! and the agent only join connections, so an agent still needs no open port.
//!
//! ```text
//!  command ──ROUTE──▶ master ◀──AGENT_ROUTE── agent ──Unix socket──▶ executor
//! ```

use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, encode, frame};
use synod_net::Framed;
use tokio::io::{AsyncRead, AsyncWrite};

/// The path of the command's request, with `?task=ID`.
pub const ROUTE: &str = "/tasks/exec";
/// The path at which the agent joins a session, with `?ticket=NUMBER`.
pub const AGENT_ROUTE: &str = "/tasks/link/exec";
/// The name of the upgraded protocol.
pub const PROTOCOL: &str = "synod-exec/1";
/// The most input or output in one frame.
pub const CHUNK_BYTES: usize = 32 << 10;
const MAX_FRAME_BYTES: usize = 4 << 20;

/// A frame to the executor.
#[derive(Debug, Serialize, Deserialize)]
pub enum ToProgram {
    /// The program and its arguments. This is the first frame.
    Start(Vec<String>),
    /// Standard input. It ends with an empty frame.
    Input(Vec<u8>),
}

/// A frame from the executor.
#[derive(Debug, Serialize, Deserialize)]
pub enum FromProgram {
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    /// The exit code as a shell reports it, or the reason why the program did not start. This is the last frame.
    End(Result<u8, String>),
}

/// Sends one frame.
pub async fn send(
    stream: &mut Framed<impl AsyncWrite + Unpin>,
    message: &(impl Serialize + Sync),
) -> io::Result<()> {
    let mut bytes = Vec::new();
    frame::write(0, 0, &mut bytes, |out| encode(message, out));
    stream.send(&bytes).await
}

/// Receives one frame. Safe to cancel.
/// Fails if the connection has ended, or the frame is invalid.
pub async fn receive<T: DeserializeOwned>(
    stream: &mut Framed<impl AsyncRead + Unpin>,
) -> io::Result<T> {
    let frame = stream.receive(|buffer| frame::read(buffer, MAX_FRAME_BYTES)).await?;
    decode(&frame.payload).map_err(io::Error::other)
}

/// The connection behind a response with status 101.
/// Fails if the response is no upgrade.
pub async fn upgraded(
    response: crate::http::Response,
) -> io::Result<impl AsyncRead + AsyncWrite + Unpin + Send> {
    hyper::upgrade::on(response).await.map(hyper_util::rt::TokioIo::new).map_err(io::Error::other)
}
