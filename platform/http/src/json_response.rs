//! JSON responses that are measured first, and built once their service has room for them.

use std::io::{self, Write};

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use crate::buffers::{BufferCharge, Buffers};
use crate::refuse;

/// Responds with a value that cannot be fetched again. The value is held while it waits, so its large
/// parts should be shared with the state.
pub(crate) async fn json_in_turn(buffers: &Buffers, value: impl Serialize) -> Response {
    let charge = buffers.reserve(json_bytes(&value)).await;
    respond(charge, &value)
}

/// Responds with the result of `read`, which is repeated if it has to wait. `Err` is a finished response.
pub(crate) async fn json_of_read<T: Serialize, F: Future<Output = Result<T, Response>>>(
    buffers: &Buffers,
    read: impl FnMut() -> F,
) -> Result<Response, Response> {
    let (value, charge) =
        buffers.read_in_turn(read, |value| value.as_ref().map_or(0, json_bytes)).await;
    Ok(respond(charge, &value?))
}

fn respond(charge: BufferCharge, value: &impl Serialize) -> Response {
    let mut text = Vec::with_capacity(charge.bytes());
    if let Err(error) = write_line(&mut text, value) {
        return refuse(StatusCode::INTERNAL_SERVER_ERROR, error);
    }
    ([(CONTENT_TYPE, "application/json")], charge.respond(text.into())).into_response()
}

fn json_bytes(value: &impl Serialize) -> usize {
    let mut counter = ByteCounter(0);
    // `respond` meets the same error, and reports it.
    write_line(&mut counter, value).ok();
    counter.0
}

/// The writer is dynamic, so that each type's serializer is compiled once.
fn write_line(out: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, value)?;
    out.write_all(b"\n")
}

struct ByteCounter(usize);

impl Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
