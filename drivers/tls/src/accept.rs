//! The listener's side: detects TLS from the first bytes, and checks that the connection's mode is
//! allowed.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::{Mode, Stream, Tls};

/// The record type of a handshake and the major version (RFC 8446, section 5.1). No plain protocol
/// starts with these bytes.
const HANDSHAKE: [u8; 2] = [22, 3];

/// Time that a refused client has to read the final message.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub enum Refused {
    /// The client disconnected.
    Gone,
    /// The client does not use TLS, which is required. Send it an error in its own protocol.
    Plain(TcpStream),
    /// The handshake failed for this reason. The client was notified.
    Handshake(String),
}

impl Refused {
    /// The error text for a client without TLS.
    pub const PLAIN: &str =
        "this port speaks TLS only: use https://, a cluster.toml with [tls], or SYNOD_CA";

    /// The text to log, if any.
    pub fn why(&self) -> Option<&str> {
        match self {
            Self::Gone => None,
            Self::Plain(_) => Some("the peer does not use TLS, which is required here"),
            Self::Handshake(why) => Some(why),
        }
    }
}

/// Accepts a connection, with the node's `tls` if it has any. Waits for the client, so apply a
/// timeout.
pub async fn accept(tls: Option<&Tls>, mut socket: TcpStream) -> Result<Stream, Refused> {
    let mut first = [0; 2];
    loop {
        match socket.peek(&mut first).await {
            Ok(0) | Err(_) => return Err(Refused::Gone),
            // `peek` returns at once while one byte is available, so sleep before retrying.
            Ok(1) if first[0] == HANDSHAKE[0] => sleep(Duration::from_millis(10)).await,
            Ok(_) => break,
        }
    }
    match (tls, first == HANDSHAKE) {
        (Some(tls), true) => tls.accept(socket).await.map(Stream::secure),
        (Some(tls), false) if tls.mode() == Mode::Require => Err(Refused::Plain(socket)),
        (_, false) => Ok(socket.into()),
        (None, true) => {
            // TLS clients recognise an HTTP response and report it.
            send_and_close(
                &mut socket,
                b"HTTP/1.1 400 Bad Request\r\n\r\nthis port speaks no TLS\n",
            )
            .await;
            Err(Refused::Handshake("the peer uses TLS, and this node's file has no [tls]".into()))
        }
    }
}

/// Sends a final message, then reads briefly until the client disconnects. Closing earlier could
/// discard the message.
pub async fn send_and_close(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), message: &[u8]) {
    let closing = async {
        if stream.write_all(message).await.is_ok() && stream.shutdown().await.is_ok() {
            let mut rest = [0; 4096];
            while matches!(stream.read(&mut rest).await, Ok(1..)) {}
        }
    };
    timeout(CLOSE_TIMEOUT, closing).await.ok();
}
