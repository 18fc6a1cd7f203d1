//! Reads a socket in large pieces, without keeping a buffer for an idle connection.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Bytes read from the socket at a time. By itself rustls reads 4 KiB.
pub(super) const READ_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct ReadAhead {
    pub(super) socket: TcpStream,
    /// Has no capacity unless some of its bytes are unread.
    buffer: Vec<u8>,
    /// The number of bytes of `buffer` that have been read.
    position: usize,
}

impl ReadAhead {
    pub(super) fn new(socket: TcpStream) -> Self {
        Self { socket, buffer: Vec::new(), position: 0 }
    }

    /// The bytes that have left the socket, and that no read has returned yet.
    pub(super) fn unread(&self) -> &[u8] {
        &self.buffer[self.position..]
    }
}

impl AsyncRead for ReadAhead {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread().is_empty() {
            // The allocator hands the same few blocks to all connections in turn.
            ready!(self.socket.poll_read_ready(context))?;
            let mut buffer = Vec::with_capacity(READ_BYTES);
            ready!(pin!(self.socket.read_buf(&mut buffer)).poll(context))?;
            self.buffer = buffer;
        }

        let count = self.unread().len().min(out.remaining());
        out.put_slice(&self.unread()[..count]);
        self.position += count;
        if self.unread().is_empty() {
            (self.buffer, self.position) = (Vec::new(), 0);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadAhead {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_buffer_is_freed_with_its_last_byte() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut reader = ReadAhead::new(listener.accept().await.unwrap().0);
        sender.write_all(b"ab").await.unwrap();
        assert_eq!((reader.read_u8().await.unwrap(), reader.unread()), (b'a', &b"b"[..]));
        assert_eq!((reader.read_u8().await.unwrap(), reader.buffer.capacity()), (b'b', 0));
        drop(sender);
        assert_eq!(reader.read(&mut [0]).await.unwrap(), 0);
    }
}
