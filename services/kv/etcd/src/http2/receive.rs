//! Handles the frames of a client. An error ends the whole connection; a fault of one stream
//! resets only that.

use super::frame::{
    self, ACK, END_HEADERS, END_STREAM, ErrorCode, Frame, Kind, MAX_PAYLOAD_BYTES, MAX_WINDOW,
    PREFACE, Setting, StreamId,
};
use super::hpack::{Decoder, Fields};
use super::{Connection, MAX_HEAD_BYTES, Service, validate};
use crate::limits::CONNECTION_WINDOW_BYTES;

/// Maximum size of encoded headers. Larger ones end the connection, whose table depends on them.
const MAX_BLOCK_BYTES: usize = 4 * MAX_HEAD_BYTES;
/// Maximum number of settings that change the windows of more than a hundred streams.
const MAX_RESIZES: u32 = 10_000;

/// The receiving side of a connection.
pub(super) struct State {
    has_preface: bool,
    decoder: Decoder,
    /// The headers that were decoded last.
    pub(super) head: Fields,
    /// Headers that continue in further frames.
    unfinished: Option<Unfinished>,
    /// The highest id that the client has used. Lower ids without a stream are closed.
    last_seen: StreamId,
    /// The highest id whose response was started.
    pub(super) last_started: StreamId,
    /// The number of bytes that the client may still send on all streams.
    pub(super) window: u32,
    /// The number of times that settings have changed the windows of many streams.
    resizes: u32,
    /// The streams to poll in this turn.
    pub(super) runnable: Vec<StreamId>,
}

struct Unfinished {
    stream: StreamId,
    ends_stream: bool,
    block: Vec<u8>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            has_preface: false,
            decoder: Decoder::default(),
            head: Fields::default(),
            unfinished: None,
            last_seen: 0,
            last_started: 0,
            window: CONNECTION_WINDOW_BYTES,
            resizes: 0,
            runnable: Vec::new(),
        }
    }
}

impl State {
    /// The memory of the buffers for headers.
    pub(super) fn bytes(&self) -> usize {
        self.head.capacity_bytes()
            + self.unfinished.as_ref().map_or(0, |head| head.block.capacity())
    }
}

impl<S: Service> Connection<S> {
    /// Handles and removes the complete frames of the input.
    pub(super) fn receive(&mut self) -> Result<(), ErrorCode> {
        let mut input = std::mem::take(&mut self.input);
        let mut rest = &input[..];
        if !self.receiving.has_preface && rest.len() >= PREFACE.len() {
            rest = rest.strip_prefix(PREFACE).ok_or(ErrorCode::Protocol)?;
            self.receiving.has_preface = true;
        }
        while self.receiving.has_preface
            && let Some(frame) = Frame::take(&mut rest)?
        {
            self.handle(frame)?;
        }

        input.drain(..input.len() - rest.len());
        self.input = input;
        Ok(())
    }

