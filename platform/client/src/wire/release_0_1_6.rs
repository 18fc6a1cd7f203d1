//! The forms of messages that clients and nodes of release 0.1.6 need. The next release deletes this module.
//!
//! A node of 0.1.6 refuses every first message but a [`Greeting`]. A client therefore sends one, with
//! its hello in the upper half of the frame's `group`, which such a node ignores.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use synod_api::wire::{
    self, Affiliation, Ask, Garbled, Goodbye, Leader, Limits, Outcome, Reply, Welcome, decode_lists,
};
use synod_codec::frame::{self, Frame};
use synod_codec::{decode, encode};
use synod_consensus::Change;
use synod_engine::{ClusterId, NodeId};
use synod_net::hello::{Hello, Version};
use synod_tls::Denial;

use super::{FromServer, HELLO, MAX_REPLY_BYTES, Opening};

const GREETING: u8 = 1;
const WELCOME: u8 = 2;
pub(super) const OPERATE: u8 = 13;
/// The server's [`Affiliation`], before its welcome.
const FOUNDING: u8 = 18;

/// The number of the protocol in a greeting and a welcome.
const PROTOCOL: u16 = 6;
/// The flag in a greeting's `group`, without which a node of 0.1.6 sends no [`FOUNDING`].
const ASKS_FOUNDING: u32 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Greeting {
    protocol: u16,
    /// The expected cluster; `None` accepts any.
    cluster: Option<ClusterId>,
}

impl Greeting {
    /// Checks that a node of `own` cluster may welcome the client.
    pub fn check(self, own: ClusterId) -> Result<(), Goodbye> {
        if self.protocol != PROTOCOL {
            return Err(Goodbye::Protocol { speaks: PROTOCOL });
        }
        if self.cluster.is_some_and(|cluster| cluster != own) {
            return Err(Goodbye::OtherCluster { cluster: own });
        }
        Ok(())
    }
}

/// Appends a greeting that carries [`HELLO`] to `out`.
pub fn write_greeting(cluster: Option<ClusterId>, out: &mut Vec<u8>) {
    let group = u32::from(HELLO.newest.0) << 16 | ASKS_FOUNDING;
    frame::write(GREETING, group, out, |out| {
        encode(&Greeting { protocol: PROTOCOL, cluster }, out);
    });
}

pub(super) fn parse_greeting(frame: &Frame) -> Result<Opening, Garbled> {
    if frame.kind != GREETING {
        return Err(Garbled::Kind(frame.kind));
    }
    Ok(match Version((frame.group >> 16) as u16) {
        Version::WITHOUT_HELLO => Opening::WithoutHello(decode(&frame.payload)?),
        newest => Opening::Hello(Hello { oldest: Version::WITHOUT_HELLO, newest }),
    })
}

pub(super) fn write_welcome(welcome: &Welcome, out: &mut Vec<u8>) {
    let Welcome { cluster, affiliation, node, leader, limits } = welcome;
    let Limits { max_request_bytes, max_in_flight } = limits;
    frame::write(FOUNDING, 0, out, |out| encode(affiliation, out));
    frame::write(WELCOME, 0, out, |out| {
        encode(&(PROTOCOL, cluster, node, leader, max_request_bytes, max_in_flight), out);
    });
}

/// Reads a server's messages up to its welcome, and translates those of 0.1.6.
#[derive(Default, Debug)]
pub struct WelcomeReader {
    affiliation: Affiliation,
}

impl WelcomeReader {
    /// Like [`FromServer::read`].
    pub fn read(&mut self, buffer: &mut BytesMut) -> Result<Option<FromServer>, Garbled> {
        while let Some(frame) = frame::read(buffer, MAX_REPLY_BYTES)? {
            match frame.kind {
                FOUNDING => self.affiliation = decode(&frame.payload)?,
                WELCOME => return Ok(Some(FromServer::Welcome(self.welcome(&frame.payload)?))),
                _ => return Ok(Some(with_denial(FromServer::parse(frame)?))),
            }
        }
        Ok(None)
    }

    fn welcome(&self, payload: &[u8]) -> Result<Welcome, Garbled> {
        let (_protocol, cluster, node, leader, max_request_bytes, max_in_flight) =
            decode::<(u16, ClusterId, NodeId, Option<Leader>, u64, u32)>(payload)?;
        let limits = Limits { max_request_bytes, max_in_flight };
        Ok(Welcome { cluster, affiliation: self.affiliation, node, leader, limits })
    }
}

/// A denial is a [`Goodbye::Malformed`] whose text has a fixed prefix.
pub(super) fn without_denial(goodbye: Goodbye) -> Goodbye {
    match goodbye {
        Goodbye::Denied { reason, .. } => Goodbye::Malformed(reason),
        goodbye => goodbye,
    }
}

/// The denial of one request is an [`Outcome::BadRequest`] whose text has the same prefix.
pub(super) fn write_reply(reply: &Reply, out: &mut Vec<u8>) {
    if let Outcome::Denied(why) = &reply.outcome {
        return Reply { id: reply.id, outcome: Outcome::BadRequest(why.clone()) }.write(out);
    }
    reply.write(out);
}

/// Recognizes both kinds of denial by their text.
pub(crate) fn with_denial(message: FromServer) -> FromServer {
    match message {
        FromServer::Goodbye(Goodbye::Malformed(reason)) => {
            FromServer::Goodbye(match Denial::decode(&reason) {
                Some(Denial::Rejected(_)) => Goodbye::Denied { reason, is_lasting: true },
                Some(_) => Goodbye::Denied { reason, is_lasting: false },
                None => Goodbye::Malformed(reason),
            })
        }
        FromServer::Reply(Reply { id, outcome: Outcome::BadRequest(why) })
            if Denial::decode(&why).is_some() =>
        {
            FromServer::Reply(Reply { id, outcome: Outcome::Denied(why) })
        }
        message => message,
    }
}

#[derive(Serialize, Deserialize)]
enum Operation {
    /// A removal that is listed twice accepts the loss of data.
    Change(Vec<Change>),
    Transfer(Option<NodeId>),
}

pub(super) fn write_operation(id: u64, operation: &wire::Operation, out: &mut Vec<u8>) {
    let operation = match operation {
        wire::Operation::Change { changes, accepts_loss } => {
            let repeated = |change: &Change| {
                let is_twice = *accepts_loss && matches!(change, Change::Remove(_));
                std::iter::repeat_n(change.clone(), 1 + usize::from(is_twice))
            };
            Operation::Change(changes.iter().flat_map(repeated).collect())
        }
        wire::Operation::Transfer { to } => Operation::Transfer(*to),
    };
    frame::write(OPERATE, 0, out, |out| {
        out.extend_from_slice(&id.to_le_bytes());
        encode(&operation, out);
    });
}

#[expect(clippy::needless_pass_by_value, reason = "an argument of `Request::parse_with`")]
pub(super) fn parse_operation(payload: Bytes) -> Result<Ask, Garbled> {
    Ok(Ask::Operate(match decode_lists(&payload)? {
        Operation::Change(mut changes) => {
            // A client repeats either each of its removals or none.
            let is_removal = |change: &Change| matches!(change, Change::Remove(_));
            let mut removals =
                changes.chunk_by(|a, b| a == b).filter(|run| is_removal(&run[0])).peekable();
            let accepts_loss = removals.peek().is_some() && removals.all(|run| run.len() > 1);
            changes.dedup_by(|a, b| a == b && is_removal(a));
            wire::Operation::Change { changes, accepts_loss }
        }
        Operation::Transfer(to) => wire::Operation::Transfer { to },
    }))
}
