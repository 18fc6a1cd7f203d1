//! Fuzzes the HTTP/2 server of the etcd API, with HPACK. Each part of the input is a frame: its
//! kind, flags and stream in one byte each, and its payload.
//!
//! The requests and the server's frames must not depend on how the input is split. Headers must
//! survive another encoding. Responses must be whole frames within the client's window.
#![no_main]

#[allow(dead_code, unused_imports)]
#[path = "../../services/kv/etcd/src"]
mod etcd {
    pub(crate) mod http2;
    pub(crate) mod limits;
}

use std::future::pending;
use std::io;
use std::pin::{Pin, pin};
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use hyper::body::Body;
use libfuzzer_sys::fuzz_target;
use synod_fuzz::{heap, input};
use synod_http::Buffers;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::{Builder, Runtime};

use etcd::http2::{Fields, ResponsePiece, RequestBody, Response, Service, put_field, serve};
use etcd::limits;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const MAX_PAYLOAD_BYTES: usize = 16_384;
const DEFAULT_WINDOW_BYTES: usize = 65_535;
const MAX_STREAMS: u32 = 8;
/// The server reopens no window below this size. The time of such an update depends on the split.
const MAX_INPUT_BYTES: usize = 200 << 10;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const WINDOW_UPDATE: u8 = 8;
const END_HEADERS: u8 = 4;
/// A bit in a part's kind: the payload is repeated until the frame is full.
const FILLED: u8 = 0x40;
/// A kind of part whose remaining bytes are sent as they are.
const UNFRAMED: u8 = 0xff;

/// Provides the timer that a closing connection creates. It never runs, so no timeout ends.
static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().enable_time().build().unwrap());

fuzz_target!(init: input::write_seeds(seeds), |bytes: &[u8]| {
    let Some((&first, rest)) = bytes.split_first() else { return };
    let wire = wire(rest);
    let step = (usize::from(first) + 1).max(wire.len() / 256);
    let _context = RUNTIME.enter();
    heap::within(16 << 20, || check(&wire, step));
});

fn check(wire: &[u8], step: usize) {
    let whole = run(wire, usize::MAX, Behaviour::Wait);
    assert!(
        run(wire, step, Behaviour::Wait) == whole,
        "pieces of {step} bytes give another result"
    );

    if let Some(head) = whole.heads.last() {
        let mut block = Vec::new();
        head.iter().for_each(|(name, value)| put_field(name, value, &mut block));
        let mut again = PREFACE.to_vec();
        put_frame([HEADERS, END_HEADERS, 1], &block, &mut again);
        assert_eq!(run(&again, usize::MAX, Behaviour::Wait).heads, std::slice::from_ref(head));
    }

    let output = run(wire, step, Behaviour::Echo).output;
    let (sent, rest) = frames(&output);
    assert!(rest.is_empty(), "the output ends within a frame");
    assert!(sent.iter().all(|frame| frame.payload.len() <= MAX_PAYLOAD_BYTES));
    let data = sent.iter().filter(|frame| frame.kind == DATA);
    assert!(data.map(|frame| frame.payload.len()).sum::<usize>() <= window_bytes(wire));
}

/// The bytes that the client sends.
fn wire(bytes: &[u8]) -> Vec<u8> {
    let mut out = PREFACE.to_vec();
    for part in input::parts(bytes) {
        match part {
            [UNFRAMED, rest @ ..] => out.extend_from_slice(rest),
            [kind, flags, stream, payload @ ..] if *kind & FILLED != 0 => {
                let payload = payload.repeat(MAX_PAYLOAD_BYTES / payload.len().max(1));
                put_frame([*kind & !FILLED, *flags, *stream], &payload, &mut out);
            }
            [kind, flags, stream, payload @ ..] => {
                put_frame([*kind, *flags, *stream], payload, &mut out);
            }
            _ => {}
        }
        out.truncate(MAX_INPUT_BYTES);
    }
    out
}

fn put_frame([kind, flags, stream]: [u8; 3], payload: &[u8], out: &mut Vec<u8>) {
    let [_, high, middle, low] = (payload.len() as u32).to_be_bytes();
    out.extend_from_slice(&[high, middle, low, kind, flags, 0, 0, 0, stream]);
    out.extend_from_slice(payload);
}

struct Frame<'a> {
    kind: u8,
    stream: u32,
    payload: &'a [u8],
}

/// The complete frames, and the bytes after them.
fn frames(mut bytes: &[u8]) -> (Vec<Frame<'_>>, &[u8]) {
    let mut frames = Vec::new();
    while let Some((header, rest)) = bytes.split_first_chunk::<9>() {
        let [high, middle, low, kind, _flags, stream @ ..] = *header;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        let Some((payload, rest)) = rest.split_at_checked(length) else { break };
        frames.push(Frame { kind, stream: u32::from_be_bytes(stream) & (u32::MAX >> 1), payload });
        bytes = rest;
    }
    (frames, bytes)
}

/// The amount of data that the client allows on the whole connection.
fn window_bytes(wire: &[u8]) -> usize {
    let (received, _) = frames(&wire[PREFACE.len()..]);
    let updates = received.iter().filter(|frame| frame.kind == WINDOW_UPDATE && frame.stream == 0);
    let increments = updates.filter_map(|frame| frame.payload.first_chunk::<4>());
    let increments =
        increments.map(|bytes| (u32::from_be_bytes(*bytes) & (u32::MAX >> 1)) as usize);
    DEFAULT_WINDOW_BYTES + increments.sum::<usize>()
}

