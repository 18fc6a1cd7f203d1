//! The messages on the socket between a coordinator and one of its workers.

use std::io::{self, Write};
use std::os::unix::net::UnixStream;

use synod_codec::{decode, encode, frame};
use synod_mapreduce_core::Message;
use synod_net::Framed;

const MAX_MESSAGE_BYTES: usize = 256 << 20;
const FRAME_KIND: u8 = 1;

pub(crate) fn send(mut socket: &UnixStream, message: &Message) -> io::Result<()> {
    let mut out = Vec::new();
    frame::write(FRAME_KIND, 0, &mut out, |out| encode(message, out));
    socket.write_all(&out)
}

/// The peer's messages, until the socket closes or a message is invalid.
pub(crate) fn messages(socket: &UnixStream) -> impl Iterator<Item = Message> {
    let mut framed = Framed::new(socket);
    std::iter::from_fn(move || {
        let frame = framed.receive_blocking(|buffer| frame::read(buffer, MAX_MESSAGE_BYTES));
        decode(&frame.ok()?.payload).ok()
    })
}
