//! The few fields of certificates and revocation lists (RFC 5280, sections 4.1 and 5.1) that rustls does not hand
//! out. Nothing here decides whether one is valid.

use std::iter::from_fn;
use std::ops::Range;
use std::time::SystemTime;

use ring::digest::{Context, SHA256};

use crate::{Certificate, CertificateId};

const INTEGER: u8 = 0x02;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const LONG_TAG: u8 = 0x1f;
/// 2.5.4.3
const COMMON_NAME: &[u8] = &[0x55, 4, 3];

/// The values that follow each other in `bytes`, each with its tag, up to the first that is damaged.
fn values(bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    encodings(bytes).map(|(encoding, value)| (encoding[0], value))
}

/// Like [`values`], with each value's whole encoding in place of its tag.
fn encodings(mut bytes: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    from_fn(move || {
        let (&[tag, first], rest) = bytes.split_first_chunk()?;
        // The next byte would be a part of the tag, and not the length.
        if tag & LONG_TAG == LONG_TAG {
            return None;
        }
        let (length, rest) = match first {
            ..=0x7f => (first.into(), rest),
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked((first - 0x80).into())?;
                (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (value, rest) = rest.split_at_checked(length)?;
        let encoding = &bytes[..bytes.len() - rest.len()];
        bytes = rest;
        Some((encoding, value))
    })
}

/// Whether `bytes` consists of whole values.
fn is_read(bytes: &[u8]) -> bool {
    encodings(bytes).map(|(encoding, _)| encoding.len()).sum::<usize>() == bytes.len()
}

/// Whether all attributes of a name can be read. Otherwise the readable ones could pass for the name.
fn is_whole(name: &[u8]) -> bool {
    let is_whole_set = |set| is_read(set) && values(set).all(|(_, attribute)| is_read(attribute));
    is_read(name) && values(name).all(|(_, set)| is_whole_set(set))
}

/// The fields of what is signed.
fn signed(bytes: &[u8]) -> Option<impl Iterator<Item = (u8, &[u8])>> {
    Some(values(values(values(bytes).next()?.1).next()?.1))
}

/// The parts of a certificate of X.509 version 1.
pub(super) struct Version1<'a> {
    /// The bytes that the issuer has signed, with the algorithm and the result.
    pub(super) signed: &'a [u8],
    pub(super) algorithm: &'a [u8],
    pub(super) signature: &'a [u8],
    pub(super) issuer: &'a [u8],
    pub(super) validity: Range<SystemTime>,
    /// The subject's public key, without and with its tag and length.
    pub(super) key_info: &'a [u8],
    pub(super) encoded_key_info: &'a [u8],
}

/// `None` for any other version, which has a field for the version before the serial number.
pub(super) fn version_1(bytes: &[u8]) -> Option<Version1<'_>> {
    let parts = Vec::from_iter(encodings(values(bytes).next()?.1));
    let [(signed, fields), (_, algorithm), (_, [0, signature @ ..])] = parts[..] else {
        return None;
    };
    let fields = Vec::from_iter(encodings(fields));
    let [([INTEGER, ..], _), _, (_, issuer), (_, dates), _, (encoded_key_info, key_info)] =
        fields[..]
    else {
        return None;
    };
    let mut dates = values(dates).map(|(tag, text)| time(tag, text));
    let validity = dates.next()??..dates.next()??;
    Some(Version1 { signed, algorithm, signature, issuer, validity, key_info, encoded_key_info })
}

/// The algorithm and the bytes of a public key.
pub(super) fn public_key(key_info: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut parts = values(key_info).map(|(_, value)| value);
    Some((parts.next()?, parts.next()?.strip_prefix(&[0])?))
}

/// The serial number, the issuer, the validity and the subject of a certificate.
fn fields(bytes: &[u8]) -> Option<[&[u8]; 4]> {
    let mut fields = signed(bytes)?.filter(|(tag, _)| *tag != VERSION).map(|(_, value)| value);
    Some([fields.next()?, fields.nth(1)?, fields.next()?, fields.next()?])
}

