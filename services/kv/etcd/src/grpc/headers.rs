//! The headers and trailers of a call.

use std::time::Duration;

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::HeaderValue;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};

use crate::http2::{Fields, put_field};
use crate::{Code, Status};

pub(crate) const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const STATUS: &str = "grpc-status";
const MESSAGE: &str = "grpc-message";

/// The encoded headers of every response: status 200, and the content type.
pub(crate) const HEAD: Bytes = Bytes::from_static(b"\x88\x0f\x10\x10application/grpc");
/// The encoded trailers of a success.
const SUCCESS: Bytes = Bytes::from_static(b"\0\x0bgrpc-status\x010");

const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// The encoded trailers that give the outcome of a call.
pub(crate) fn trailers(outcome: Result<(), Status>) -> Bytes {
    outcome.map_or_else(|status| with_failure(Vec::new(), &status), |()| SUCCESS)
}

/// The encoded headers of a call that fails before its first response.
pub(crate) fn refusal(status: &Status) -> Bytes {
    // A client whose compression is refused learns which one to use.
    let mut block = HEAD.to_vec();
    put_field(b"grpc-accept-encoding", b"gzip", &mut block);
    with_failure(block, status)
}

/// The encoded headers for a call whose HTTP method is not POST.
pub(crate) fn wrong_method() -> Bytes {
    let mut block = Vec::new();
    for (name, value) in
        [(":status", "405"), ("allow", "POST"), ("content-type", "application/grpc")]
    {
        put_field(name.as_bytes(), value.as_bytes(), &mut block);
    }
    with_failure(block, &Status::new(Code::Internal, "a call of gRPC needs the method POST"))
}

/// Whether the client may compress its messages with gzip.
pub(crate) fn uses_gzip(head: &Fields) -> Result<bool, Status> {
    match head.get("grpc-encoding") {
        None | Some(b"" | b"identity") => Ok(false),
        Some(b"gzip") => Ok(true),
        Some(other) => {
            let message =
                format!("grpc-encoding {} is not supported; use gzip", other.escape_ascii());
            Err(Status::new(Code::Unimplemented, message))
        }
    }
}

fn with_failure(mut block: Vec<u8>, Status { code, message }: &Status) -> Bytes {
    // Clients of HTTP/2 reject a value that starts or ends with a space.
    let message = utf8_percent_encode(message.trim(), ESCAPED).to_string();
    put_field(STATUS.as_bytes(), (*code as u32).to_string().as_bytes(), &mut block);
    put_field(MESSAGE.as_bytes(), message.as_bytes(), &mut block);
    block.into()
}

pub(crate) fn outcome(headers: &HeaderMap) -> Option<Result<(), Status>> {
    let code = match headers.get(STATUS)?.to_str().ok()?.parse().ok()? {
        0 => return Some(Ok(())),
        number => Code::of(number),
    };
    let message = headers.get(MESSAGE).map_or(&[][..], HeaderValue::as_bytes);
    Some(Err(Status::new(code, percent_decode(message).decode_utf8_lossy().into_owned())))
}

/// The time that the client allows for a call.
pub(crate) fn timeout(head: &Fields) -> Result<Option<Duration>, Status> {
    let malformed = || Status::new(Code::Internal, "malformed grpc-timeout");
    head.get("grpc-timeout").map(|value| duration(value).ok_or_else(malformed)).transpose()
}

/// Parses up to eight digits and a unit.
fn duration(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last().filter(|_| text.len() <= 9)?;
    let count: u64 = str::from_utf8(digits).ok()?.parse().ok()?;
    Some(match unit {
        b'H' => Duration::from_secs(count * 3_600),
        b'M' => Duration::from_secs(count * 60),
        b'S' => Duration::from_secs(count),
        b'm' => Duration::from_millis(count),
        b'u' => Duration::from_micros(count),
        b'n' => Duration::from_nanos(count),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_message_survives_the_trailers() {
        let status = Status::new(Code::NotFound, "100%\nnaïve");
        let escaped = "100%25%0Ana%C3%AFve";
        assert!(trailers(Err(status.clone())).ends_with(escaped.as_bytes()));
        let received = [(STATUS, "5"), (MESSAGE, escaped)]
            .map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value)));
        assert_eq!(outcome(&HeaderMap::from_iter(received)), Some(Err(status)));
    }

    #[test]
    fn a_timeout_has_up_to_eight_digits_and_a_unit() {
        assert_eq!(duration(b"4999873u"), Some(Duration::from_micros(4_999_873)));
        assert_eq!(duration(b"2M"), Some(Duration::from_secs(120)));
        for malformed in ["", "S", "5", "5s", "-5S", "123456789S"] {
            assert_eq!(duration(malformed.as_bytes()), None, "{malformed}");
        }
    }
}
