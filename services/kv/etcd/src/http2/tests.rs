//! Tests the server against the client of the crate `h2`, and with raw frames.

use std::future::pending;

use http_body_util::BodyExt;
use hyper::header::HeaderValue;
use synod_engine::Random;
use tokio::io::{DuplexStream, duplex};

use super::frame::{END_HEADERS, END_STREAM, Frame, Kind, PREFACE};
use super::*;

const MAX_STREAMS: u32 = 50;

/// Answers with the request's header `note` and its body.
struct Echo;

struct Echoing {
    head: Option<Bytes>,
    body: RequestBody,
}

impl Service for Echo {
    type Response = Echoing;

    fn start(&mut self, head: &Fields, body: RequestBody) -> Echoing {
        let mut block = Vec::new();
        put_field(b":status", b"200", &mut block);
        put_field(b"note", head.get("note").unwrap_or_default(), &mut block);
        Echoing { head: Some(block.into()), body }
    }

    fn set_idle(&mut self, _: bool) {}
}

impl Response for Echoing {
    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<ResponsePiece> {
        if let Some(head) = self.head.take() {
            return Poll::Ready(ResponsePiece::Head(head));
        }
        pin!(self.body.frame()).poll(context).map(|frame| match frame {
            Some(frame) => ResponsePiece::Data(frame.unwrap().into_data().unwrap()),
            None => ResponsePiece::End(None),
        })
    }
}

fn connect(stop: impl Future<Output = ()> + Send + 'static) -> DuplexStream {
    let (client, server) = duplex(10_000);
    tokio::spawn(serve(server, Echo, Buffers::alone(1 << 30), MAX_STREAMS, None, stop));
    client
}

async fn echo(client: h2::client::SendRequest<Bytes>, note: HeaderValue, data: Bytes) {
    let request = hyper::Request::post("http://node/").header("note", &note).body(()).unwrap();
    let (response, mut body) = client.ready().await.unwrap().send_request(request, false).unwrap();
    body.send_data(data.clone(), true).unwrap();

    let (head, mut body) = response.await.unwrap().into_parts();
    let mut echoed = Vec::new();
    while let Some(chunk) = body.data().await.transpose().unwrap() {
        body.flow_control().release_capacity(chunk.len()).unwrap();
        echoed.extend_from_slice(&chunk);
    }
    assert_eq!(head.headers["note"], note);
    assert!(echoed == data, "{} bytes were sent, and {} came back", data.len(), echoed.len());
}

#[tokio::test]
async fn concurrent_requests_of_any_size_pass_through_small_windows() {
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(5_000).header_table_size(0).initial_max_send_streams(1);
    let (client, driver) = builder.handshake(connect(pending())).await.unwrap();
    tokio::spawn(driver);

    let mut random = Random::new(1);
    let calls = (0..200).map(|number| {
        // Together, the large bodies exceed the windows of a stream and of the connection.
        let length = if number % 40 == 0 { 2_500_000 } else { random.below(3_000) };
        let data = Vec::from_iter((0..length).map(|offset| (offset % 251) as u8));
        // The notes use the Huffman codes of all bytes that a header may have, and fill the table.
        let note = (0..random.below(300)).map(|_| random.between(b'!'.into(), 255) as u8);
        let note = Vec::from_iter(note.filter(|byte| *byte != 0x7f));
        echo(client.clone(), HeaderValue::from_bytes(&note).unwrap(), data.into())
    });
    tokio::task::JoinSet::from_iter(calls).join_all().await;
}

fn encoded(kind: Kind, flags: u8, stream: StreamId, payload: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    frame::put(kind, flags, stream, payload, &mut out);
    out
}

/// The headers of `POST /`.
fn post(stream: StreamId) -> Vec<u8> {
    encoded(Kind::HEADERS, END_HEADERS, stream, b"\x83\x86\x84")
}

/// Sends `input`, and returns the server's frames of one kind up to its close.
async fn frames_of(kind: Kind, mut client: DuplexStream, input: &[u8]) -> Vec<(StreamId, Vec<u8>)> {
    client.write_all(input).await.unwrap();
    let mut output = Vec::new();
    client.read_to_end(&mut output).await.unwrap();
    let mut rest = &output[..];
    let frames = std::iter::from_fn(|| Frame::take(&mut rest).unwrap());
    let frames = frames.filter(|frame| frame.kind == kind);
    frames.map(|frame| (frame.stream, frame.payload.to_vec())).collect()
}

