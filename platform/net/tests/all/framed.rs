//! Framed connections, with a small test format.

use std::io::ErrorKind;

use bytes::BytesMut;
use synod_net::Framed;
use tokio::io::{AsyncWriteExt, duplex};

/// Parses a length of one byte, followed by at most 5 bytes.
pub(crate) fn parse(buffer: &mut BytesMut) -> Result<Option<Vec<u8>>, &'static str> {
    match buffer.first().map(|length| usize::from(*length)) {
        Some(6..) => Err("too long"),
        Some(length) if buffer.len() > length => Ok(Some(buffer.split_to(1 + length)[1..].into())),
        Some(_) | None => Ok(None),
    }
}

#[tokio::test]
async fn messages_and_raw_bytes_arrive_whole_in_pieces_of_any_size() {
    for piece_bytes in 1..16 {
        let (near, far) = duplex(piece_bytes);
        tokio::spawn(async move { Framed::new(far).send(b"\x03onebulk\x03two\x03cu").await });
        let mut connection = Framed::new(near);
        assert_eq!(connection.receive(parse).await.unwrap(), b"one");
        let mut bulk = Vec::new();
        while let missing @ 1.. = 4 - bulk.len() {
            connection.receive_raw(&mut bulk, missing).await.unwrap();
        }
        assert_eq!(bulk, b"bulk");
        assert_eq!(connection.receive(parse).await.unwrap(), b"two");
        assert_eq!(connection.receive(parse).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }
}

#[tokio::test]
async fn an_excessive_length_fails_before_the_payload_arrives() {
    let (near, mut far) = duplex(8);
    far.write_u8(200).await.unwrap();
    assert_eq!(Framed::new(near).receive(parse).await.unwrap_err().kind(), ErrorKind::InvalidData);
}

#[tokio::test]
async fn a_connection_with_unread_bytes_or_without_a_peer_is_not_idle() {
    let (near, mut far) = duplex(8);
    let mut connection = Framed::new(near);
    assert!(connection.is_idle());
    far.write_all(b"\x01a").await.unwrap();
    assert!(!connection.is_idle());
    assert_eq!(connection.receive(parse).await.unwrap(), b"a");
    drop(far);
    assert!(!connection.is_idle());
}

#[test]
fn a_blocking_stream_continues_after_the_bytes_that_were_read_ahead() {
    let mut connection = Framed::with_buffer(&b"ne\x00"[..], b"\x03o"[..].into());
    assert_eq!(connection.receive_blocking(parse).unwrap(), b"one");
    assert_eq!(connection.receive_blocking(parse).unwrap(), b"");
    assert_eq!(connection.receive_blocking(parse).unwrap_err().kind(), ErrorKind::UnexpectedEof);
}
