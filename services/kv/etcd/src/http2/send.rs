//! Polls responses, and turns their parts into frames as flow control allows.

use std::task::{Context, Poll};

use bytes::Buf;

use super::frame::{self, END_STREAM, ErrorCode, Kind, MAX_PAYLOAD_BYTES, StreamId};
use super::hpack::EMPTY_TABLE;
use super::{Connection, FULL_BYTES, Response, ResponsePiece, Service};
use crate::limits::CALL_BYTES;

/// The capacity with which the output of a turn starts.
const FIRST_OUTPUT_BYTES: usize = 16 << 10;

impl<S: Service> Connection<S> {
    /// Advances the streams that waited for room, and then those that are new or were woken.
    pub(super) fn run_responses(&mut self) {
        if self.output.is_empty() {
            self.output.reserve(FIRST_OUTPUT_BYTES);
        }

        // A stream that is blocked again goes to the back, so large responses take turns.
        for _ in 0..self.blocked.len() {
            if self.send_window <= 0 || self.output.len() - self.written_bytes >= FULL_BYTES {
                break;
            }
            let id = self.blocked.pop_front().expect("the loop counts the entries");
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.is_blocked = false;
                self.advance(id);
            }
        }

        let mut runnable = std::mem::take(&mut self.receiving.runnable);
        self.signals.take_woken(&mut runnable);
        runnable.drain(..).for_each(|id| self.advance(id));
        self.receiving.runnable = runnable;

        // Streams that were reset while blocked would otherwise pile up behind a closed window.
        if self.blocked.len() > 2 * self.streams.len() {
            self.blocked.retain(|id| self.streams.contains_key(id));
        }
        if let Some(bytes) = self.signals.take_released() {
            self.receiving.window += bytes;
            frame::put_window_update(0, bytes, &mut self.output);
        }
    }

    /// Sends the parts of one response until it has to wait.
    fn advance(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let output = &mut self.output;
        if let Some(bytes) = stream.inbox.begin_poll()
            && let Some(window) = &mut stream.receive_window
        {
            *window += bytes;
            frame::put_window_update(id, bytes, output);
        }

        let mut is_counted = true;
        let trailers = loop {
            while !stream.unsent.is_empty() {
                let window = stream.send_window.min(self.send_window);
                if window > 0 && output.len() - self.written_bytes < FULL_BYTES {
                    let length = stream.unsent.len().min(MAX_PAYLOAD_BYTES).min(window as usize);
                    frame::put(Kind::DATA, 0, id, &stream.unsent[..length], output);
                    stream.unsent.advance(length);
                    self.buffers.progress();
                    stream.send_window -= length as i64;
                    self.send_window -= length as i64;
                    continue;
                }

                // The data exists already. Evicting its connection would make it unreadable.
                if !is_counted {
                    let bytes = stream.unsent.len().min(self.buffers.limit_bytes() / 2);
                    stream.charge.set(CALL_BYTES + bytes);
                }
                // A stream without a window of its own runs again when the client widens it.
                if stream.send_window > 0 && !std::mem::replace(&mut stream.is_blocked, true) {
                    self.blocked.push_back(id);
                }
                return;
            }

            // An empty remainder would keep its buffer, and the charge for it, alive.
            stream.unsent = bytes::Bytes::new();
            match stream.response.poll_part(&mut Context::from_waker(&stream.waker)) {
                Poll::Pending => return,
                Poll::Ready(ResponsePiece::Head(block)) => {
                    put_block(id, 0, &block, &mut self.must_resize_table, output);
                }
                Poll::Ready(ResponsePiece::Counted(data)) => {
                    (stream.unsent, is_counted) = (data, true);
                }
                Poll::Ready(ResponsePiece::Data(data)) => {
                    (stream.unsent, is_counted) = (data, false);
                }
                Poll::Ready(ResponsePiece::End(trailers)) => break trailers,
                Poll::Ready(ResponsePiece::Abort) => return self.reset(id, ErrorCode::Internal),
            }
        };

        match trailers {
            Some(block) => put_block(id, END_STREAM, &block, &mut self.must_resize_table, output),
            None => frame::put(Kind::DATA, END_STREAM, id, &[], output),
        }
        // A client that is still sending is asked to stop, and keeps the response (section 8.1).
        if stream.receive_window.is_some() {
            frame::put_reset(id, ErrorCode::NoError, output);
        }
        self.streams.remove(&id);
    }
}

fn put_block(id: StreamId, flags: u8, block: &[u8], must_resize: &mut bool, output: &mut Vec<u8>) {
    // The server never uses its table, so size 0 satisfies any limit (RFC 7541, section 4.2).
    if std::mem::take(must_resize) {
        frame::put_headers(id, flags, &[&[EMPTY_TABLE], block].concat(), output);
    } else {
        frame::put_headers(id, flags, block, output);
    }
}
