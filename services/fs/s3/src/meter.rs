//! Counts the received bytes of a request in the node's buffers, until they move into memory that was
//! reserved for them. The library holds all of a form in memory, so forms take turns. A form
//! that arrives too slowly while others wait loses its turn.

use std::pin::Pin;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use s3s::{S3Error, StdError, s3_error};
use synod_http::{BufferCharge, Buffers};
use synod_io::sync::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep, timeout, timeout_at};

use crate::forms::{Fields, MAX_FIELDS_BYTES, PIECE_BYTES};

/// Time for which a client may send nothing in the middle of a body.
const SILENCE: Duration = Duration::from_secs(60);
/// Time for which a form waits for its turn.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// Interval between the checks of a form's pace.
const PACE_INTERVAL: Duration = Duration::from_secs(5);
/// The bytes that a form must receive per interval while others wait, as in a download.
const MIN_PACE_BYTES: usize = 256 << 10;
/// The intervals within which a form in the spare lane must arrive while others wait for that lane.
const SPARE_INTERVALS: usize = 6;

/// The bytes that the forms in progress may have together.
#[derive(Clone)]
pub(crate) struct FormMemory {
    signed: Queue,
    /// Anyone can begin an unsigned form, and must not keep the signed ones waiting.
    unsigned: Queue,
}

impl FormMemory {
    /// The forms' part of buffers of `limit_bytes`. Writing their files needs the rest.
    pub(crate) fn new(limit_bytes: usize) -> Self {
        let bytes = u32::try_from(limit_bytes / 4).unwrap_or(u32::MAX);
        Self { signed: Queue::new(bytes), unsigned: Queue::new(bytes) }
    }
}

/// Admits forms by their lengths.
#[derive(Clone)]
struct Queue {
    main: Lane,
    /// Half as large, and only for forms that fit into it. One slow form can hold all of `main`.
    spare: Lane,
    /// The size of `main`. A larger form passes alone.
    bytes: u32,
}

#[derive(Clone)]
struct Lane {
    room: Arc<Semaphore>,
    waiting: Arc<AtomicUsize>,
}

/// Counts a form as waiting until it is dropped.
struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Lane {
    fn new(bytes: u32) -> Self {
        Self { room: Arc::new(Semaphore::new(bytes as usize)), waiting: Arc::default() }
    }

    async fn admit(&self, bytes: u32, min_bytes: usize) -> Option<(OwnedSemaphorePermit, Pace)> {
        self.waiting.fetch_add(1, Relaxed);
        let _waiting = Waiting(&self.waiting);
        let permit = self.room.clone().acquire_many_owned(bytes).await.ok()?;
        let due = Instant::now() + PACE_INTERVAL;
        Some((permit, Pace { waiting: self.waiting.clone(), min_bytes, received_bytes: 0, due }))
    }
}

impl Queue {
    fn new(bytes: u32) -> Self {
        Self { main: Lane::new(bytes), spare: Lane::new(bytes / 2), bytes }
    }

    async fn admit(self, length_bytes: Option<u64>) -> Option<(OwnedSemaphorePermit, Pace)> {
        let bytes = length_bytes.unwrap_or(u64::MAX).min(self.bytes.into()) as u32;
        // A large form may take long. The stricter pace of the spare lane bounds the wait of small ones.
        let spare_pace_bytes = MIN_PACE_BYTES.max(bytes as usize / SPARE_INTERVALS);
        tokio::select! {
            biased;
            turn = self.main.admit(bytes, MIN_PACE_BYTES) => turn,
            turn = self.spare.admit(bytes, spare_pace_bytes), if bytes <= self.bytes / 2 => turn,
        }
    }
}

/// The progress of an admitted form in the current interval.
struct Pace {
    /// The number of forms that wait for the same lane.
    waiting: Arc<AtomicUsize>,
    min_bytes: usize,
    received_bytes: usize,
    due: Instant,
}

impl Pace {
    /// The next piece of the body, unless the form is too slow while others wait.
    async fn next(&mut self, body: &mut s3s::Body) -> Result<Option<Result<Bytes, StdError>>, Cut> {
        loop {
            // A piece that is ready wins over the deadline, so a pause of the node cuts no fast form.
            if let Ok(piece) = timeout_at(self.due, body.next()).await {
                self.received_bytes += piece_bytes(piece.as_ref());
                return Ok(piece);
            }
            if self.received_bytes < self.min_bytes && self.waiting.load(Relaxed) > 0 {
                return Err(Cut::TooSlow);
            }
            self.received_bytes = 0;
            self.due = Instant::now() + PACE_INTERVAL;
        }
    }
}