#[tokio::test]
async fn a_violation_ends_the_connection_with_its_code() {
    let unfinished = encoded(Kind::HEADERS, 0, 1, b"\x83");
    let more = encoded(Kind::CONTINUATION, 0, 1, &[0x83; 9_000]);
    for (frames, code) in [
        (post(2), ErrorCode::Protocol),
        (encoded(Kind::DATA, 0, 1, b"idle stream"), ErrorCode::Protocol),
        (encoded(Kind::PING, 0, 0, b"short"), ErrorCode::FrameSize),
        (b"\x00\x40\x01\0\0\0\0\0\x01".to_vec(), ErrorCode::FrameSize),
        (encoded(Kind::WINDOW_UPDATE, 0, 0, b"\x7f\xff\xff\xff"), ErrorCode::FlowControl),
        (encoded(Kind::HEADERS, END_HEADERS | frame::PADDED, 1, b"\x02\x83"), ErrorCode::Protocol),
        (encoded(Kind::HEADERS, END_HEADERS, 1, b"\xff\x10"), ErrorCode::Compression),
        ([&unfinished[..], &post(3)].concat(), ErrorCode::Protocol),
        ([unfinished.clone(), more.repeat(8)].concat(), ErrorCode::ExcessiveLoad),
    ] {
        let input = [PREFACE, &frames].concat();
        let goodbyes = frames_of(Kind::GOAWAY, connect(pending()), &input).await;
        assert_eq!(goodbyes, [(0, vec![0, 0, 0, 0, 0, 0, 0, code as u8])], "{code:?}");
    }
}

#[tokio::test]
async fn a_stream_beyond_the_limit_is_refused_until_another_is_cancelled() {
    let mut input = PREFACE.to_vec();
    input.extend((0..=MAX_STREAMS).flat_map(|number| post(2 * number + 1)));
    input.extend(encoded(Kind::RST_STREAM, 0, 1, b"\0\0\0\x08"));
    // Data that was in flight for a closed stream is no violation, unlike the last frame.
    input.extend([encoded(Kind::DATA, 0, 1, b"late"), post(1_001), post(2)].concat());
    let resets = frames_of(Kind::RST_STREAM, connect(pending()), &input).await;
    assert_eq!(resets, [(2 * MAX_STREAMS + 1, vec![0, 0, 0, ErrorCode::RefusedStream as u8])]);
}

#[tokio::test]
async fn a_fault_of_one_request_resets_only_its_stream() {
    let headers = |flags, start: &[u8], fields: &[(&str, &str)]| {
        let mut block = start.to_vec();
        for (name, value) in fields {
            put_field(name.as_bytes(), value.as_bytes(), &mut block);
        }
        encoded(Kind::HEADERS, END_HEADERS | flags, 1, &block)
    };
    let post_with = |fields: &[(&str, &str)]| headers(0, b"\x83\x86\x84", fields);
    let then = |kind, payload: &[u8]| [post(1), encoded(kind, 0, 1, payload)].concat();
    let sized = |length| {
        let data = encoded(Kind::DATA, END_STREAM, 1, b"abc");
        [post_with(&[("content-length", length)]), data].concat()
    };
    let malformed = [
        post_with(&[("Token", "x")]),
        post_with(&[("a b", "x")]),
        post_with(&[("note", "x\r\ny")]),
        post_with(&[("connection", "close")]),
        post_with(&[("transfer-encoding", "chunked")]),
        post_with(&[("te", "gzip")]),
        post_with(&[(":path", "/again")]),
        post_with(&[(":status", "200")]),
        post_with(&[("note", "x"), (":authority", "late")]),
        headers(0, b"\x83\x84", &[]),
        headers(0, b"\x83\x86", &[(":path", "")]),
        [post(1), headers(END_STREAM, b"\x83", &[])].concat(),
        sized("2"),
        sized("4"),
        sized("three"),
        then(Kind::WINDOW_UPDATE, &[0; 4]),
    ];
    let others = [
        (then(Kind::WINDOW_UPDATE, b"\x7f\xff\xff\xff"), Some(ErrorCode::FlowControl)),
        (then(Kind::PRIORITY, b"x"), Some(ErrorCode::FrameSize)),
        (post_with(&[("te", "trailers")]), None),
        (sized("3"), None),
    ];
    let malformed = malformed.map(|frames| (frames, Some(ErrorCode::Protocol)));
    for (frames, code) in malformed.into_iter().chain(others) {
        let mut connection = Connection::new(Echo, Buffers::alone(1 << 30), 4);
        connection.output.clear();
        connection.input = [PREFACE, &frames, &post(3)].concat();
        assert_eq!(connection.receive(), Ok(()), "{frames:?}");
        let reset = code.map(|code| encoded(Kind::RST_STREAM, 0, 1, &[0, 0, 0, code as u8]));
        assert_eq!(connection.output, reset.unwrap_or_default(), "{frames:?}");
        assert!(connection.streams.contains_key(&3));
    }
}

