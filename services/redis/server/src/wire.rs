//! The socket and buffers of a connection, with the limits on their size and on stalled clients.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use bytes::BufMut;
use synod_tls::{Stream, send_and_close};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::budget::Charge;
use crate::connection::unless_gone;
use crate::limits::Limits;
use crate::resp::ProtocolError;

/// The capacity of a buffer while the connection needs no more.
const BUFFER_BYTES: usize = 16 << 10;
/// The size of a read while memory is short.
const READ_BYTES: usize = 32 << 10;
/// The size of unsent replies at which no further request is run.
pub(crate) const OUTPUT_BYTES: usize = 24 << 10;
/// The transfer that restarts the stall timeout.
const PROGRESS_BYTES: usize = 64 << 10;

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
        } else if !needs_input {
            // The next request is complete, and may block for ever.
            self.charge.turn = None;
        }
        while let Some(capacity) =
            poll_fn(|context| self.poll_exchange(context, &mut needs_input, other_bytes)).await?
        {
            // The box keeps this rare wait out of the future of every exchange.
            Box::pin(self.grow_input(capacity, other_bytes)).await?;
        }
        Ok(())
    }

    /// Receives what a full buffer has left in the socket, without waiting. Returns whether there was any.
    pub(crate) fn receive_more(&mut self) -> bool {
        // Moving the waiting bytes must cost no more than parsing the others did.
        if self.input.len() < self.input.capacity() || self.parsed < self.input.len() / 2 {
            return false;
        }
        self.compact_input();
        let waiting = self.input.len();
        let read = self.poll_receive(&mut Context::from_waker(Waker::noop()));
        // The requests so far still run, and the connection then ends.
        self.is_input_over |= matches!(read, Poll::Ready(Err(_)));
        self.input.len() > waiting
    }

    /// Returns the capacity that the input must wait for, or `None` at the end of the exchange.
    fn poll_exchange(
        &mut self,
        context: &mut Context<'_>,
        needs_input: &mut bool,
        other_bytes: usize,
    ) -> Poll<Result<Option<usize>, End>> {
        loop {
            let had_output = !self.output.is_empty();
            let is_sent = self.poll_send(context)?.is_ready();
            // Requests that have run must not hold memory while the next one waits.
            let waiting = self.input.len() - self.parsed;
            if self.parsed > waiting.max(READ_BYTES) {
                self.compact_input();
                self.resize_input(waiting + BUFFER_BYTES);
            }
            if !self.charge(other_bytes) {
                return Poll::Ready(Err(NO_MEMORY));
            }
            let is_idle = is_sent && self.parsed == self.input.len();
            if is_idle || (is_sent && had_output) {
                // A turn lasts for one request. No timeout would end that of an idle client.
                self.charge.turn = None;
            }
            if is_sent && !*needs_input {
                return Poll::Ready(Ok(None));
            }
            if self.is_input_over {
                return if is_sent {
                    Poll::Ready(Err(End::Closed))
                } else {
                    self.poll_stall(context).map(Err)
                };
            }

            let capacity = self.wanted_capacity()?;
            if capacity != self.input.capacity() {
                if !self.charge.set_within_share(capacity + self.output.capacity() + other_bytes) {
                    return Poll::Ready(Ok(Some(capacity)));
                }
                self.resize_input(capacity);
            }
            if self.poll_receive(context)?.is_pending() {
                if is_idle {
                    self.stall_timer = None;
                    return Poll::Pending;
                }
                return self.poll_stall(context).map(Err);
            }
            *needs_input &= self.is_input_over;
        }
    }

    /// Waits for the memory of a larger input buffer, or until the unsent replies have left.
    async fn grow_input(&mut self, capacity: usize, other_bytes: usize) -> Result<(), End> {
        let bytes = capacity + self.output.capacity() + other_bytes;
        let room = self.charge.wait(bytes);
        let has_output = !self.output.is_empty();
        let sending = poll_fn(|context| match self.poll_send(context) {
            Poll::Pending => self.poll_stall(context).map(Err),
            sent @ Poll::Ready(_) => sent,
        });
        self.charge.turn = tokio::select! {
            turn = room => turn,
            sent = sending, if has_output => return sent,
        };
        // The wait was not the client's fault.
        self.stall_timer = None;
        self.charge.set(bytes).then(|| self.resize_input(capacity)).ok_or(NO_MEMORY)
    }

    /// Waits until the connection may hold `other_bytes`. They count until the next exchange.
    pub(crate) async fn reserve(&mut self, other_bytes: usize) -> Result<(), End> {
        let bytes = self.input.capacity() + self.output.capacity() + other_bytes;
        self.charge.turn = unless_gone(self.stream.socket(), self.charge.wait(bytes)).await?;
        self.charge.set(bytes).then_some(()).ok_or(NO_MEMORY)
    }

    /// Charges the connection's memory to the budget. Returns whether it fits.
    pub(crate) fn charge(&mut self, other_bytes: usize) -> bool {
        if self.output.capacity() - self.output.len() > 4 * BUFFER_BYTES {
            self.output.shrink_to_fit();
        }
        self.charge.set(self.input.capacity() + self.output.capacity() + other_bytes)
    }

    /// The part of the output that has certainly not reached the client.
    pub(crate) fn unsent(&self) -> Range<usize> {
        self.sent..self.output.len()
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
                Poll::Ready(_) => {
                    // TLS may have sent some records before the one that has failed.
                    if self.stream.is_secure() {
                        self.sent = self.output.len();
                    }
                    return Poll::Ready(Err(End::Closed));
                }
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

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<(), End>> {
        // The holder of the turn reads little beyond its request, because it keeps those bytes.
        let max_bytes = if self.charge.turn.is_some() { READ_BYTES } else { usize::MAX };
        let mut input = (&mut self.input).limit(max_bytes);
        let read = pin!(self.stream.read_buf(&mut input)).poll(context);
        let count = std::task::ready!(read).map_err(|_| End::Closed)?;
        self.is_input_over = count == 0;
        self.progress += count;
        Poll::Ready(Ok(()))
    }

    /// The capacity that the input buffer needs for the next read. It grows only as bytes arrive.
    fn wanted_capacity(&mut self) -> Result<usize, End> {
        let waiting = self.input.len() - self.parsed;
        // Moving the waiting bytes costs no more than parsing the others did.
        if self.parsed >= waiting {
            self.compact_input();
        }
        let (length, capacity) = (self.input.len(), self.input.capacity());
        if length < BUFFER_BYTES / 2 {
            Ok(BUFFER_BYTES)
        } else if length < capacity {
            Ok(capacity)
        } else if waiting < self.limits.pipeline_bytes {
            Ok(length + length.min(self.limits.pipeline_bytes - waiting))
        } else {
            Err(PIPELINE_TOO_LONG)
        }
    }

    fn compact_input(&mut self) {
        self.input.drain(..std::mem::take(&mut self.parsed));
    }

    fn resize_input(&mut self, capacity: usize) {
        self.input.shrink_to(capacity);
        self.input.reserve_exact(capacity - self.input.len());
    }

    fn poll_stall(&mut self, context: &mut Context<'_>) -> Poll<End> {
        if self.stall_timer.is_none() || self.progress >= PROGRESS_BYTES {
            self.progress = 0;
            self.stall_timer = None;
        }
        let start = || Box::pin(sleep_until(Instant::now() + self.limits.stall_timeout));
        self.stall_timer.get_or_insert_with(start).as_mut().poll(context).map(|()| STALLED)
    }
}