    fn handle(&mut self, frame: Frame<'_>) -> Result<(), ErrorCode> {
        if let Some(unfinished) = self.receiving.unfinished.take() {
            return self.continue_headers(unfinished, frame);
        }

        // Clients use odd ids in rising order, and only HEADERS opens a stream (section 5.1).
        let is_for_connection = frame.stream == 0;
        let is_odd = frame.stream % 2 == 1;
        let was_opened = is_odd && frame.stream <= self.receiving.last_seen;
        match frame.kind {
            Kind::HEADERS if is_odd && frame.has(END_HEADERS) => {
                self.headers(frame.stream, frame.has(END_STREAM), frame.content()?)?;
            }
            Kind::HEADERS if is_odd => {
                self.receiving.unfinished = Some(Unfinished {
                    stream: frame.stream,
                    ends_stream: frame.has(END_STREAM),
                    block: frame.content()?.to_vec(),
                });
            }
            Kind::DATA if was_opened => self.data(frame)?,
            Kind::WINDOW_UPDATE if was_opened || is_for_connection => self.window_update(frame)?,
            Kind::RST_STREAM if was_opened => {
                frame.fixed::<4>()?;
                self.streams.remove(&frame.stream);
            }
            Kind::SETTINGS if is_for_connection => self.settings(frame)?,
            Kind::PING if is_for_connection => {
                let payload = frame.fixed::<8>()?;
                if !frame.has(ACK) {
                    frame::put(Kind::PING, ACK, 0, &payload, &mut self.output);
                }
            }
            Kind::PRIORITY if !is_for_connection => match frame.fixed::<5>() {
                // A stream that was never opened cannot be reset (section 6.4).
                Err(code) if was_opened => self.reset(frame.stream, code),
                checked => drop(checked?),
            },
            Kind::GOAWAY if frame.payload.len() < 8 => return Err(ErrorCode::FrameSize),
            // The client still awaits its responses, and then closes the connection.
            Kind::GOAWAY if is_for_connection => {}
            Kind::DATA
            | Kind::HEADERS
            | Kind::PRIORITY
            | Kind::RST_STREAM
            | Kind::SETTINGS
            | Kind::PUSH_PROMISE
            | Kind::PING
            | Kind::GOAWAY
            | Kind::WINDOW_UPDATE
            | Kind::CONTINUATION => return Err(ErrorCode::Protocol),
            Kind(_) => {}
        }
        Ok(())
    }

    fn continue_headers(
        &mut self,
        mut head: Unfinished,
        frame: Frame<'_>,
    ) -> Result<(), ErrorCode> {
        // No other frame may come between the parts of a block (section 4.3).
        if frame.kind != Kind::CONTINUATION || frame.stream != head.stream {
            return Err(ErrorCode::Protocol);
        }
        if head.block.len() + frame.payload.len() > MAX_BLOCK_BYTES {
            return Err(ErrorCode::ExcessiveLoad);
        }

        head.block.extend_from_slice(frame.payload);
        if frame.has(END_HEADERS) {
            return self.headers(head.stream, head.ends_stream, &head.block);
        }
        self.receiving.unfinished = Some(head);
        Ok(())
    }

    fn headers(&mut self, id: StreamId, ends_stream: bool, block: &[u8]) -> Result<(), ErrorCode> {
        // Every block is decoded, even if it is then ignored: it changes the table of headers.
        let State { decoder, head, last_seen, last_started, .. } = &mut self.receiving;
        decoder.decode(block, head, MAX_HEAD_BYTES)?;

        if id <= *last_seen {
            // These are trailers, which no handler reads. Those of a reset stream are merely late.
            let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
            let checked = match stream.receive_window.take() {
                None => Err(ErrorCode::StreamClosed),
                Some(_) if !ends_stream => Err(ErrorCode::Protocol),
                Some(_) => validate::trailers(head)
                    .and_then(|()| validate::body(&mut stream.missing_bytes, 0, true)),
            };
            match checked {
                Ok(()) => stream.inbox.push(&[], true),
                Err(code) => self.reset(id, code),
            }
            return Ok(());
        }

        *last_seen = id;
        let checked = validate::request(head)
            .and_then(|mut length| validate::body(&mut length, 0, ends_stream).map(|()| length));
        match checked {
            _ if self.is_closing || self.streams.len() >= self.max_streams => {
                self.reset(id, ErrorCode::RefusedStream);
            }
            Err(code) => self.reset(id, code),
            Ok(length) => {
                *last_started = id;
                self.open(id, !ends_stream, length);
            }
        }
        Ok(())
    }