type Head = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(PartialEq)]
struct Outcome {
    /// The headers of the requests that were started.
    heads: Vec<Head>,
    output: Vec<u8>,
}

/// Serves a connection whose input arrives in pieces of `step` bytes.
fn run(wire: &[u8], step: usize, behaviour: Behaviour) -> Outcome {
    let mut heads = Vec::new();
    let mut socket = Socket { input: wire, step, pauses: 0, output: Vec::new() };
    {
        let service = Recorder { heads: &mut heads, behaviour };
        let buffers = Buffers::alone(1 << 30);
        let mut served = pin!(serve(&mut socket, service, buffers, MAX_STREAMS, None, pending()));
        // The socket reports its end after a fixed number of turns.
        while served.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {}
    }
    Outcome { heads, output: socket.output }
}

#[derive(Clone, Copy, PartialEq)]
enum Behaviour {
    /// Never responds, so the open streams do not depend on timing.
    Wait,
    /// Responds with the request's body.
    Echo,
}

struct Recorder<'a> {
    heads: &'a mut Vec<Head>,
    behaviour: Behaviour,
}

struct Call {
    behaviour: Behaviour,
    head: Option<Bytes>,
    body: RequestBody,
}

impl Service for Recorder<'_> {
    type Response = Call;

    fn start(&mut self, head: &Fields, body: RequestBody) -> Call {
        self.heads.push(head.iter().map(|(name, value)| (name.to_vec(), value.to_vec())).collect());
        let mut block = Vec::new();
        put_field(b":status", b"200", &mut block);
        Call { behaviour: self.behaviour, head: Some(block.into()), body }
    }

    fn set_idle(&mut self, _: bool) {}
}

impl Response for Call {
    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<ResponsePiece> {
        if self.behaviour == Behaviour::Wait {
            return Poll::Pending;
        }
        if let Some(head) = self.head.take() {
            return Poll::Ready(ResponsePiece::Head(head));
        }
        Pin::new(&mut self.body).poll_frame(context).map(|frame| match frame {
            Some(Ok(frame)) => ResponsePiece::Data(frame.into_data().unwrap_or_default()),
            Some(Err(_)) => ResponsePiece::Abort,
            None => ResponsePiece::End(None),
        })
    }
}

/// A socket in memory that delivers one piece for each turn of the connection.
struct Socket<'a> {
    input: &'a [u8],
    step: usize,
    /// The number of reads that find no data before the next piece, or before the end.
    pauses: u32,
    output: Vec<u8>,
}

impl AsyncRead for Socket<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let socket = self.get_mut();
        if socket.pauses > 0 {
            socket.pauses -= 1;
            return Poll::Pending;
        }
        let input = socket.input;
        let (piece, rest) = input.split_at(socket.step.min(input.len()).min(buffer.remaining()));
        buffer.put_slice(piece);
        socket.input = rest;
        if !piece.is_empty() {
            // Responses get some turns before the client leaves.
            socket.pauses = if rest.is_empty() { 4 } else { 1 };
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket<'_> {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let socket = self.get_mut();
        let count = socket.step.min(bytes.len());
        socket.output.extend_from_slice(&bytes[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let part = |header: [u8; 3], payload: &[u8]| [&header[..], payload].concat();
    // `POST /` from the static table.
    let post: &[u8] = b"\x83\x86\x84";
    let mut literal = post.to_vec();
    put_field(b"content-length", b"4", &mut literal);
    put_field(b"te", b"trailers", &mut literal);
    let filled = part([DATA | FILLED, 0, 1], b"body");

    let connections = [
        // Settings, a request with a body of known length, a ping and GOAWAY.
        vec![
            part([4, 0, 0], b"\0\x01\0\0\0\0\0\x04\0\0\0\x02"),
            part([HEADERS, END_HEADERS, 1], &literal),
            part([DATA, 1, 1], b"body"),
            part([WINDOW_UPDATE, 0, 1], b"\0\0\0\x09"),
            part([6, 0, 0], b"12345678"),
            part([7, 0, 0], &[0; 8]),
        ],
        // A new size of the table, an entry with a Huffman code, its reuse, trailers and a reset.
        vec![
            part([HEADERS, 0, 1], b"\x3f\x27\x83\x86"),
            part([9, END_HEADERS, 1], b"\x84\x40\x81\x1f\x81\x1f"),
            part([HEADERS, END_HEADERS | 0x28, 3], b"\x01\0\0\0\0\x09\x83\x86\x84\xbe\0"),
            part([HEADERS, END_HEADERS | 1, 1], b"\xbe"),
            part([2, 0, 3], &[0; 5]),
            part([3, 0, 3], &[0; 4]),
        ],
        // A response that exceeds the windows, and headers that exceed their limit.
        [
            vec![part([HEADERS, END_HEADERS, 1], post)],
            vec![filled; 5],
            vec![part([WINDOW_UPDATE, 0, 0], b"\0\0\x10\0")],
            vec![part([WINDOW_UPDATE, 0, 1], b"\0\x01\0\0")],
            vec![part([HEADERS | FILLED, END_HEADERS, 3], post)],
        ]
        .concat(),
    ];
    connections.iter().map(|parts| [vec![6], input::join(parts)].concat()).collect()
}
