//! Joins the writes of a client's HTTP/2 connection.
//!
//! h2 flushes after every DATA frame of 256 bytes or more, which costs a system call per message.
//! Here a flush only schedules the connection's task again. h2 starts each poll with a read, and
//! that read sends the buffer. Meanwhile, other tasks add their messages.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Size at which a write waits for the buffer to be sent.
const FULL_BYTES: usize = 64 << 10;

/// A stream for h2 alone: flushed bytes are sent by the next read, or by the shutdown.
pub(crate) struct Coalescing<S> {
    stream: S,
    buffer: BytesMut,
    /// Whether the task will be polled again to send the buffer.
    is_scheduled: bool,
}

impl<S: AsyncWrite + Unpin> Coalescing<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, buffer: BytesMut::new(), is_scheduled: false }
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_scheduled = true;
        while !self.buffer.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.buffer))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.buffer.advance(count),
            }
        }
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.is_scheduled = false;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_scheduled {
            // Reading continues while the socket is full. Otherwise both sides could wait.
            let _: Poll<()> = self.poll_send(context)?;
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.buffer.len() >= FULL_BYTES {
            ready!(self.poll_send(context))?;
        }
        self.buffer.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.buffer.is_empty() && !std::mem::replace(&mut self.is_scheduled, true) {
            context.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
