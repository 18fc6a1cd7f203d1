//! The state that a connection shares with the handlers of its streams, which may run in other
//! tasks: the received data, and the signals that wake the connection.

use std::io;
use std::pin::Pin;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use hyper::body::{Body, Frame};
use synod_io::sync::lock;

use super::frame::StreamId;
use crate::limits::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};

/// A window is reopened once this fraction of it has been read, so that small calls need no update.
const UPDATE_DIVISOR: u32 = 4;

/// The reasons to wake one connection.
#[derive(Default)]
pub(super) struct Signals {
    connection: AtomicWaker,
    woken: Mutex<Vec<StreamId>>,
    /// Bytes of all streams that were read or discarded, and that the client may send again.
    released_bytes: AtomicU32,
}

impl Signals {
    pub(super) fn register(&self, waker: &Waker) {
        self.connection.register(waker);
    }

    /// Moves the woken streams to `runnable`.
    pub(super) fn take_woken(&self, runnable: &mut Vec<StreamId>) {
        runnable.append(&mut lock(&self.woken));
    }

    pub(super) fn release(&self, bytes: usize) {
        let bytes = bytes as u32;
        let released = self.released_bytes.fetch_add(bytes, Relaxed) + bytes;
        if released >= CONNECTION_WINDOW_BYTES / UPDATE_DIVISOR {
            self.connection.wake();
        }
    }

    /// The amount by which the connection's window is to be reopened, if an update is due.
    pub(super) fn take_released(&self) -> Option<u32> {
        let is_due = self.released_bytes.load(Relaxed) >= CONNECTION_WINDOW_BYTES / UPDATE_DIVISOR;
        is_due.then(|| self.released_bytes.swap(0, Relaxed))
    }
}

/// The received data of one stream. It is also the waker of the stream's response.
pub(super) struct Inbox {
    id: StreamId,
    signals: Arc<Signals>,
    is_woken: AtomicBool,
    /// Like [`Signals::released_bytes`], for the stream's own window.
    released_bytes: AtomicU32,
    received: Mutex<Received>,
}

struct Received {
    /// A copy, so that a call that waits does not keep the connection's buffer alive.
    data: Vec<u8>,
    state: State,
    reader: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    Complete,
    /// The stream has ended, and unread data was dropped.
    Closed,
}

impl Inbox {
    pub(super) fn new(id: StreamId, signals: Arc<Signals>, has_body: bool) -> Arc<Self> {
        let state = if has_body { State::Open } else { State::Complete };
        let received = Mutex::new(Received { data: Vec::new(), state, reader: None });
        Arc::new(Self { id, signals, is_woken: false.into(), released_bytes: 0.into(), received })
    }

    pub(super) fn push(&self, data: &[u8], is_last: bool) {
        let mut received = lock(&self.received);
        if received.data.is_empty() {
            received.data = data.to_vec();
        } else {
            received.data.extend_from_slice(data);
        }
        if is_last {
            received.state = State::Complete;
        }
        received.reader.take().into_iter().for_each(Waker::wake);
    }

    pub(super) fn close(&self) {
        let mut received = lock(&self.received);
        if !received.data.is_empty() {
            self.signals.release(std::mem::take(&mut received.data).len());
        }
        received.state = State::Closed;
        received.reader.take().into_iter().for_each(Waker::wake);
    }

    /// Lets the client send `bytes` more.
    pub(super) fn release(self: &Arc<Self>, bytes: usize) {
        self.signals.release(bytes);
        let released = self.released_bytes.fetch_add(bytes as u32, Relaxed) + bytes as u32;
        if released >= STREAM_WINDOW_BYTES / UPDATE_DIVISOR {
            self.wake_by_ref();
        }
    }

    /// Call this before polling the response. Returns the amount by which the stream's window is to
    /// be reopened, if an update is due.
    pub(super) fn begin_poll(&self) -> Option<u32> {
        self.is_woken.swap(false, AcqRel);
        let is_due = self.released_bytes.load(Relaxed) >= STREAM_WINDOW_BYTES / UPDATE_DIVISOR;
        is_due.then(|| self.released_bytes.swap(0, Relaxed))
    }
}

impl Wake for Inbox {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_woken.swap(true, AcqRel) {
            lock(&self.signals.woken).push(self.id);
            self.signals.connection.wake();
        }
    }
}

pub(crate) struct RequestBody(Arc<Inbox>);

impl RequestBody {
    pub(super) fn new(inbox: Arc<Inbox>) -> Self {
        Self(inbox)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut received = lock(&self.0.received);
        if !received.data.is_empty() {
            let data = std::mem::take(&mut received.data);
            self.0.release(data.len());
            return Poll::Ready(Some(Ok(Frame::data(data.into()))));
        }
        match received.state {
            State::Complete => Poll::Ready(None),
            State::Closed => Poll::Ready(Some(Err(io::Error::other("the stream has ended")))),
            State::Open => {
                received.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}