pub(super) fn certificate(bytes: &[u8]) -> Option<Certificate> {
    let [serial, _, validity, subject] = fields(bytes)?;
    let (tag, not_after) = values(validity).nth(1)?;
    let expires = time(tag, not_after)?;
    Some(Certificate { name: common_name_in(subject), serial: serial.into(), expires })
}

fn common_name_in(subject: &[u8]) -> String {
    let attributes = values(subject).flat_map(|(_, set)| values(set));
    let mut names = attributes.filter_map(|(_, attribute)| {
        let mut parts = values(attribute).map(|(_, part)| part);
        (parts.next()? == COMMON_NAME).then(|| parts.next())?
    });
    // A certificate with two names gets none, since the authority may have checked only the other.
    let name = names.next().filter(|_| names.next().is_none() && is_whole(subject));
    String::from_utf8_lossy(name.unwrap_or_default()).into()
}

pub(super) fn issuer_name(bytes: &[u8]) -> Option<String> {
    fields(bytes).map(|[_, issuer, ..]| common_name_in(issuer))
}

pub(super) fn not_before(bytes: &[u8]) -> Option<SystemTime> {
    let [_, _, validity, _] = fields(bytes)?;
    let (tag, text) = values(validity).next()?;
    time(tag, text)
}

pub(super) fn serial(bytes: &[u8]) -> Option<&[u8]> {
    fields(bytes).map(|[serial, ..]| serial)
}

pub(super) fn id(bytes: &[u8]) -> Option<CertificateId> {
    fields(bytes).map(|[serial, issuer, ..]| id_of(issuer, serial))
}

