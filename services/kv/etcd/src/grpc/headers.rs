//! The headers and trailers of a call.

use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};

use crate::{Code, Status};

pub(crate) const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
pub(crate) const TOKEN: HeaderName = HeaderName::from_static("token");
pub(crate) const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");
const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// Adds the outcome of a call to its trailers.
pub(crate) fn put_outcome(outcome: Result<(), Status>, trailers: &mut HeaderMap) {
    let Err(Status { code, message }) = outcome else {
        trailers.insert(STATUS, HeaderValue::from_static("0"));
        return;
    };
    let message = utf8_percent_encode(&message, ESCAPED).to_string();
    trailers.insert(STATUS, (code as u32).into());
    trailers.insert(MESSAGE, message.try_into().expect("control characters are escaped"));
}

/// The outcome of a call, if these headers contain it.
pub(crate) fn outcome(headers: &HeaderMap) -> Option<Result<(), Status>> {
    let code = match headers.get(STATUS)?.to_str().ok()?.parse().ok()? {
        0 => return Some(Ok(())),
        number => Code::of(number),
    };
    let message = headers.get(MESSAGE).map_or(&[][..], HeaderValue::as_bytes);
    Some(Err(Status::new(code, percent_decode(message).decode_utf8_lossy().into_owned())))
}

/// The time that the client allows for a call.
pub(crate) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let malformed = || Status::new(Code::Internal, "malformed grpc-timeout");
    headers.get(TIMEOUT).map(|value| duration(value.as_bytes()).ok_or_else(malformed)).transpose()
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
        let mut trailers = HeaderMap::new();
        put_outcome(Err(status.clone()), &mut trailers);
        assert_eq!(trailers[MESSAGE], "100%25%0Ana%C3%AFve");
        assert_eq!(outcome(&trailers), Some(Err(status)));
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
