//! A byte stream that carries messages.

use std::error::Error;
use std::io::{self, ErrorKind, Read};
use std::pin::pin;
use std::task::{Context, Waker};

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};

/// Minimum free space in the buffer before an async read. Small, because a server may have tens
/// of thousands of idle connections.
const READ_BYTES: usize = 4 << 10;
/// Size of a blocking read.
const BLOCKING_READ_BYTES: usize = 64 << 10;

/// A connection, or its reading half, with a buffer of received bytes.
///
/// The wire format is a parameter: each receiving method takes a *parser*. A parser removes one
/// message from the front of the buffer, or returns `Ok(None)` if the message is incomplete. It
/// must reject an excessive length as soon as it sees the header, which bounds the buffer. Most
/// protocols use `|buffer| synod_codec::frame::read(buffer, MAX_BYTES)`.
///
/// After an error, drop the connection.
#[derive(Debug)]
pub struct Framed<S> {
    stream: S,
    buffer: BytesMut,
}

impl<S> Framed<S> {
    /// Wraps a stream from which nothing has been read ahead.
    pub fn new(stream: S) -> Self {
        Self::with_buffer(stream, BytesMut::new())
    }

    /// Wraps a stream from which `buffer` has already been read, for example during a handshake.
    pub fn with_buffer(stream: S, buffer: BytesMut) -> Self {
        Self { stream, buffer }
    }

    /// The stream, for its options and addresses.
    pub fn stream(&self) -> &S {
        &self.stream
    }

    /// The stream, for blocking writes. Reading from it would skip the buffered bytes.
    pub fn stream_mut(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Returns the stream, and the bytes that were received but not parsed.
    pub fn into_parts(self) -> (S, BytesMut) {
        (self.stream, self.buffer)
    }
}

impl<S: AsyncRead + Unpin> Framed<S> {
    /// Receives the next message. Cancel safe.
    /// Fails with [`ErrorKind::UnexpectedEof`] if the peer closed the connection, [`ErrorKind::InvalidData`]
    /// with the parser's error, or an error of the stream.
    pub async fn receive<T, E: Into<Box<dyn Error + Send + Sync>>>(
        &mut self,
        mut parse: impl FnMut(&mut BytesMut) -> Result<Option<T>, E>,
    ) -> io::Result<T> {
        loop {
            if let Some(message) = parse(&mut self.buffer).map_err(invalid)? {
                return Ok(message);
            }
            self.fill().await?;
        }
    }

    /// Appends between 1 and `max_bytes` unframed bytes to `out`, for bulk data that follows a
    /// message. Apart from bytes that are already buffered, nothing is copied. Cancel safe.
    /// Fails with [`ErrorKind::UnexpectedEof`] if the peer closed the connection or `max_bytes` is 0, or an
    /// error of the stream.
    pub async fn receive_raw(&mut self, out: &mut Vec<u8>, max_bytes: usize) -> io::Result<()> {
        let buffered = self.buffer.len().min(max_bytes);
        if buffered == 0 {
            return require_bytes(self.stream.read_buf(&mut out.limit(max_bytes)).await?);
        }
        out.extend_from_slice(&self.buffer[..buffered]);
        self.buffer.advance(buffered);
        Ok(())
    }

    /// Whether the peer has neither sent unread bytes nor closed the connection, as far as is
    /// known without waiting. Check this before reusing a pooled connection.
    pub fn is_idle(&mut self) -> bool {
        self.buffer.is_empty()
            && pin!(self.fill()).poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    async fn fill(&mut self) -> io::Result<()> {
        // A parser may have reserved exactly the rest of a large message. Reserving more would
        // copy that message.
        if self.buffer.is_empty() || self.buffer.len() == self.buffer.capacity() {
            self.buffer.reserve(READ_BYTES);
        }
        require_bytes(self.stream.read_buf(&mut self.buffer).await?)
    }
}

impl<S: AsyncWrite + Unpin> Framed<S> {
    /// Writes encoded messages, and flushes them as a TLS stream requires. Not cancel safe.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }
}

impl<S: AsyncRead + AsyncWrite> Framed<S> {
    /// Splits the connection into a receiving and a sending half.
    pub fn split(self) -> (Framed<ReadHalf<S>>, Framed<WriteHalf<S>>) {
        let (reader, writer) = tokio::io::split(self.stream);
        (Framed::with_buffer(reader, self.buffer), Framed::new(writer))
    }
}

impl<S: Read> Framed<S> {
    /// Like [`receive`](Self::receive), for a blocking stream.
    /// Errors: as for [`receive`](Self::receive). After a read timeout, the call may be repeated.
    pub fn receive_blocking<T, E: Into<Box<dyn Error + Send + Sync>>>(
        &mut self,
        mut parse: impl FnMut(&mut BytesMut) -> Result<Option<T>, E>,
    ) -> io::Result<T> {
        let mut chunk = Vec::new();
        loop {
            if let Some(message) = parse(&mut self.buffer).map_err(invalid)? {
                return Ok(message);
            }
            chunk.resize(BLOCKING_READ_BYTES, 0);
            let count = match self.stream.read(&mut chunk) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                result => result?,
            };
            require_bytes(count)?;
            self.buffer.extend_from_slice(&chunk[..count]);
        }
    }
}

fn invalid(error: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

/// Turns a read of 0 bytes into an error.
fn require_bytes(count: usize) -> io::Result<()> {
    match count {
        0 => Err(io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed")),
        _ => Ok(()),
    }
}