fn id_of(issuer: &[u8], serial: &[u8]) -> CertificateId {
    let mut hash = Context::new(&SHA256);
    hash.update(&(issuer.len() as u64).to_be_bytes());
    hash.update(issuer);
    hash.update(serial);
    hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// The certificates that a list names.
pub(super) fn revoked_ids(bytes: &[u8]) -> Option<Vec<CertificateId>> {
    let (_, issuer) = signed(bytes)?.filter(|(tag, _)| *tag == SEQUENCE).nth(1)?;
    Some(revoked(bytes)?.iter().map(|serial| id_of(issuer, serial)).collect())
}

/// The subject of a certificate in the notation of RFC 2253, which starts with the last attribute.
pub(super) fn subject(bytes: &[u8]) -> Option<String> {
    let (_, subject) = signed(bytes)?.filter(|(tag, _)| *tag != VERSION).nth(4)?;
    if !is_whole(subject) {
        return None;
    }
    let set = |(_, set)| {
        let attributes = values(set).map(|(_, bytes)| attribute(bytes));
        Some(attributes.collect::<Option<Vec<_>>>()?.join("+"))
    };
    let mut sets = values(subject).map(set).collect::<Option<Vec<_>>>()?;
    sets.reverse();
    Some(sets.join(","))
}

fn attribute(bytes: &[u8]) -> Option<String> {
    let mut parts = values(bytes);
    let ((_, kind), (_, value)) = (parts.next()?, parts.next()?);
    let keyword = match kind {
        COMMON_NAME => Some("CN"),
        [0x55, 4, 6] => Some("C"),
        [0x55, 4, 7] => Some("L"),
        [0x55, 4, 8] => Some("ST"),
        [0x55, 4, 9] => Some("STREET"),
        [0x55, 4, 10] => Some("O"),
        [0x55, 4, 11] => Some("OU"),
        [9, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 1] => Some("UID"),
        [9, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 0x19] => Some("DC"),
        _ => None,
    };
    if let (Some(keyword), Ok(text)) = (keyword, str::from_utf8(value)) {
        // Without escapes, one value could pass for several attributes (section 2.4).
        let escape = |(at, c): (usize, char)| {
            let is_edge = at == 0 || at + 1 == text.len();
            let is_special = ",+\"\\<>;=#".contains(c) || c == ' ' && is_edge;
            is_special.then_some('\\').into_iter().chain([c])
        };
        return Some(format!(
            "{keyword}={}",
            String::from_iter(text.char_indices().flat_map(escape))
        ));
    }

    // Other attributes have a dotted number, and their encoding in hexadecimal (section 2.3).
    let arc = |digits: &[u8]| {
        digits.iter().fold(0, |arc: u128, digit| arc << 7 | u128::from(digit & 0x7f))
    };
    let mut arcs = kind.split_inclusive(|digit| *digit < 0x80).map(arc);
    let first = arcs.next()?;
    let top = (first / 40).min(2);
    let arcs = [top, first - 40 * top].into_iter().chain(arcs).map(|arc| arc.to_string());
    let encoded = hex::encode(bytes.get(2 + kind.len()..)?);
    Some(format!("{}=#{encoded}", Vec::from_iter(arcs).join(".")))
}

/// The serial numbers that a list of version 1 or 2 names. `None` for anything but a whole list.
pub(super) fn revoked(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    // No signature may follow this check, so damage must not pass for a shorter list.
    let (_, signed) = values(values(bytes).next()?.1).next().filter(|(_, all)| is_read(all))?;

    // The algorithm, the issuer and the time of issue come first. Only version 2 states its number.
    let fields = Vec::from_iter(values(signed).skip_while(|(tag, _)| *tag == INTEGER));
    let [(SEQUENCE, _), (SEQUENCE, _), (UTC_TIME | GENERALIZED_TIME, _), rest @ ..] = &fields[..]
    else {
        return None;
    };
    let entries = rest.iter().find(|(tag, _)| *tag == SEQUENCE).map_or(&[][..], |(_, all)| all);
    let serial =
        |(_, entry)| values(entry).find(|(tag, _)| *tag == INTEGER).map(|(_, bytes)| bytes.into());
    is_read(entries).then(|| values(entries).map(serial).collect())?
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

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let value = parts.concat();
        [&[tag, value.len() as u8], &value[..]].concat()
    }

    fn common_name(name: &str) -> Vec<u8> {
        let parts = [&encode(6, &[COMMON_NAME])[..], &encode(12, &[name.as_bytes()])];
        encode(0x31, &[&encode(SEQUENCE, &parts)])
    }

    fn with_subject(sets: &[&[u8]]) -> Vec<u8> {
        let empty = encode(SEQUENCE, &[]);
        let date = encode(UTC_TIME, &[b"300101000000Z"]);
        let validity = encode(SEQUENCE, &[&date, &date]);
        let fields = [&[INTEGER, 1, 1][..], &empty, &empty, &validity, &encode(SEQUENCE, sets)];
        encode(SEQUENCE, &[&encode(SEQUENCE, &fields)])
    }

    #[test]
    fn lists_of_both_versions_are_read_whole_or_not_at_all() {
        let (empty, date) = (encode(SEQUENCE, &[]), encode(UTC_TIME, &[b"300101000000Z"]));
        let entry = encode(SEQUENCE, &[&[INTEGER, 1, 7], &date]);
        for version in [&[][..], &[INTEGER, 1, 1]] {
            let list = |entries: &[u8]| {
                encode(SEQUENCE, &[&encode(SEQUENCE, &[version, &empty, &empty, &date, entries])])
            };
            assert_eq!(revoked(&list(&[])), Some(vec![]));
            assert_eq!(revoked(&list(&encode(SEQUENCE, &[&entry]))), Some(vec![vec![7]]));
            assert_eq!(revoked(&list(&encode(SEQUENCE, &[&entry, &entry[..5]]))), None);
            assert_eq!(revoked(&list(&[SEQUENCE, 9, 0])), None);
        }
        assert_eq!(revoked(&with_subject(&[])), None);
        assert_eq!(revoked(&encode(SEQUENCE, &[&empty])), None);
    }

    #[test]
    fn a_subject_with_an_unreadable_part_gives_no_name() {
        let whole = with_subject(&[&common_name("node")]);
        assert_eq!(certificate(&whole).unwrap().name, "node");
        assert_eq!(subject(&whole).as_deref(), Some("CN=node"));

        // A long tag, one whose second byte equals the length of the rest, and an unknown length.
        for odd in [&[0x3f, 0x20, 0][..], &[0x3f, 15, 0], &[0x31, 0x80]] {
            let damaged = with_subject(&[&common_name("node"), odd, &common_name("bob")]);
            assert_eq!(certificate(&damaged).unwrap().name, "", "{odd:?}");
            assert_eq!(subject(&damaged), None, "{odd:?}");
        }
    }
}
