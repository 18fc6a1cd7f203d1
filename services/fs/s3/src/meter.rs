//! Counts the received bytes of a request in the node's buffers, until they move into memory that was
//! reserved for them.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use s3s::StdError;
use synod_http::{BufferCharge, Buffers};
use synod_io::sync::lock;
use tokio::time::{Sleep, sleep};

/// Time for which a client may send nothing in the middle of a body.
const SILENCE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct Meter {
    pub(crate) buffers: Buffers,
    /// The charge, and its bytes.
    held: Arc<Mutex<(BufferCharge, usize)>>,
}

impl Meter {
    pub(crate) fn new(buffers: &Buffers) -> Self {
        Self { buffers: buffers.clone(), held: Arc::new(Mutex::new((buffers.charge(0), 0))) }
    }

    pub(crate) fn watch(&self, body: Incoming) -> s3s::Body {
        if body.is_end_stream() {
            return s3s::Body::empty();
        }
        s3s::Body::http_body(Metered { body, meter: self.clone(), silence: None })
    }

    /// Records that this many bytes are counted elsewhere from now on.
    pub(crate) fn release(&self, bytes: usize) {
        self.change(|held| held.saturating_sub(bytes));
    }

    fn change(&self, change: impl FnOnce(usize) -> usize) {
        let (charge, bytes) = &mut *lock(&self.held);
        *bytes = change(*bytes);
        charge.set(*bytes);
    }
}

struct Metered {
    body: Incoming,
    meter: Meter,
    /// Runs while the server waits for the client.
    silence: Option<Pin<Box<Sleep>>>,
}

impl Body for Metered {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
            let silence = self.silence.get_or_insert_with(|| Box::pin(sleep(SILENCE)));
            return silence
                .as_mut()
                .poll(context)
                .map(|()| Some(Err("the client has sent nothing for a minute".into())));
        };
        self.silence = None;
        if let Some(data) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            self.meter.buffers.progress();
            self.meter.change(|held| held + data.len());
        }
        Poll::Ready(frame.map(|frame| Ok(frame?)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
