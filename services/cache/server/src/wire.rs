//! The socket and buffers of a connection, with the limits on their size and on stalled clients.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use synod_tls::{Stream, send_and_close};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::limits::{Charge, Limits};
use crate::resp::ProtocolError;

/// The capacity of a buffer while the connection needs no more.
const BUFFER_BYTES: usize = 16 << 10;
/// The size of unsent replies at which no further request is run.
pub(crate) const OUTPUT_BYTES: usize = 24 << 10;
/// The transfer that restarts the stall timeout.
const PROGRESS_BYTES: usize = 64 << 10;

/// The reason why a connection ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum End {
    /// The client has left, or must get no further reply.
    Closed,
    /// The client has exceeded a limit, and gets this error if it reads.
    Limit(&'static str),
    /// The next request cannot run. The client gets this error after the replies so far.
    Unavailable(&'static str),
    Malformed(ProtocolError),
}

pub(crate) const NO_MEMORY: End =
    End::Limit("ERR the buffers of this node's clients have reached their memory limit");
const STALLED: End = End::Limit("ERR timeout: a request is incomplete, or replies are not read");
const PIPELINE_TOO_LONG: End = End::Limit("ERR too many requests wait for replies to be read");

/// A client's socket and buffers.
pub(crate) struct Wire {
    pub stream: Stream,
    /// Received bytes. The first `parsed` of them belong to requests that have run.
    pub input: Vec<u8>,
    pub parsed: usize,
    /// Replies. The first `sent` bytes have been written.
    pub output: Vec<u8>,
    sent: usize,
    /// Whether the client has closed its sending side.
    is_input_over: bool,
    /// Runs while a request is incomplete or a reply is unsent.
    stall_timer: Option<Pin<Box<Sleep>>>,
    /// Bytes that were transferred since the timer started.
    progress: usize,
    charge: Charge,
    pub limits: Limits,
}

impl Wire {
    pub(crate) fn new(stream: Stream, charge: Charge, limits: Limits) -> Self {
        Self {
            stream,
            input: Vec::new(),
            parsed: 0,
            output: Vec::new(),
            sent: 0,
            is_input_over: false,
            stall_timer: None,
            progress: 0,
            charge,
            limits,
        }
    }

    /// Sends all replies, and receives at least one byte if `needs_input`. Receiving goes on while
    /// sending is blocked, because the client may read only after it has sent its whole pipeline.
    /// `other_bytes` is the connection's memory outside these buffers.
    pub(crate) async fn exchange(
        &mut self,
        mut needs_input: bool,
        other_bytes: usize,
    ) -> Result<(), End> {
        if !self.output.is_empty() {
            self.stall_timer = None;
        }
        poll_fn(|context| {
            loop {
                let is_sent = self.poll_send(context)?.is_ready();
                if !self.charge(other_bytes) {
                    return Poll::Ready(Err(NO_MEMORY));
                }
                if is_sent && !needs_input {
                    return Poll::Ready(Ok(()));
                }
                if is_sent && self.is_input_over {
                    return Poll::Ready(Err(End::Closed));
                }
                if self.is_input_over || self.poll_receive(context, other_bytes)?.is_pending() {
                    if is_sent && self.parsed == self.input.len() {
                        self.stall_timer = None;
                        return Poll::Pending;
                    }
                    return self.poll_stall(context);
                }
                needs_input &= self.is_input_over;
            }
        })
        .await
    }

    /// Charges the connection's memory to the budget. Returns whether it fits.
    pub(crate) fn charge(&mut self, other_bytes: usize) -> bool {
        self.charge.set(self.input.capacity() + self.output.capacity() + other_bytes)
    }

    /// Frees the buffers and closes the connection. The final `message` is sent only if no reply
    /// is dropped. The client would take it for the refusal of a command that has run.
    pub(crate) async fn close(self, message: &[u8]) {
        let Self { mut stream, input, output, charge, .. } = self;
        let message = if output.is_empty() { message } else { &[] };
        drop((input, output, charge));
        send_and_close(&mut stream, message).await;
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<Result<(), End>> {
        if self.output.is_empty() {
            return Poll::Ready(Ok(()));
        }
        while self.sent < self.output.len() {
            match Pin::new(&mut self.stream).poll_write(context, &self.output[self.sent..]) {
                Poll::Ready(Ok(count @ 1..)) => {
                    self.sent += count;
                    self.progress += count;
                }
                Poll::Ready(_) => return Poll::Ready(Err(End::Closed)),
                Poll::Pending => return Poll::Pending,
            }
        }
        std::task::ready!(Pin::new(&mut self.stream).poll_flush(context))
            .map_err(|_| End::Closed)?;
        self.sent = 0;
        self.output.clear();
        if self.output.capacity() > 2 * BUFFER_BYTES {
            self.output = Vec::new();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        other_bytes: usize,
    ) -> Poll<Result<(), End>> {
        self.make_room(other_bytes)?;
        let read = pin!(self.stream.read_buf(&mut self.input)).poll(context);
        let count = std::task::ready!(read).map_err(|_| End::Closed)?;
        self.is_input_over = count == 0;
        self.progress += count;
        Poll::Ready(Ok(()))
    }

    /// Makes sure that the input buffer has free capacity. It grows only as bytes arrive.
    fn make_room(&mut self, other_bytes: usize) -> Result<(), End> {
        let waiting = self.input.len() - self.parsed;
        // Moving the waiting bytes costs no more than parsing the others did.
        if self.parsed >= waiting {
            self.input.drain(..self.parsed);
            self.parsed = 0;
        }
        let (length, capacity) = (self.input.len(), self.input.capacity());
        let wanted = if length < BUFFER_BYTES / 2 {
            BUFFER_BYTES
        } else if length < capacity {
            capacity
        } else if waiting < self.limits.pipeline_bytes {
            length + length.min(self.limits.pipeline_bytes - waiting)
        } else {
            return Err(PIPELINE_TOO_LONG);
        };
        if wanted != capacity {
            if !self.charge.set(wanted + self.output.capacity() + other_bytes) {
                return Err(NO_MEMORY);
            }
            self.input.shrink_to(wanted);
            self.input.reserve_exact(wanted - length);
        }
        Ok(())
    }

    fn poll_stall(&mut self, context: &mut Context<'_>) -> Poll<Result<(), End>> {
        if self.stall_timer.is_none() || self.progress >= PROGRESS_BYTES {
            self.progress = 0;
            self.stall_timer = None;
        }
        let start = || Box::pin(sleep_until(Instant::now() + self.limits.stall_timeout));
        self.stall_timer.get_or_insert_with(start).as_mut().poll(context).map(|()| Err(STALLED))
    }
}
