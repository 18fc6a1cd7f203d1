//! The handshake between two nodes, and the reasons for refusing a peer.
//!
//! The dialler sends [`Hello`]. The listener answers with a [`Welcome`] or a [`Refusal`]. The
//! dialler answers a welcome with `READY` or its own refusal. Every frame carries the magic and a
//! [version](super::version), in a form that no version will change. A hello carries the offered
//! version. An answer carries the same if it is accepted, and otherwise the listener's newest.

use std::{fmt, io};

use bytes::{Buf, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::frame::{self, Frame};
use synod_engine::{ClusterId, Incarnation, NodeId};
use synod_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::version::PeerVersion;
use super::{NO_GROUP, Net, kind};
use crate::storage::known_peers::PeerMatch;

const MAGIC: &[u8; 8] = b"synod/p2";

/// The longest frame of a handshake, in bytes.
pub(crate) const MAX_BYTES: usize = 256;

/// The dialler's introduction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) cluster: ClusterId,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) purpose: Purpose,
}

/// The purpose of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// Messages, both ways.
    Link,
    /// Bulk bytes, from the dialler.
    Blob,
    /// Bulk bytes, to the dialler, who was asked to fetch them.
    Fetch,
}

/// The answer to a hello that was accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Welcome {
    pub(crate) incarnation: Incarnation,
}

/// The reason why a connection was refused. Nothing changed on either side.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// The other side belongs to another cluster.
    Cluster {
        /// The refusing side's cluster id.
        mine: ClusterId,
    },
    /// The other side is another node than the one that was asked for: two addresses are mixed up.
    Node {
        /// The refusing side's node id.
        mine: NodeId,
    },
    /// The other side does not speak this version.
    Version {
        /// The newest that it speaks.
        mine: PeerVersion,
    },
    /// No group of the other side has such a member.
    UnknownNode,
    /// The other side knew this node by another incarnation: its directory was emptied or replaced.
    Replaced {
        /// The recorded incarnation; 0 if the other side never saw this node and knows that it is
        /// not a founding member.
        known: Incarnation,
    },
    /// The other side knows the node, and no group of it has it as a member any more.
    NoMember,
    /// The other side runs another engine, with incompatible messages.
    Engine,
    /// The other side requires TLS, and the certificate of a node.
    Unproven,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster { mine } => write!(f, "it belongs to cluster {:016x}", mine.0),
            Self::Node { mine } => {
                write!(f, "it is node {mine}; the addresses in the configuration are mixed up")
            }
            Self::Version { mine } if PeerVersion::SPOKEN.contains(mine) => write!(
                f,
                "it speaks version {mine} of the protocol; the cluster's feature level needs a newer one on \
                 one side: upgrade that node, or remove its `peer_version`"
            ),
            Self::Version { mine } => write!(
                f,
                "it speaks version {mine} of the protocol, and here {} to {} are spoken; upgrade one \
                 version at a time",
                PeerVersion::OLDEST,
                PeerVersion::NEWEST
            ),
            Self::UnknownNode => write!(f, "no group there has such a member; it may be added"),
            Self::NoMember => write!(f, "this node was removed from the members of its groups"),
            Self::Engine => {
                write!(f, "it runs another engine; compare `engine` in the configurations of both")
            }
            Self::Unproven => {
                write!(
                    f,
                    "it requires TLS and the certificate of a node; compare [tls] in the configurations of both"
                )
            }
            Self::Replaced { known: Incarnation(0) } => write!(
                f,
                "this node was repaired, or is to join, and is not the founder that the members count on; \
                 `synod members replace` takes it in under its new incarnation"
            ),
            Self::Replaced { known } => write!(
                f,
                "it knew this node by incarnation {:016x}, so the directory was emptied, repaired or \
                 replaced; put the old one back, or remove the node from the members and add it again \
                 under its new incarnation",
                known.0
            ),
        }
    }
}

/// The reason why a handshake failed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The other side refused.
    Refused(Refusal),
    /// The other side knew this node with another directory, in a group whose members are fixed.
    Excluded,
    /// This side refused.
    Refuses(NodeId, Refusal),
    /// The connection could not be made, or broke.
    Broken(String),
    /// The received bytes are not this protocol.
    Garbage(String),
    /// One side does not accept the other's certificate, or only one speaks TLS.
    Tls(String),
    /// The caller has failed the connector's check, for this reason.
    Untrusted(String),
    /// In a fixed group, the two sides do not have the same key.
    Key { is_set_here: bool },
}

/// The explanation and advice for a node that a peer of a fixed group refuses.
pub(crate) const EXCLUDED: &str = "it knows this node's id with another directory, so this node \
    is excluded; under `synod elect` with raft, paxos or zab, --join and `synod elect replace` admit a \
    new directory; otherwise start over with empty directories on all nodes";

