//! The frames of HTTP/2 (RFC 9113, sections 4 and 6).

use bytes::BufMut;

/// The first bytes from a client.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(super) const HEADER_BYTES: usize = 9;
/// The largest payload that every endpoint accepts. The server neither sends nor allows more.
pub(super) const MAX_PAYLOAD_BYTES: usize = 16_384;
/// The size of a flow-control window before any setting, in bytes.
pub(super) const DEFAULT_WINDOW: u32 = 65_535;
pub(super) const MAX_WINDOW: i64 = i32::MAX as i64;

/// The id of a stream. 0 stands for the connection.
pub(super) type StreamId = u32;

/// The type of a frame. Unknown types are ignored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Kind(pub(super) u8);

impl Kind {
    pub(super) const DATA: Self = Self(0);
    pub(super) const HEADERS: Self = Self(1);
    pub(super) const PRIORITY: Self = Self(2);
    pub(super) const RST_STREAM: Self = Self(3);
    pub(super) const SETTINGS: Self = Self(4);
    pub(super) const PUSH_PROMISE: Self = Self(5);
    pub(super) const PING: Self = Self(6);
    pub(super) const GOAWAY: Self = Self(7);
    pub(super) const WINDOW_UPDATE: Self = Self(8);
    pub(super) const CONTINUATION: Self = Self(9);
}

pub(super) const END_STREAM: u8 = 0x01;
pub(super) const ACK: u8 = 0x01;
pub(super) const END_HEADERS: u8 = 0x04;
pub(super) const PADDED: u8 = 0x08;
pub(super) const HAS_PRIORITY: u8 = 0x20;

/// The name of a setting. Unknown settings are ignored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Setting(pub(super) u16);

impl Setting {
    pub(super) const HEADER_TABLE_SIZE: Self = Self(1);
    pub(super) const ENABLE_PUSH: Self = Self(2);
    pub(super) const MAX_CONCURRENT_STREAMS: Self = Self(3);
    pub(super) const INITIAL_WINDOW_SIZE: Self = Self(4);
    pub(super) const MAX_FRAME_SIZE: Self = Self(5);
    pub(super) const MAX_HEADER_LIST_SIZE: Self = Self(6);
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ErrorCode {
    NoError = 0,
    Protocol = 1,
    Internal = 2,
    FlowControl = 3,
    StreamClosed = 5,
    FrameSize = 6,
    RefusedStream = 7,
    Compression = 9,
    /// `ENHANCE_YOUR_CALM`.
    ExcessiveLoad = 11,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Frame<'a> {
    pub(super) kind: Kind,
    pub(super) flags: u8,
    pub(super) stream: StreamId,
    pub(super) payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Takes the first frame off `input`, if it is complete.
    pub(super) fn take(input: &mut &'a [u8]) -> Result<Option<Self>, ErrorCode> {
        let Some((header, rest)) = input.split_first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let [high, middle, low, kind, flags, stream @ ..] = *header;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if length > MAX_PAYLOAD_BYTES {
            return Err(ErrorCode::FrameSize);
        }

        let Some((payload, rest)) = rest.split_at_checked(length) else { return Ok(None) };
        *input = rest;
        Ok(Some(Self { kind: Kind(kind), flags, stream: without_reserved_bit(stream), payload }))
    }

    pub(super) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// The payload of DATA or HEADERS, without padding and priority.
    pub(super) fn content(&self) -> Result<&'a [u8], ErrorCode> {
        let mut content = self.payload;
        let padding = match self.has(PADDED) {
            true => usize::from(*content.split_off_first().ok_or(ErrorCode::FrameSize)?),
            false => 0,
        };
        if self.kind == Kind::HEADERS && self.has(HAS_PRIORITY) {
            content.split_off(..5).ok_or(ErrorCode::FrameSize)?;
        }
        Ok(&content[..content.len().checked_sub(padding).ok_or(ErrorCode::Protocol)?])
    }

    /// The payload of a frame whose type has a fixed size.
    pub(super) fn fixed<const BYTES: usize>(&self) -> Result<[u8; BYTES], ErrorCode> {
        self.payload.try_into().map_err(|_| ErrorCode::FrameSize)
    }
}

pub(super) fn without_reserved_bit(number: [u8; 4]) -> u32 {
    u32::from_be_bytes(number) & (u32::MAX >> 1)
}

pub(super) fn put(kind: Kind, flags: u8, stream: StreamId, payload: &[u8], out: &mut Vec<u8>) {
    assert!(payload.len() <= MAX_PAYLOAD_BYTES, "the payload fits into a frame");
    let [.., high, middle, low] = payload.len().to_be_bytes();
    let [a, b, c, d] = stream.to_be_bytes();
    out.extend_from_slice(&[high, middle, low, kind.0, flags, a, b, c, d]);
    out.extend_from_slice(payload);
}

/// Appends a block of headers, in as many frames as it needs.
pub(super) fn put_headers(stream: StreamId, mut flags: u8, mut block: &[u8], out: &mut Vec<u8>) {
    let mut kind = Kind::HEADERS;
    while block.len() > MAX_PAYLOAD_BYTES {
        let (first, rest) = block.split_at(MAX_PAYLOAD_BYTES);
        put(kind, flags, stream, first, out);
        (kind, flags, block) = (Kind::CONTINUATION, 0, rest);
    }
    put(kind, flags | END_HEADERS, stream, block, out);
}

pub(super) fn put_settings(settings: &[(Setting, u32)], out: &mut Vec<u8>) {
    let mut payload = Vec::new();
    for (Setting(name), value) in settings {
        payload.put_u16(*name);
        payload.put_u32(*value);
    }
    put(Kind::SETTINGS, 0, 0, &payload, out);
}

pub(super) fn put_window_update(stream: StreamId, bytes: u32, out: &mut Vec<u8>) {
    put(Kind::WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes(), out);
}

pub(super) fn put_reset(stream: StreamId, code: ErrorCode, out: &mut Vec<u8>) {
    put(Kind::RST_STREAM, 0, stream, &(code as u32).to_be_bytes(), out);
}

pub(super) fn put_go_away(last: StreamId, code: ErrorCode, out: &mut Vec<u8>) {
    put(Kind::GOAWAY, 0, 0, [last, code as u32].map(u32::to_be_bytes).as_flattened(), out);
}
