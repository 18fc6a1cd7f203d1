//! Counts the bodies of HTTP requests and responses in the [`Buffers`] of their service.

use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use synod_io::sync::lock;

use crate::buffers::{BufferCharge, Buffers, SMALL_BYTES};
use crate::request::{InFlight, RequestContext, refuse};

/// The most memory that a request counts. Routes stream the bodies that are longer.
const MAX_REQUEST_BYTES: usize = 8 << 20;
/// Size beyond which a response of known length is taken for a stream.
const MAX_WHOLE_BYTES: u64 = 32 << 20;
/// Size of the pieces of a response. The transport asks for the next one when the client has made
/// progress.
const PIECE_BYTES: usize = 256 << 10;
/// The most that the two transports of a relayed response buffer together.
const RELAYED_BYTES: u64 = 1 << 20;

type Polled = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

/// The memory of a request's body.
pub(crate) struct BodyCharge {
    /// `None` once the route has exempted the body.
    charge: Option<BufferCharge>,
    /// Set once the route has read the body.
    working: Option<Arc<()>>,
}

/// A route holds the body, its decoded form, and a command.
fn memory_bytes(body_bytes: usize) -> usize {
    body_bytes.saturating_mul(3).min(MAX_REQUEST_BYTES)
}

/// Counts the body of a request until the returned charge is dropped.
pub(crate) async fn charge_body(
    buffers: &Buffers,
    mut request: Request,
) -> (Request, Option<Arc<Mutex<BodyCharge>>>) {
    let length = request.body().size_hint().exact().map(|length| length as usize);
    if matches!(length, Some(..=SMALL_BYTES)) {
        return (request, None);
    }
    let charge = buffers.reserve_input(length.map_or(0, memory_bytes)).await;
    let charge = Arc::new(Mutex::new(BodyCharge { charge: Some(charge), working: None }));
    request.extensions_mut().insert(Arc::downgrade(&charge));

    let received_bytes = length.is_none().then_some(0);
    let request = request.map(|body| {
        Body::new(Received {
            body,
            buffers: buffers.clone(),
            charge: charge.clone(),
            received_bytes,
        })
    });
    (request, Some(charge))
}

/// Takes a request's body out of the node's [`Buffers`], for a route that bounds its transfers itself.
pub fn exempt_body(request: &Request) {
    if let Some(body) = request.extensions().get().and_then(Weak::<Mutex<BodyCharge>>::upgrade) {
        lock(&body).charge = None;
    }
}

struct Received {
    body: Body,
    buffers: Buffers,
    charge: Arc<Mutex<BodyCharge>>,
    /// `None` if the whole body is reserved.
    received_bytes: Option<usize>,
}

impl HttpBody for Received {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(context)?);
        this.buffers.progress();
        if let (Some(frame), Some(bytes)) = (&frame, &mut this.received_bytes)
            && let Some(charge) = &mut lock(&this.charge).charge
        {
            *bytes += frame.data_ref().map_or(0, Bytes::len);
            charge.set(memory_bytes(*bytes));
        }
        Poll::Ready(frame.map(Ok))
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Received {
    fn drop(&mut self) {
        lock(&self.charge).working = Some(self.buffers.working());
    }
}

/// Marks a response whose data carries its own charge.
#[derive(Clone)]
pub(crate) struct Counted;

impl BufferCharge {
    /// Makes an HTTP response of `data`, for which this charge was reserved.
    pub fn respond(mut self, data: Bytes) -> Response {
        self.set(data.len());
        (axum::Extension(Counted), self.attach(data)).into_response()
    }
}

/// Middleware that repeats a `GET` in its turn if its response finds no room. The
/// [routes](crate::Service::routes) of a service have it already.
pub async fn reads_in_turn(request: Request, next: Next) -> Response {
    let is_read = request.method() == Method::GET && request.body().is_end_stream();
    let context = request.extensions().get::<RequestContext>().filter(|_| is_read);
    let Some(buffers) = context.map(|context| context.buffers.clone()) else {
        return next.run(request).await;
    };

    let (head, _) = request.into_parts();
    let read = move || next.clone().run(Request::from_parts(head.clone(), Body::empty()));
    let size_bytes = |response: &Response| {
        let length = response.body().size_hint().exact();
        length.filter(|bytes| *bytes <= MAX_WHOLE_BYTES).unwrap_or(0) as usize
    };
    let (response, charge) = buffers.read_in_turn(read, size_bytes).await;
    if size_bytes(&response) <= SMALL_BYTES {
        return response;
    }

    let (mut head, body) = response.into_parts();
    head.extensions.insert(Counted);
    match to_bytes(body, usize::MAX).await {
        Ok(data) => Response::from_parts(head, charge.attach(data).into()),
        Err(error) => refuse(StatusCode::BAD_GATEWAY, error),
    }
}

/// Passes on another node's response. Its body is read only once there is room for the pieces in transit.
pub(crate) async fn relay(buffers: &Buffers, mut response: Response) -> Response {
    let length = response.body().size_hint().exact().unwrap_or(u64::MAX);
    let charge = buffers.reserve(length.min(RELAYED_BYTES) as usize).await;
    response.extensions_mut().insert(Relayed(Arc::new(charge)));
    response
}

/// The charge of a relayed response, which lasts until the whole body is sent.
#[derive(Clone)]
struct Relayed(Arc<BufferCharge>);

/// Counts a response, and keeps its request in flight, until it is sent.
pub(crate) fn track(mut response: Response, buffers: Buffers, in_flight: InFlight) -> Response {
    let relayed = response.extensions_mut().remove().map(|Relayed(charge)| charge);
    let is_counted = relayed.is_some() || response.extensions().get::<Counted>().is_some();
    let rest = Bytes::new();
    response.map(|body| {
        Body::new(Sent {
            body,
            rest,
            buffers,
            is_counted,
            _relayed: relayed,
            _in_flight: in_flight,
        })
    })
}

struct Sent {
    body: Body,
    /// The part of the latest frame that the transport has not taken.
    rest: Bytes,
    buffers: Buffers,
    is_counted: bool,
    _relayed: Option<Arc<BufferCharge>>,
    _in_flight: InFlight,
}

impl HttpBody for Sent {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        if self.rest.is_empty() {
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context)?);
            self.rest = match frame.map(Frame::into_data) {
                Some(Ok(data)) if self.is_counted || data.len() <= SMALL_BYTES => data,
                Some(Ok(data)) => self.buffers.hold(data),
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            };
        }
        self.buffers.progress();
        let piece = match self.rest.len() {
            ..=PIECE_BYTES => std::mem::take(&mut self.rest),
            _ => self.rest.split_to(PIECE_BYTES),
        };
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let length = self.body.size_hint().exact();
        length.map_or_else(SizeHint::new, |bytes| {
            SizeHint::with_exact(bytes + self.rest.len() as u64)
        })
    }
}
