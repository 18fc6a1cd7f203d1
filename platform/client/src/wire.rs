//! The native protocol of the client port, for both of its ends.
//!
//! Each message is a [frame]. The client sends its [`HELLO`]. The server answers with its own and a
//! [`Welcome`], or sends a [`Goodbye`] and closes. The client may then pipeline [`Request`]s. Each gets
//! one [`Reply`] with its id, in any order. A watch instead receives [`WatchMessage`]s until it ends.
//! A server that cannot continue sends a goodbye and closes.
//!
//! The welcome, the operator's requests and the reports of a node are [`named`], and are encoded here.
//! [`synod_api::wire`] defines all messages, and encodes the compact ones.

use bytes::{Buf, Bytes, BytesMut};
use synod_api::message::Revision;
use synod_api::wire::{
    Ask, Garbled, Goodbye, ID_BYTES, MAX_DENSE_BYTES, Operation, Outcome, Reply, Request,
    WatchMessage, Welcome, kind,
};
use synod_codec::decode;
use synod_codec::frame::{self, Frame};
use synod_net::hello::{Hello, Version};
use synod_net::named;

pub mod release_0_1_6;

/// The versions of the protocol that this program speaks.
pub const HELLO: Hello = Hello { oldest: Version::WITHOUT_HELLO, newest: Version(1) };

/// Largest message that a client reads, in bytes: beyond every bound of the store.
const MAX_REPLY_BYTES: usize = 8 << 20;
/// Largest first message of a client, in bytes. Callers without any right may send one.
const MAX_OPENING_BYTES: usize = 1 << 10;

/// A client's first message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Opening {
    Hello(Hello),
    WithoutHello(release_0_1_6::Greeting),
}

/// A client's message after its [`Opening`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FromClient {
    Request(Request),
    /// An encoded `AdminRequest`. It has no id, so a client waits for the reply before it sends another.
    Admin(Bytes),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FromServer {
    Hello(Hello),
    Welcome(Welcome),
    Reply(Reply),
    /// An encoded `AdminReply`.
    Admin(Bytes),
    /// The client addresses (`host:port`) of all members known to the server, itself included. Sent
    /// after the welcome and on every change.
    Members(Vec<String>),
    Watch(u64, WatchMessage),
    /// All events up to this revision have been sent to every watch of the connection that has
    /// begun and not ended.
    Progress(Revision),
    Goodbye(Goodbye),
}

impl Opening {
    /// Takes the message out of `buffer`; `None` if it is not complete yet.
    pub fn read(buffer: &mut BytesMut) -> Result<Option<Self>, Garbled> {
        let Some(frame) = frame::read(buffer, MAX_OPENING_BYTES)? else { return Ok(None) };
        match Hello::from_frame(&frame) {
            Some(hello) => Ok(Some(Self::Hello(hello))),
            None => release_0_1_6::parse_greeting(&frame).map(Some),
        }
    }

    pub fn hello(self) -> Option<Hello> {
        match self {
            Self::Hello(hello) => Some(hello),
            Self::WithoutHello(_) => None,
        }
    }
}

impl FromClient {
    /// Takes the next message out of `buffer`; `None` if it is not complete yet.
    pub fn read(buffer: &mut BytesMut, max_request_bytes: usize) -> Result<Option<Self>, Garbled> {
        let Some(frame) = frame::read(buffer, max_request_bytes + ID_BYTES)? else {
            return Ok(None);
        };
        let request = match frame.kind {
            kind::ADMIN => return Ok(Some(Self::Admin(frame.payload))),
            // A list takes more memory than its text.
            kind::OPERATE if frame.payload.len() > MAX_DENSE_BYTES => {
                return Err(Garbled::Kind(frame.kind));
            }
            kind::OPERATE => Request::parse_with(frame, |payload| {
                named::decode(&payload).map(Ask::Operate).map_err(garbled)
            }),
            release_0_1_6::OPERATE => Request::parse_with(frame, release_0_1_6::parse_operation),
            _ => Request::parse(frame),
        };
        Ok(Some(Self::Request(request?)))
    }
}

impl FromServer {
    /// Takes the next message out of `buffer`; `None` if it is not complete yet.
    pub fn read(buffer: &mut BytesMut) -> Result<Option<Self>, Garbled> {
        frame::read(buffer, MAX_REPLY_BYTES)?.map(Self::parse).transpose()
    }

    fn parse(mut frame: Frame) -> Result<Self, Garbled> {
        let payload = &mut frame.payload;
        Ok(match frame.kind {
            kind::REPLY => Self::Reply(decode(payload)?),
            kind::WATCH_MESSAGE if payload.len() >= ID_BYTES => {
                Self::Watch(payload.get_u64_le(), decode(payload)?)
            }
            kind::PROGRESS => Self::Progress(decode(payload)?),
            kind::MEMBERS => Self::Members(decode(payload)?),
            kind::GOODBYE => Self::Goodbye(decode(payload)?),
            kind::WELCOME => Self::Welcome(named::decode(payload).map_err(garbled)?),
            kind::REPORT => Self::Reply(named::decode(payload).map_err(garbled)?),
            kind::ADMIN => Self::Admin(frame.payload),
            kind => Self::Hello(Hello::from_frame(&frame).ok_or(Garbled::Kind(kind))?),
        })
    }
}

#[expect(clippy::needless_pass_by_value, reason = "an argument of `map_err`")]
fn garbled(error: named::Malformed) -> Garbled {
    Garbled::Named(error.to_string())
}

/// Appends the server's hello and its welcome to `out`.
pub fn write_welcome(version: Version, welcome: &Welcome, out: &mut Vec<u8>) {
    if version == Version::WITHOUT_HELLO {
        return release_0_1_6::write_welcome(welcome, out);
    }
    HELLO.write_frame(out);
    frame::write(kind::WELCOME, 0, out, |out| named::encode(welcome, out));
}

/// Appends a goodbye to `out`. Before the client's hello is known, pass the oldest version.
pub fn write_goodbye(version: Version, goodbye: Goodbye, out: &mut Vec<u8>) {
    if version == Version::WITHOUT_HELLO {
        return release_0_1_6::without_denial(goodbye).write(out);
    }
    goodbye.write(out);
}

pub fn write_operation(version: Version, id: u64, operation: &Operation, out: &mut Vec<u8>) {
    if version == Version::WITHOUT_HELLO {
        return release_0_1_6::write_operation(id, operation, out);
    }
    frame::write(kind::OPERATE, 0, out, |out| {
        out.extend_from_slice(&id.to_le_bytes());
        named::encode(operation, out);
    });
}

pub fn write_reply(version: Version, reply: &Reply, out: &mut Vec<u8>) {
    if version == Version::WITHOUT_HELLO {
        return release_0_1_6::write_reply(reply, out);
    }
    if matches!(reply.outcome, Outcome::Status(_) | Outcome::Services(_)) {
        return frame::write(kind::REPORT, 0, out, |out| named::encode(reply, out));
    }
    reply.write(out);
}

/// Appends an encoded admin request or reply to `out`.
pub fn write_admin(payload: &[u8], out: &mut Vec<u8>) {
    frame::write(kind::ADMIN, 0, out, |out| out.extend_from_slice(payload));
}
