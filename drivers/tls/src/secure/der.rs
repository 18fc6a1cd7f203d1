//! The few fields of certificates and revocation lists (RFC 5280, sections 4.1 and 5.1) that rustls does not hand
//! out. Nothing here decides whether one is valid.

use std::iter::from_fn;
use std::time::SystemTime;

use crate::Certificate;

const INTEGER: u8 = 0x02;
const UTC_TIME: u8 = 0x17;
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
/// 2.5.4.3
const COMMON_NAME: &[u8] = &[0x55, 4, 3];

/// The values that follow each other in `bytes`, each with its tag, up to the first that is damaged.
fn values(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    from_fn(move || {
        let (&[tag, first], rest) = bytes.split_first_chunk()?;
        let (length, rest) = match first {
            ..=0x7f => (first.into(), rest),
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked((first - 0x80).into())?;
                (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (value, rest) = rest.split_at_checked(length)?;
        bytes = rest;
        Some((tag, value))
    })
}

/// The fields of what is signed.
fn signed(bytes: &[u8]) -> Option<impl Iterator<Item = (u8, &[u8])>> {
    Some(values(values(values(bytes).next()?.1).next()?.1))
}

/// Whether a certificate is of X.509 version 1, which has no field for the version.
pub(super) fn is_version_1(bytes: &[u8]) -> bool {
    signed(bytes).and_then(|mut fields| fields.next()).is_some_and(|(tag, _)| tag == INTEGER)
}

pub(super) fn certificate(bytes: &[u8]) -> Option<Certificate> {
    let mut fields = signed(bytes)?.filter(|(tag, _)| *tag != VERSION).map(|(_, value)| value);
    let (serial, validity, subject) = (fields.next()?, fields.nth(2)?, fields.next()?);
    let attributes = values(subject).flat_map(|(_, set)| values(set));
    let mut names = attributes.filter_map(|(_, attribute)| {
        let mut parts = values(attribute).map(|(_, part)| part);
        (parts.next()? == COMMON_NAME).then(|| parts.next())?
    });
    let (tag, not_after) = values(validity).nth(1)?;
    // A certificate with two names gets none, since the authority may have checked only the other.
    let name = names.next().filter(|_| names.next().is_none()).unwrap_or_default();
    Some(Certificate {
        name: String::from_utf8_lossy(name).into(),
        serial: serial.into(),
        expires: time(tag, not_after)?,
    })
}

/// The serial numbers that a list names.
pub(super) fn revoked(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    // Before them come the algorithm and the issuer.
    let entries = signed(bytes)?.filter(|(tag, _)| *tag == SEQUENCE).nth(2);
    let serial =
        |(_, entry)| values(entry).find(|(tag, _)| *tag == INTEGER).map(|(_, bytes)| bytes.into());
    values(entries.map_or(&[], |(_, entries)| entries)).map(serial).collect()
}

fn time(tag: u8, text: &[u8]) -> Option<SystemTime> {
    let text = str::from_utf8(text).ok()?;
    let century = match tag {
        UTC_TIME if text < "50" => "20",
        UTC_TIME => "19",
        _ => "",
    };
    let text = format!("{century}{text}");
    let [year, month, day, hour, minute, second] =
        [0..4, 4..6, 6..8, 8..10, 10..12, 12..14].map(|place| text.get(place).unwrap_or_default());
    humantime::parse_rfc3339(&format!("{year}-{month}-{day}T{hour}:{minute}:{second}Z")).ok()
}
