//! The forms of messages that clients and nodes of release 0.1.6 need. The next release deletes this module.
//!
//! All of them are compact. A node of 0.1.6 refuses every first message but a [`Greeting`]. A client
//! therefore sends one, with its hello in the frame's `group`, which such a node ignores.

use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::frame::{self, Frame};
use synod_consensus::Change;
use synod_engine::NodeId;
use synod_net::hello::{Hello, Version};

use super::{
    COMPACT, Connection, Declined, Facts, Group, HELLO, Introduction, OTHER_NAME, Response,
    Welcome, cluster_id, compact, decode, receive,
};
use crate::replicate::description::Description;
use crate::replicate::machine::Entry;
use crate::replicate::messages::{Encoded, MAX_REQUEST_BYTES, MAX_RESULT_BYTES};
use crate::replicate::sessions::Applied;
use crate::replicate::wire;

/// The `group` of a welcome's frame, without which a client of 0.1.6 asks for no [`Facts`].
const HAS_FACTS: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Greeting {
    protocol: [u8; 4],
    group: [u8; 8],
}

impl Greeting {
    fn new(name: &str) -> Self {
        Self { protocol: *b"Rep2", group: cluster_id(name).0.to_le_bytes() }
    }
}

/// A greeting that carries [`HELLO`].
pub(in crate::replicate) fn greeting(name: &str) -> Vec<u8> {
    in_group(HELLO.newest.0.into(), &Greeting::new(name))
}

/// The hello that a greeting carries, if any.
pub(in crate::replicate) fn hello_in(greeting: &Frame) -> Option<Hello> {
    let newest = Version(greeting.group.try_into().ok()?);
    (newest > Version::WITHOUT_HELLO).then_some(Hello { oldest: Version::WITHOUT_HELLO, newest })
}

/// The answer to a greeting without a hello, and whether it welcomes the client.
pub(in crate::replicate) fn answer(
    greeting: &Frame,
    own: Result<Introduction, Declined>,
) -> io::Result<(Vec<u8>, bool)> {
    let Greeting { protocol, group } = decode(greeting)?;
    let answer = own.and_then(|own| {
        let expected = Greeting::new(&own.name);
        if group != expected.group {
            return Err(Declined::Refused(OTHER_NAME.into()));
        }
        if protocol != expected.protocol {
            let why = "the node serves only clients with synod-sdk 0.1.6 or later";
            return Err(Declined::Refused(why.into()));
        }
        Ok((own.welcome, own.group))
    });
    let group = if answer.is_ok() { HAS_FACTS } else { 0 };
    Ok((in_group(group, &answer), answer.is_ok()))
}

/// Completes the handshake with a node whose first frame is `answer`, and no hello.
pub(in crate::replicate) async fn introduction(
    connection: &mut Connection,
    name: &str,
    answer: &Frame,
) -> io::Result<Result<Introduction, Declined>> {
    let (welcome, group) = match decode::<Result<(Welcome, Group), Declined>>(answer)? {
        Ok(welcomed) => welcomed,
        Err(declined) => return Ok(Err(declined)),
    };
    connection.send(&compact(&Request::Inspect)).await?;
    match decode::<Result<Reply, Declined>>(&receive(connection, MAX_RESULT_BYTES).await?)? {
        // The node has compared the names.
        Ok(Reply::Facts(facts)) => {
            Ok(Ok(Introduction { name: name.into(), welcome, group, facts }))
        }
        _ => Err(io::Error::other("the node does not describe itself")),
    }
}

fn in_group(group: u32, message: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::write(COMPACT, group, &mut bytes, |out| synod_codec::encode(message, out));
    bytes
}

#[derive(Serialize, Deserialize)]
enum Request {
    Propose(Entry),
    Unused,
    Change(Change),
    Read { query: Bytes, is_local: bool, notice_ms: u64 },
    Transfer(NodeId),
    Describe,
    Inherit(Box<Description>),
    Decode(Encoded),
    Inspect,
    CompareDefault(Bytes),
}

#[derive(Serialize, Deserialize)]
enum Reply {
    Applied(Applied),
    Unused,
    Changed,
    Answer(Option<Bytes>),
    Working,
    Description(Box<Description>, u64),
    Facts(Facts),
}

pub(super) fn encode_request(request: &wire::Request) -> Vec<u8> {
    compact(&match request.clone() {
        wire::Request::Propose(entry) => Request::Propose(entry),
        wire::Request::Read { query, is_local, notice_ms } => {
            Request::Read { query, is_local, notice_ms }
        }
        wire::Request::Decode(command) => Request::Decode(command),
        wire::Request::CompareDefault(state) => Request::CompareDefault(state),
        wire::Request::Change { change } => Request::Change(change),
        wire::Request::Transfer { to } => Request::Transfer(to),
        wire::Request::Describe {} => Request::Describe,
        wire::Request::Inherit { first } => Request::Inherit(first),
    })
}

/// Receives a client's next request, and answers those for the node's `facts` itself.
pub(super) async fn receive_request(
    connection: &mut Connection,
    facts: impl Fn() -> Facts,
) -> io::Result<wire::Request> {
    loop {
        return Ok(match decode(&receive(connection, MAX_REQUEST_BYTES).await?)? {
            Request::Inspect => {
                connection.send(&compact(&Ok::<_, Declined>(Reply::Facts(facts())))).await?;
                continue;
            }
            Request::Unused => return Err(io::Error::other("the request is unknown")),
            Request::Propose(entry) => wire::Request::Propose(entry),
            Request::Read { query, is_local, notice_ms } => {
                wire::Request::Read { query, is_local, notice_ms }
            }
            Request::Decode(command) => wire::Request::Decode(command),
            Request::CompareDefault(state) => wire::Request::CompareDefault(state),
            Request::Change(change) => wire::Request::Change { change },
            Request::Transfer(to) => wire::Request::Transfer { to },
            Request::Describe => wire::Request::Describe {},
            Request::Inherit(first) => wire::Request::Inherit { first },
        });
    }
}

pub(super) fn encode_response(response: Response) -> Vec<u8> {
    compact(&response.map(|reply| match reply {
        wire::Reply::Applied(applied) => Reply::Applied(applied),
        wire::Reply::Changed => Reply::Changed,
        wire::Reply::Answer(answer) => Reply::Answer(answer),
        wire::Reply::Working => Reply::Working,
        wire::Reply::Description { description, build } => Reply::Description(description, build),
    }))
}

pub(super) fn decode_response(frame: &Frame) -> io::Result<Response> {
    Ok(match decode(frame)? {
        Ok(Reply::Applied(applied)) => Ok(wire::Reply::Applied(applied)),
        Ok(Reply::Changed) => Ok(wire::Reply::Changed),
        Ok(Reply::Answer(answer)) => Ok(wire::Reply::Answer(answer)),
        Ok(Reply::Working) => Ok(wire::Reply::Working),
        Ok(Reply::Description(description, build)) => {
            Ok(wire::Reply::Description { description, build })
        }
        Ok(Reply::Unused | Reply::Facts(_)) => return Err(io::Error::other("an unexpected reply")),
        Err(declined) => Err(declined),
    })
}