fn piece_bytes(piece: Option<&Result<Bytes, StdError>>) -> usize {
    piece.and_then(|piece| piece.as_ref().ok()).map_or(0, Bytes::len)
}

/// The reason why the server has stopped reading a form.
#[derive(Clone, Copy)]
enum Cut {
    NoTurn,
    TooSlow,
}

/// A form's part of the [`FormMemory`].
struct Turn {
    _permit: OwnedSemaphorePermit,
    _working: Option<Arc<()>>,
}

#[derive(Clone)]
pub(crate) struct Meter {
    pub(crate) buffers: Buffers,
    /// The charge, and its bytes.
    held: Arc<Mutex<(BufferCharge, usize)>>,
    turn: Arc<OnceLock<Turn>>,
    cut: Arc<OnceLock<Cut>>,
}

impl Meter {
    pub(crate) fn new(buffers: &Buffers) -> Self {
        let held = Arc::new(Mutex::new((buffers.charge(0), 0)));
        Self { buffers: buffers.clone(), held, turn: Arc::default(), cut: Arc::default() }
    }

    pub(crate) fn watch(&self, body: Incoming) -> s3s::Body {
        if body.is_end_stream() {
            return s3s::Body::empty();
        }
        s3s::Body::http_body(Metered { body, meter: self.clone(), silence: None })
    }

    /// Delays the file of a form until memory is free for all of its `length_bytes`. The memory is
    /// taken until the request ends.
    pub(crate) fn in_turn(
        &self,
        body: s3s::Body,
        fields: &Fields,
        length_bytes: Option<u64>,
        memory: &FormMemory,
    ) -> s3s::Body {
        let is_signed =
            ["signature", "x-amz-signature"].iter().any(|name| fields.contains_key(*name));
        let queue = if is_signed { &memory.signed } else { &memory.unsigned }.clone();
        let meter = self.clone();
        let await_turn = async move {
            // The start of the form is no larger than a connection's own buffers. If it counted, many
            // waiting forms could leave no room for writing the admitted ones.
            meter.release(usize::MAX);
            let admitted = timeout(MAX_WAIT, queue.admit(length_bytes)).await;
            let (_permit, pace) = admitted.ok().flatten().ok_or(Cut::NoTurn)?;
            // A signed form may pause like any other upload, while no form waits.
            let _working = is_signed.then(|| meter.buffers.working());
            meter.turn.get_or_init(|| Turn { _permit, _working });
            Ok::<_, Cut>(pace)
        };

        // The library reads beyond the fields only after it has checked their signature.
        let start = (body, 0, Some(await_turn), None::<Pace>);
        let cut = self.cut.clone();
        let frames = stream::unfold(start, move |(mut body, read_bytes, mut turn, mut pace)| {
            let cut = cut.clone();
            async move {
                let next = async {
                    let is_in_file = read_bytes > MAX_FIELDS_BYTES + 2 * PIECE_BYTES;
                    if let Some(turn) = turn.take_if(|_| is_in_file) {
                        pace = Some(turn.await?);
                    }
                    match (cut.get(), &mut pace) {
                        (Some(why), _) => Err(*why),
                        (None, Some(pace)) => pace.next(&mut body).await,
                        (None, None) => Ok(body.next().await),
                    }
                };
                let piece = next.await.unwrap_or_else(|why| {
                    cut.get_or_init(|| why);
                    Some(Err("the form has no turn".into()))
                });
                let read_bytes = read_bytes + piece_bytes(piece.as_ref());
                Some((piece?.map(Frame::data), (body, read_bytes, turn, pace)))
            }
        });
        s3s::Body::http_body_unsync(http_body_util::StreamBody::new(frames))
    }

    /// The answer to a form that got no turn, or has lost it. The library hides the cause.
    pub(crate) fn refusal(&self) -> Option<S3Error> {
        self.cut.get().map(|cut| match cut {
            Cut::NoTurn => s3_error!(SlowDown, "other forms fill the node's memory; try again"),
            Cut::TooSlow => s3_error!(
                RequestTimeout,
                "the form arrived too slowly while others waited; try again"
            ),
        })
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

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn one_unfinished_form_delays_only_large_ones() {
        for slow_bytes in [None, Some(50), Some(1_000)] {
            let queue = Queue::new(100);
            let admit = |bytes| queue.clone().admit(bytes).now_or_never();
            let _slow = admit(slow_bytes).unwrap();
            let mut large = Box::pin(queue.clone().admit(Some(51)));
            assert!((&mut large).now_or_never().is_none());

            let small = admit(Some(50));
            assert!(small.is_some() && admit(Some(1)).is_none(), "{slow_bytes:?}");
        }
    }
}