    fn data(&mut self, frame: Frame<'_>) -> Result<(), ErrorCode> {
        // Padding counts too, and so does data that nobody reads (section 6.9).
        let length = frame.payload.len();
        let window = self.receiving.window.checked_sub(length as u32);
        self.receiving.window = window.ok_or(ErrorCode::FlowControl)?;
        let content = frame.content()?;

        let Some(stream) = self.streams.get_mut(&frame.stream) else {
            self.signals.release(length);
            return Ok(());
        };
        let window = stream.receive_window.ok_or(ErrorCode::StreamClosed).and_then(|bytes| {
            validate::body(&mut stream.missing_bytes, content.len(), frame.has(END_STREAM))?;
            bytes.checked_sub(length as u32).ok_or(ErrorCode::FlowControl)
        });
        match window {
            Ok(window) => {
                stream.receive_window = (!frame.has(END_STREAM)).then_some(window);
                stream.inbox.push(content, frame.has(END_STREAM));
                if content.len() < length {
                    stream.inbox.release(length - content.len());
                }
            }
            Err(code) => {
                self.signals.release(length);
                self.reset(frame.stream, code);
            }
        }
        Ok(())
    }

    fn window_update(&mut self, frame: Frame<'_>) -> Result<(), ErrorCode> {
        let increment = i64::from(frame::without_reserved_bit(frame.fixed()?));
        let update = |window: &mut i64| {
            if increment == 0 { Err(ErrorCode::Protocol) } else { widen(window, increment) }
        };
        if frame.stream == 0 {
            return update(&mut self.send_window);
        }

        // Behind a proxy, the other streams belong to other clients (section 6.9).
        match self.streams.get_mut(&frame.stream).map(|stream| update(&mut stream.send_window)) {
            Some(Ok(())) => self.receiving.runnable.push(frame.stream),
            Some(Err(code)) => self.reset(frame.stream, code),
            None => {}
        }
        Ok(())
    }

    fn settings(&mut self, frame: Frame<'_>) -> Result<(), ErrorCode> {
        if frame.has(ACK) {
            return frame.fixed::<0>().map(drop);
        }
        let (settings, []) = frame.payload.as_chunks::<6>() else {
            return Err(ErrorCode::FrameSize);
        };

        let mut initial_window = self.initial_send_window;
        for [high, low, value @ ..] in settings {
            let value = u32::from_be_bytes(*value);
            match Setting(u16::from_be_bytes([*high, *low])) {
                Setting::HEADER_TABLE_SIZE => self.must_resize_table = true,
                Setting::INITIAL_WINDOW_SIZE if i64::from(value) > MAX_WINDOW => {
                    return Err(ErrorCode::FlowControl);
                }
                Setting::INITIAL_WINDOW_SIZE => initial_window = value.into(),
                Setting::ENABLE_PUSH if value > 1 => return Err(ErrorCode::Protocol),
                Setting::MAX_FRAME_SIZE
                    if !(MAX_PAYLOAD_BYTES as u32..1 << 24).contains(&value) =>
                {
                    return Err(ErrorCode::Protocol);
                }
                Setting(_) => {}
            }
        }
        self.resize_windows(initial_window)?;
        frame::put(Kind::SETTINGS, ACK, 0, &[], &mut self.output);
        Ok(())
    }

    /// Applies a new initial window to the open streams (section 6.9.2).
    fn resize_windows(&mut self, initial_window: i64) -> Result<(), ErrorCode> {
        let change =
            initial_window - std::mem::replace(&mut self.initial_send_window, initial_window);
        if change == 0 {
            return Ok(());
        }

        // A few bytes cause a pass over all streams, so a client cannot ask for it without end.
        self.receiving.resizes += u32::from(self.streams.len() > 100);
        if self.receiving.resizes > MAX_RESIZES {
            return Err(ErrorCode::ExcessiveLoad);
        }
        for stream in self.streams.values_mut() {
            widen(&mut stream.send_window, change)?;
            stream.waker.wake_by_ref();
        }
        Ok(())
    }
}

fn widen(window: &mut i64, bytes: i64) -> Result<(), ErrorCode> {
    *window += bytes;
    if *window > MAX_WINDOW { Err(ErrorCode::FlowControl) } else { Ok(()) }
}
