//! Control channels, with the bytes that running processes of earlier releases send and expect.

use std::io::ErrorKind;
use std::time::Duration;

use synod_net::control::{Channel, Encoding, Protocol};

const LINES: Protocol =
    Protocol { encoding: Encoding::JsonLines, max_bytes: 8, timeout: Duration::from_secs(60) };

#[test]
fn a_line_is_bounded_and_must_be_whole() {
    assert_eq!(LINES.encode(&"a\nb"), b"\"a\\nb\"\n");
    let mut channel = Channel::new(&b"1\n1234567\n12"[..], LINES);
    assert_eq!(channel.receive_blocking::<u32>().unwrap(), 1);
    assert_eq!(channel.receive_blocking::<u32>().unwrap(), 1_234_567);
    assert_eq!(channel.receive_blocking::<u32>().unwrap_err().kind(), ErrorKind::UnexpectedEof);

    let too_long = Channel::new(&b"12345678\n"[..], LINES).receive_blocking::<u32>();
    assert_eq!(too_long.unwrap_err().kind(), ErrorKind::InvalidData);
}

#[test]
fn a_frame_of_another_kind_is_refused() {
    let frames = |kind| Protocol { encoding: Encoding::Frames(kind), ..LINES };
    let bytes = frames(2).encode(&7_u32);
    assert_eq!(synod_codec::frame::exactly(&bytes), Some((2, 0, &[7][..])));
    assert_eq!(Channel::new(&bytes[..], frames(2)).receive_blocking::<u32>().unwrap(), 7);
    assert!(Channel::new(&bytes[..], frames(3)).receive_blocking::<u32>().is_err());
}