#[tokio::test]
async fn a_silent_client_is_pinged_and_dropped_unless_it_answers() {
    let connect = |timeout| {
        let (client, server) = duplex(10_000);
        let keepalive = Some(Keepalive { interval: Duration::from_millis(10), timeout });
        tokio::spawn(serve(server, Echo, Buffers::alone(1 << 30), 1, keepalive, pending()));
        client
    };
    assert!(!frames_of(Kind::PING, connect(Duration::from_millis(10)), PREFACE).await.is_empty());

    let mut client = connect(Duration::MAX);
    client.write_all(PREFACE).await.unwrap();
    for _ in 0..3 {
        skip_until(Kind::PING, &mut client).await;
        client.write_all(&encoded(Kind::PING, frame::ACK, 0, &[0; 8])).await.unwrap();
    }
}

/// Reads frames, up to the first of this kind.
async fn skip_until(kind: Kind, client: &mut DuplexStream) {
    loop {
        let mut header = [0; frame::HEADER_BYTES];
        client.read_exact(&mut header).await.unwrap();
        client.read_exact(&mut vec![0; header[2].into()]).await.unwrap();
        if Kind(header[3]) == kind {
            return;
        }
    }
}

#[tokio::test]
async fn a_stopping_server_finishes_open_streams_and_starts_no_others() {
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let mut client = connect(async { drop(stopped.await) });
    client.write_all(&[PREFACE, &post(1)].concat()).await.unwrap();
    skip_until(Kind::HEADERS, &mut client).await;
    drop(stop);

    let data = |stream| encoded(Kind::DATA, END_STREAM, stream, b"hello");
    let echoed = frames_of(Kind::DATA, client, &[post(3), data(3), data(1)].concat()).await;
    assert_eq!(echoed, [(1, b"hello".to_vec()), (1, Vec::new())]);
}

#[test]
fn random_frames_keep_the_windows_and_the_streams_within_their_limits() {
    let mut most_streams = 0;
    for seed in 0..300 {
        let mut random = Random::new(seed);
        let mut connection = Connection::new(Echo, Buffers::alone(1 << 30), 4);
        for step in 0..200 {
            let length = [0, 4, 5, 6, 8, 100][random.below(6) as usize];
            let payload = Vec::from_iter((0..length).map(|_| random.bits() as u8));
            let stream = (2 * random.below(step + 1) + 1) as StreamId;
            connection.input = match random.below(4) {
                _ if step == 0 => PREFACE.to_vec(),
                0 => post(2 * step as StreamId + 1),
                1 => encoded(Kind::DATA, random.bits() as u8, stream, &payload),
                _ => {
                    let stream = stream * random.below(2) as StreamId;
                    encoded(Kind(random.below(11) as u8), random.bits() as u8, stream, &payload)
                }
            };

            // A real connection would end at an error. Going on reaches more states.
            connection.receive().ok();
            connection.run_responses();
            assert!(connection.receiving.window <= CONNECTION_WINDOW_BYTES, "seed {seed}");
            most_streams = most_streams.max(connection.streams.len());
        }
    }
    assert_eq!(most_streams, 4);
}
