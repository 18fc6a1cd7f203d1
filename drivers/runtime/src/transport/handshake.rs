//! The handshake between two nodes.
//!
//! The dialler sends [`Hello`]. The listener answers with a [`Welcome`] or a [`Refusal`]. The
//! dialler answers a welcome with `READY` or its own refusal. Every frame carries the magic and a
//! [version](super::version), in a form that no version will change. A hello carries the offered
//! version. An answer carries the same if it is accepted, and otherwise the listener's newest.
//!
//! The hello and the welcome of a link may end with the sender's [`Standpoint`].

use std::net::SocketAddr;

use bytes::{Buf, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_codec::frame::{self, Frame};
use synod_engine::{ClusterId, Incarnation, NodeId};
use synod_founding::{Answer, Request, Stage, Standpoint};
use synod_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub(crate) use super::refusal::{EXCLUDED, Failure, Refusal};
use super::version::PeerVersion;
use super::{NO_GROUP, Net, kind, strangers};
use crate::founding::links;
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

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// Messages, both ways.
    Link,
    /// Bulk bytes, from the dialler.
    Blob,
    /// Bulk bytes, to the dialler, who was asked to fetch them.
    Fetch,
    /// A request of a node at this stage. The welcome is an [`Answer`].
    Founding(Stage, Request),
}

/// The answer to a hello that was accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Welcome {
    pub(crate) incarnation: Incarnation,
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

/// Appends this node's hello to `peer`. The engine's name, if any, follows it. The process id uses
/// the group field.
pub(crate) fn write_hello(
    net: &Net,
    peer: NodeId,
    purpose: Purpose,
    version: PeerVersion,
    out: &mut Vec<u8>,
) {
    let hello = net.hello(peer, purpose);
    let process = net.process;
    // A transfer follows a link, whose handshake has compared the foundings.
    let claim = links::claim(net, peer).filter(|_| version != PeerVersion::TRANSFER);
    match (net.identity.engine.as_deref(), claim) {
        (engine, Some(claim)) => {
            write_from(process, kind::HELLO, version, &(hello, engine.unwrap_or(""), claim), out);
        }
        (Some(engine), None) => write_from(process, kind::HELLO, version, &(hello, engine), out),
        (None, None) => write_from(process, kind::HELLO, version, &hello, out),
    }
}

/// A hello, with its engine and its claim.
pub(crate) fn read_hello(
    payload: &[u8],
) -> Result<(Hello, Option<String>, Option<Standpoint>), Failure> {
    if let Ok((hello, engine, claim)) = synod_codec::decode::<(_, String, _)>(payload) {
        return Ok((hello, Some(engine).filter(|engine| !engine.is_empty()), Some(claim)));
    }
    if let Ok((hello, engine)) = synod_codec::decode(payload) {
        return Ok((hello, Some(engine), None));
    }
    let hello = synod_codec::decode(payload);
    hello.map(|hello| (hello, None, None)).map_err(|error| Failure::Garbage(error.to_string()))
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
) -> Result<(Incarnation, Option<Standpoint>), Failure> {
    let mut out = Vec::new();
    write_hello(net, peer, Purpose::Link, version, &mut out);
    stream.write_all(&out).await?;
    let frame = next(stream, buffer).await?;
    match expect(frame.clone(), version, kind::WELCOME) {
        Ok((Welcome { incarnation }, claim)) => Ok((incarnation, Some(claim))),
        Err(_) => Ok((answer(frame, version)?.incarnation, None)),
    }
}

/// Sends one request about the founding, from a node at `stage`.
pub(crate) async fn ask(
    net: &Net,
    peer: NodeId,
    address: SocketAddr,
    stage: Stage,
    request: Request,
) -> Result<Answer, Failure> {
    let mut stream = strangers::connect(&net.connector, address).await?;
    let mut out = Vec::new();
    write_hello(net, peer, Purpose::Founding(stage, request), PeerVersion::OLDEST, &mut out);
    stream.write_all(&out).await?;
    expect(next(&mut stream, &mut BytesMut::new()).await?, PeerVersion::OLDEST, kind::WELCOME)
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
) -> Result<(Hello, Option<Standpoint>), Failure> {
    let unsupported = |node| Failure::Unsupported { node, version };
    if !(PeerVersion::TRANSFER..=net.newest_version).contains(&version) {
        // A hello of an unknown version cannot be decoded for its node id.
        return Err(unsupported(None));
    }
    let (hello, engine, claim) = read_hello(&hello.payload)?;
    let mine = net.hello(hello.from, hello.purpose);
    let refuses = |refusal| Err(Failure::Refuses(hello.from, refusal));
    // An existing cluster answers any new node that lists it, whatever that node's settings. Only
    // nodes with the same engine may found one together.
    if matches!(hello.purpose, Purpose::Founding(..))
        && hello.to == net.me
        && (engine == net.identity.engine || !net.founding.is_pending())
    {
        return Ok((hello, claim));
    }
    if hello.cluster != mine.cluster {
        return refuses(Refusal::Cluster { mine: mine.cluster });
    }
    if hello.purpose == Purpose::Link && !net.session_versions().contains(&version) {
        return Err(unsupported(Some(hello.from)));
    }
    if engine != net.identity.engine {
        return refuses(Refusal::Engine);
    }
    if hello.to != net.me {
        return refuses(Refusal::Node { mine: net.me });
    }
    // This comes before the members: a node of another founding must not take itself for removed.
    if let Some(claim) = claim.filter(|claim| net.founding.observe(hello.from, claim.stage)) {
        return Err(links::refusal(hello.from, net.founding.stage(), claim.stage));
    }
    if !net.peers.is_welcome(hello.from) {
        let was_met = net.known_peers.first(hello.from).is_some();
        return refuses(if was_met { Refusal::NoMember } else { Refusal::UnknownNode });
    }
    if hello.purpose == Purpose::Link {
        links::check(net, hello.from, claim)?;
    } else if net.founding.is_pending() {
        // A transfer follows a link, and a pending node has none.
        return refuses(Refusal::UnknownNode);
    }
    Ok((hello, claim))
}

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