impl Failure {
    /// Replaces a refusal whose advice, about members or certificates, cannot be followed in a fixed group.
    pub(crate) fn explained(self, net: &Net) -> Self {
        match self {
            Self::Refused(Refusal::Replaced { .. }) if net.is_fixed => Self::Excluded,
            Self::Tls(_)
            | Self::Refused(Refusal::Unproven)
            | Self::Refuses(_, Refusal::Unproven)
                if net.is_fixed =>
            {
                Self::Key { is_set_here: net.connector.tls().is_some() }
            }
            failure => failure,
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::PermissionDenied => Self::Tls(error.to_string()),
            _ => Self::Broken(error.to_string()),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => write!(f, "refused by the peer: {refusal}"),
            Self::Excluded => write!(f, "refused by the peer: {EXCLUDED}"),
            Self::Refuses(node, Refusal::Cluster { .. }) => {
                write!(f, "refused {node}: it belongs to another cluster")
            }
            Self::Refuses(node, Refusal::Node { .. }) => {
                write!(f, "refused {node}: it takes this node for another")
            }
            Self::Refuses(node, Refusal::Version { .. }) => {
                write!(
                    f,
                    "refused {node}: it speaks an unknown version of the protocol, or one that is too old for the cluster's feature level"
                )
            }
            Self::Refuses(node, Refusal::UnknownNode) => {
                write!(f, "refused {node}: it is no member of any group")
            }
            Self::Refuses(node, Refusal::NoMember) => {
                write!(f, "refused {node}: it was removed from the members")
            }
            Self::Refuses(node, Refusal::Engine) => {
                write!(
                    f,
                    "refused {node}: it runs another engine; compare `engine` in both configurations"
                )
            }
            Self::Refuses(node, Refusal::Replaced { known: Incarnation(0) }) => {
                write!(
                    f,
                    "refused {node}: it was repaired or is to join, and the members do not name it yet"
                )
            }
            Self::Refuses(node, Refusal::Replaced { known }) => write!(
                f,
                "refused {node}: it was known by incarnation {:016x}; its directory was emptied or \
                 replaced",
                known.0
            ),
            Self::Refuses(_, Refusal::Unproven) => {
                write!(f, "refused a peer: it speaks no TLS, or shows no certificate of a node")
            }
            Self::Key { is_set_here: true } => write!(
                f,
                "the peer uses another key or none: compare `synod key show FILE` on both machines"
            ),
            Self::Key { is_set_here: false } => {
                write!(
                    f,
                    "the peer uses a key, and this process has none: give the group's --key-file"
                )
            }
            Self::Untrusted(why) => write!(f, "refused a peer: {why}"),
            Self::Tls(why) => write!(f, "no TLS with a peer: {why}"),
            Self::Broken(why) => write!(f, "no connection: {why}"),
            Self::Garbage(why) => write!(f, "not a peer of this protocol: {why}"),
        }
    }
}

/// Appends the frame of a handshake: magic and version, then `body`.
pub(crate) fn write(kind: u8, version: PeerVersion, body: &impl Serialize, out: &mut Vec<u8>) {
    write_from(NO_GROUP, kind, version, body, out);
}

/// Like `write`, with the process id in the frame's group field.
fn write_from(
    process: u32,
    kind: u8,
    version: PeerVersion,
    body: &impl Serialize,
    out: &mut Vec<u8>,
) {
    frame::write(kind, process, out, |out| {
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&version.0.to_le_bytes());
        synod_codec::encode(body, out);
    });
}

/// Appends this node's hello to `peer`. The engine's name, if any, comes last. The process id uses
/// the group field, which older versions ignore.
pub(crate) fn write_hello(
    net: &Net,
    peer: NodeId,
    purpose: Purpose,
    version: PeerVersion,
    out: &mut Vec<u8>,
) {
    let hello = net.hello(peer, purpose);
    let process = if version.packs() { net.process } else { NO_GROUP };
    match &net.identity.engine {
        Some(engine) => write_from(process, kind::HELLO, version, &(hello, engine), out),
        None => write_from(process, kind::HELLO, version, &hello, out),
    }
}

/// A hello, and the engine that it names.
fn read_hello(payload: &[u8]) -> Result<(Hello, Option<String>), Failure> {
    if let Ok((hello, engine)) = synod_codec::decode(payload) {
        return Ok((hello, Some(engine)));
    }
    let hello = synod_codec::decode(payload);
    hello.map(|hello| (hello, None)).map_err(|error| Failure::Garbage(error.to_string()))
}

/// The version that a frame names, and what follows it.
fn open(frame: Frame) -> Result<(PeerVersion, Frame), Failure> {
    let Frame { kind, group, mut payload } = frame;
    if payload.len() < MAGIC.len() + 2 || !payload.starts_with(MAGIC) {
        return Err(Failure::Garbage("it does not begin with the magic".into()));
    }
    payload.advance(MAGIC.len());
    let version = PeerVersion(payload.get_u16_le());
    Ok((version, Frame { kind, group, payload }))
}

