//! RecordIO: each event is its length in decimal digits, a line feed, and that many bytes of JSON.

use std::fmt::Write;
use std::io;

use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;

use crate::http::Response;

const MAX_RECORD_BYTES: usize = 16 << 20;

/// Encodes one event. Sent as one chunk, it also suits clients that treat chunks as records. The
/// JSON is ASCII, because some clients count characters instead of bytes.
pub fn record(event: &Value) -> Bytes {
    let mut text = event.to_string();
    if !text.is_ascii() {
        text = escape_non_ascii(&text);
    }
    format!("{}\n{text}", text.len()).into()
}

fn escape_non_ascii(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte) if byte.is_ascii() => escaped.push(byte.into()),
            _ => write!(escaped, "\\u{unit:04x}").expect("writing to a string cannot fail"),
        }
    }
    escaped
}

/// The events of an answer.
pub struct Events(Incoming, BytesMut);

impl Events {
    pub fn of(response: Response) -> Self {
        Self(response.into_body(), BytesMut::new())
    }

    /// Returns the next event. Safe to cancel.
    ///
    /// # Errors
    /// If the stream ends or is not valid RecordIO.
    pub async fn next(&mut self) -> io::Result<Value> {
        loop {
            if let Some(digits) = self.1.iter().position(|byte| !byte.is_ascii_digit()) {
                let length = String::from_utf8_lossy(&self.1[..digits]).parse::<usize>().ok();
                let length = length.filter(|length| *length <= MAX_RECORD_BYTES);
                let length = length
                    .ok_or_else(|| io::Error::other("a RecordIO record has an invalid length"))?;
                if self.1.len() > digits + length {
                    self.1.advance(digits + 1);
                    return Ok(serde_json::from_slice(&self.1.split_to(length))?);
                }
            }
            let frame = self.0.frame().await.ok_or(io::ErrorKind::UnexpectedEof)?;
            self.1.extend(frame.map_err(io::Error::other)?.into_data().unwrap_or_default());
        }
    }
}
