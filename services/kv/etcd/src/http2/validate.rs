//! Finds malformed requests (RFC 9113, sections 8.1.1 to 8.3). A proxy in front of the server could
//! read such a request differently, so it must have no effect.

use super::frame::ErrorCode;
use super::hpack::Fields;

const MALFORMED: ErrorCode = ErrorCode::Protocol;

/// Checks the headers of a request. Returns the length that they announce for its body.
pub(super) fn request(head: &Fields) -> Result<Option<u64>, ErrorCode> {
    let [mut method, mut scheme, mut path, mut authority] = [None; 4];
    let mut length = None;
    let mut has_regular = false;
    for (name, value) in head.iter() {
        let pseudo = match name {
            b":method" => &mut method,
            b":scheme" => &mut scheme,
            b":path" => &mut path,
            b":authority" => &mut authority,
            _ => {
                has_regular = true;
                regular(name, value)?;
                if name == b"content-length" {
                    let bytes = number(value).ok_or(MALFORMED)?;
                    require(length.replace(bytes).is_none_or(|earlier| earlier == bytes))?;
                }
                continue;
            }
        };
        // Pseudo-headers come first, and each only once.
        require(!has_regular && pseudo.replace(value).is_none() && is_value(value))?;
    }

    // Headers beyond the announced limit were dropped, and end here too. So does CONNECT.
    require([method, scheme, path].iter().all(|value| matches!(value, Some([_, ..]))))?;
    Ok(length)
}

pub(super) fn trailers(fields: &Fields) -> Result<(), ErrorCode> {
    fields.iter().try_for_each(|(name, value)| regular(name, value))
}

/// Counts data against the length that remains of an announced body.
pub(super) fn body(
    remaining: &mut Option<u64>,
    bytes: usize,
    is_last: bool,
) -> Result<(), ErrorCode> {
    let Some(remaining) = remaining else { return Ok(()) };
    *remaining = remaining.checked_sub(bytes as u64).ok_or(MALFORMED)?;
    require(!is_last || *remaining == 0)
}

fn regular(name: &[u8], value: &[u8]) -> Result<(), ErrorCode> {
    let is_allowed = match name {
        b"" | b"connection" | b"keep-alive" | b"proxy-connection" | b"transfer-encoding"
        | b"upgrade" => false,
        b"te" => value.eq_ignore_ascii_case(b"trailers"),
        _ => name.iter().all(|byte| matches!(byte, b'!'..=b'9' | b';'..=b'@' | b'['..=b'~')),
    };
    require(is_allowed && is_value(value))
}

/// Spaces around a value pass, because etcd's clients may rely on that.
fn is_value(value: &[u8]) -> bool {
    !value.iter().any(|byte| matches!(byte, 0 | b'\r' | b'\n'))
}

fn number(digits: &[u8]) -> Option<u64> {
    str::from_utf8(digits).ok().filter(|text| !text.starts_with('+'))?.parse().ok()
}

fn require(holds: bool) -> Result<(), ErrorCode> {
    if holds { Ok(()) } else { Err(MALFORMED) }
}
