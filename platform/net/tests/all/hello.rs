//! The agreement on a version, and messages with names.

use bytes::BytesMut;
use serde::{Deserialize, Serialize};
use synod_codec::frame;
use synod_net::hello::{Hello, Version};
use synod_net::http::header::HeaderMap;
use synod_net::named;

fn speaks(oldest: u16, newest: u16) -> Hello {
    Hello { oldest: Version(oldest), newest: Version(newest) }
}

#[test]
fn both_ends_choose_the_newest_common_version() {
    for (one, other, common) in [
        (speaks(0, 1), speaks(0, 1), Some(1)),
        (speaks(0, 1), speaks(1, 2), Some(1)),
        (speaks(1, 5), speaks(2, 3), Some(3)),
        (speaks(0, 1), speaks(2, 3), None),
        (speaks(0, 3), speaks(2, 1), None),
    ] {
        assert_eq!(one.agree(Some(other)).ok(), common.map(Version));
        assert_eq!(other.agree(Some(one)).ok(), common.map(Version));
    }
}

#[test]
fn a_peer_without_a_hello_speaks_the_oldest_version() {
    assert_eq!(speaks(0, 1).agree(None), Ok(Version::WITHOUT_HELLO));
    assert!(speaks(1, 2).agree(None).is_err());
}

#[test]
fn a_hello_travels_as_a_frame() {
    let mut bytes = Vec::new();
    speaks(1, 300).write_frame(&mut bytes);
    let mut frame = frame::read(&mut BytesMut::from(&bytes[..]), 64).unwrap().unwrap();
    assert_eq!((frame.kind, &frame.payload[..]), (0xff, &b"1-300"[..]));
    assert_eq!(Hello::from_frame(&frame), Some(speaks(1, 300)));

    frame.kind = 1;
    assert_eq!(Hello::from_frame(&frame), None);
}

#[test]
fn a_hello_travels_as_a_header() {
    let mut headers = HeaderMap::new();
    assert_eq!(Hello::from_headers(&headers), None);
    speaks(0, 1).write_header(&mut headers);
    assert_eq!(headers["synod-hello"], "0-1");
    assert_eq!(Hello::from_headers(&headers), Some(speaks(0, 1)));

    for malformed in ["", "1", "1-", "a-b", "1-2-3", "0-65536"] {
        headers.insert("synod-hello", malformed.parse().unwrap());
        assert_eq!(Hello::from_headers(&headers), None, "{malformed}");
    }
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum Older {
    Remove { node: u64 },
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum Newer {
    Remove {
        #[serde(default)]
        is_urgent: bool,
        node: u64,
    },
    Add,
}

fn encoded(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    named::encode(message, &mut bytes);
    bytes
}

#[test]
fn an_unknown_field_is_skipped() {
    let bytes = encoded(&Newer::Remove { is_urgent: true, node: u64::MAX });
    assert_eq!(named::decode::<Older>(&bytes).unwrap(), Older::Remove { node: u64::MAX });
}

#[test]
fn a_missing_field_needs_a_default() {
    let bytes = encoded(&Older::Remove { node: 3 });
    let expected = Newer::Remove { is_urgent: false, node: 3 };
    assert_eq!(named::decode::<Newer>(&bytes).unwrap(), expected);
    assert!(named::decode::<Newer>(br#"{"Remove":{"is_urgent":true}}"#).is_err());
}

#[test]
fn an_unknown_variant_and_further_bytes_are_refused() {
    assert!(named::decode::<Older>(&encoded(&Newer::Add)).is_err());
    assert!(named::decode::<Older>(br#"{"Remove":{"node":3}}x"#).is_err());
}