/// Decodes a handshake frame that must have kind `awaited` and this `version`.
fn expect<T: DeserializeOwned>(
    frame: Frame,
    version: PeerVersion,
    awaited: u8,
) -> Result<T, Failure> {
    let garbage = |error: synod_codec::Malformed| Failure::Garbage(error.to_string());
    let (mine, Frame { kind, payload, .. }) = open(frame)?;
    if mine != version {
        return Err(Failure::Refused(Refusal::Version { mine }));
    }
    if kind == awaited {
        synod_codec::decode(&payload).map_err(garbage)
    } else if kind == kind::REFUSED {
        let refusal = synod_codec::decode(&payload).map_err(garbage)?;
        Err(Failure::Refused(refusal))
    } else {
        Err(Failure::Garbage(format!("a frame of kind {kind}")))
    }
}

/// Decodes the answer to a hello of this version.
pub(crate) fn answer(frame: Frame, version: PeerVersion) -> Result<Welcome, Failure> {
    expect(frame, version, kind::WELCOME)
}

/// Takes one frame of a handshake out of `buffer`.
pub(crate) fn take(buffer: &mut BytesMut) -> Result<Option<Frame>, Failure> {
    frame::read(buffer, MAX_BYTES).map_err(|error| Failure::Garbage(error.to_string()))
}

async fn next(stream: &mut Stream, buffer: &mut BytesMut) -> Result<Frame, Failure> {
    loop {
        if let Some(frame) = take(buffer)? {
            return Ok(frame);
        }
        if stream.read_buf(buffer).await? == 0 {
            return Err(Failure::Broken("closed by the peer".into()));
        }
    }
}

/// The dialler's side. Bytes that follow the welcome stay in `buffer`.
pub(crate) async fn introduce(
    net: &Net,
    peer: NodeId,
    version: PeerVersion,
    stream: &mut Stream,
    buffer: &mut BytesMut,
) -> Result<Incarnation, Failure> {
    let mut out = Vec::new();
    write_hello(net, peer, Purpose::Link, version, &mut out);
    stream.write_all(&out).await?;
    let welcome = answer(next(stream, buffer).await?, version)?;
    Ok(welcome.incarnation)
}

/// Waits for the dialler to recognise this node.
pub(crate) async fn ready(
    version: PeerVersion,
    stream: &mut Stream,
    buffer: &mut BytesMut,
) -> Result<(), Failure> {
    expect(next(stream, buffer).await?, version, kind::READY)
}

/// The other side: reads the hello, in any version.
pub(crate) async fn receive_hello(
    stream: &mut Stream,
    buffer: &mut BytesMut,
) -> Result<(PeerVersion, Frame), Failure> {
    let frame = next(stream, buffer).await?;
    if frame.kind != kind::HELLO {
        return Err(Failure::Garbage(format!("a frame of kind {} comes first", frame.kind)));
    }
    open(frame)
}

/// Judges a hello, but does not answer it yet.
pub(crate) fn check_hello(
    net: &Net,
    version: PeerVersion,
    hello: &Frame,
) -> Result<Hello, Failure> {
    if !net.versions().contains(&version) {
        // A hello of an unknown version cannot be decoded for its node id.
        return Err(Failure::Refuses(NodeId(0), Refusal::Version { mine: net.newest_version }));
    }
    let (hello, engine) = read_hello(&hello.payload)?;
    let mine = net.hello(hello.from, hello.purpose);
    let refuses = |refusal| Err(Failure::Refuses(hello.from, refusal));
    if hello.cluster != mine.cluster {
        return refuses(Refusal::Cluster { mine: mine.cluster });
    }
    if hello.purpose == Purpose::Link && !net.session_versions().contains(&version) {
        return refuses(Refusal::Version { mine: net.newest_version });
    }
    if engine != net.identity.engine {
        return refuses(Refusal::Engine);
    }
    if hello.to != net.me {
        return refuses(Refusal::Node { mine: net.me });
    }
    if !net.peers.is_welcome(hello.from) {
        let was_met = net.known_peers.first(hello.from).is_some();
        return refuses(if was_met { Refusal::NoMember } else { Refusal::UnknownNode });
    }
    Ok(hello)
}

/// Answers a hello.
pub(crate) async fn reply(
    stream: &mut Stream,
    version: PeerVersion,
    kind: u8,
    body: &impl Serialize,
) -> Result<(), Failure> {
    let mut out = Vec::new();
    write(kind, version, body, &mut out);
    stream.write_all(&out).await?;
    Ok(stream.flush().await?)
}

/// Checks the peer's incarnation. A new peer is recorded on another thread.
pub(crate) async fn recognise(
    net: &std::sync::Arc<Net>,
    peer: NodeId,
    incarnation: Incarnation,
) -> Result<(), Failure> {
    let net = net.clone();
    let met = synod_io::task::spawn_blocking(move || net.recognise(peer, incarnation)).await;
    match met {
        Ok(Ok(PeerMatch::Known)) => Ok(()),
        Ok(Ok(PeerMatch::Replaced { known })) => {
            Err(Failure::Refuses(peer, Refusal::Replaced { known }))
        }
        Ok(Err(error)) => Err(Failure::Broken(format!("the peer cannot be recorded: {error}"))),
        Err(error) => Err(Failure::Broken(error.to_string())),
    }
}
