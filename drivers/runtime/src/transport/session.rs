//! One session of a link: frames both ways, until either side ends it.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use synod_codec::frame::{self, Frame};
use synod_engine::{Class, GroupId, Incarnation, NodeId};
use synod_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tracing::{debug, info};

use super::contacts::Route;
use super::error::ProtocolError;
use super::keepalive::Keepalive;
use super::outbox::Outbox;
use super::pieces::Unfinished;
use super::version::PeerVersion;
use super::{Net, kind, lane};
use crate::blobs::receive;
use crate::compare;
use crate::core::inbox::{Arrived, Control};
use crate::founding::links;

const READ_BYTES: usize = 128 << 10;

/// Bytes that a connection reads or writes before it lets the core run, which shares its thread.
/// The core empties the inbox in its turn, so little bulk data is ever ahead of a heartbeat there.
const TURN_BYTES: usize = 256 << 10;

/// The peer of a session and the protocol version in use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SessionPeer {
    pub(crate) peer: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) version: PeerVersion,
    /// The peer's process, if the peer has dialled.
    pub(crate) process: Option<u32>,
}

/// Serves a connection whose handshake is done, until it ends. `buffer` holds what was already read.
///
/// There is one session at a time. Where both nodes dialled, the connection of the one with the lower id
/// stays, as both see it.
pub(crate) async fn serve(
    net: &Arc<Net>,
    session_peer: SessionPeer,
    route: Route,
    stream: Stream,
    buffer: BytesMut,
) {
    let SessionPeer { peer, incarnation, version, process } = session_peer;
    let caller = match route {
        Route::Dialled(_) => net.me,
        Route::Called(_) => peer,
    };
    let Some(outbox) = net.peers.caller(peer).map(|peer| peer.outbox.clone()) else { return };
    if caller > net.me.min(peer) && outbox.is_open() {
        return debug!(%peer, "connected already");
    }
    let session = net.session();
    net.contacts.linked(peer, route);
    let replaced = outbox.open(session, version);
    outbox.push_control(kind::CONTACTS, &net.contacts.to_send());
    net.report_disk(&outbox);
    links::announce(net);
    // The report of a replaced session no longer holds.
    net.budget.set_peer_low(peer, false);
    net.inbox.put(|arrivals| {
        if let Some(replaced) = replaced {
            arrivals.control.push_back(Control::Closed { peer, session: replaced });
        }
        arrivals.control.push_back(Control::Opened { peer, session, incarnation });
    });
    net.metrics.sessions.inc();
    info!(%peer, %version, "connected");
    let (reader, writer) = tokio::io::split(stream);
    let keepalive = Arc::new(Keepalive::default());
    net.duplicates.linked(peer, incarnation, process, &keepalive);
    let mut reader = Reader {
        net,
        outbox: &outbox,
        session_peer,
        session,
        keepalive: &keepalive,
        stream: reader,
        buffer,
        unfinished: Unfinished::default(),
    };
    // The first branch to finish cancels the others, which may be blocked.
    let ended = tokio::select! {
        ended = reader.run() => ended,
        ended = write(net, &outbox, session, &keepalive, writer) => ended,
        ended = keepalive.beat(&outbox, session, net.link_timeout()) => ended,
        () = outbox.ended(session) => Ok(()),
    };
    if outbox.close(session) {
        net.inbox.put(|arrivals| {
            arrivals.control.push_back(Control::Closed { peer, session });
        });
    }
    // A newer session may already have brought its own report.
    if !outbox.is_open() {
        net.budget.set_peer_low(peer, false);
    }
    match ended {
        Ok(()) => info!(%peer, "disconnected"),
        Err(error) => info!(%peer, "disconnected: {error}"),
    }
}

struct Reader<'a> {
    net: &'a Arc<Net>,
    outbox: &'a Outbox,
    session_peer: SessionPeer,
    session: u64,
    keepalive: &'a Keepalive,
    stream: ReadHalf<Stream>,
    buffer: BytesMut,
    unfinished: Unfinished,
}

/// The input that one read has brought for the core.
#[derive(Default)]
struct Parsed {
    control: Vec<Control>,
    messages: Vec<Arrived>,
    bytes: usize,
}

impl Reader<'_> {
    async fn run(&mut self) -> io::Result<()> {
        let mut parsed = Parsed::default();
        let mut turn_bytes = 0;
        loop {
            self.parse(&mut parsed)
                .map_err(|what| io::Error::new(io::ErrorKind::InvalidData, what))?;
            if parsed.bytes > 0 {
                self.net.inbox.put(|arrivals| {
                    arrivals.bytes += std::mem::take(&mut parsed.bytes);
                    arrivals.control.extend(parsed.control.drain(..));
                    arrivals.messages.extend(parsed.messages.drain(..));
                });
                self.keepalive.set_paused(true);
                self.net.inbox.room().await;
                self.keepalive.set_paused(false);
            }
            yield_after_turn(&mut turn_bytes).await;

            self.buffer.reserve(READ_BYTES);
            let read = self.stream.read_buf(&mut self.buffer).await?;
            if read == 0 {
                return Ok(());
            }
            self.keepalive.received();
            self.net.metrics.bytes_in.inc_by(read as u64);
            turn_bytes += read;
        }
    }

    /// Handles a frame about the link itself. Returns false for any other frame.
    fn is_of_link(&self, frame: &Frame) -> Result<bool, ProtocolError> {
        let SessionPeer { peer, incarnation, .. } = self.session_peer;
        let malformed = |cause| ProtocolError::Control { kind: frame.kind, cause };
        match frame.kind {
            kind::BEAT => {}
            kind::CONTACTS => {
                let contacts = synod_codec::decode(&frame.payload).map_err(malformed)?;
                self.net.contacts.receive(peer, contacts);
                self.net.inbox.control(Control::ContactsReceived);
            }
            kind::FETCH => receive::fetch(self.net, peer),
            kind::DISK => {
                let is_low = synod_codec::decode(&frame.payload).map_err(malformed)?;
                if self.outbox.session() == Some(self.session) {
                    self.net.budget.set_peer_low(peer, is_low);
                }
            }
            kind::FOUNDING => {
                let announcement = synod_codec::decode(&frame.payload).map_err(malformed)?;
                let net = self.net.clone();
                synod_io::task::spawn(links::receive(net, peer, incarnation, announcement));
            }
            kind::STALL => {
                self.net.inbox.control(Control::Stalled { peer });
            }
            kind::STOPPED => {
                let group = synod_codec::decode(&frame.payload).map_err(malformed)?;
                self.net.inbox.control(Control::PeerStopped { peer, group });
            }
            kind::COMPARE => {
                let (group, message) = synod_codec::decode(&frame.payload).map_err(malformed)?;
                let input = compare::Input::Message { from: peer, group, message };
                self.net.inbox.control(Control::Compare(input));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Takes all whole frames out of the buffer.
    fn parse(&mut self, parsed: &mut Parsed) -> Result<(), ProtocolError> {
        let max_message_bytes = self.net.limits.max_message_bytes;
        let max_bytes = lane::max_payload_bytes(max_message_bytes);
        while let Some(frame) = frame::read(&mut self.buffer, max_bytes)? {
            if self.is_of_link(&frame)? {
                continue;
            }
            let group = GroupId(frame.group);
            match frame.kind {
                kind::PIECE => {
                    // Only hosted groups get a buffer, which bounds the memory.
                    if self.net.groups.slot(group).is_some()
                        && let Some(encoded) =
                            self.unfinished.join(group, &frame.payload, max_message_bytes)?
                    {
                        self.decode(group, &encoded, parsed)?;
                    }
                }
                kind::RESET => self.reset(group, parsed),
                kind::MESSAGES => {
                    for message in lane::split(frame.payload) {
                        let (group, encoded) = message?;
                        self.decode(group, &encoded, parsed)?;
                    }
                }
                kind => return Err(ProtocolError::UnknownKind(kind)),
            }
        }
        Ok(())
    }

    fn decode(
        &self,
        group: GroupId,
        encoded: &Bytes,
        parsed: &mut Parsed,
    ) -> Result<(), ProtocolError> {
        let Some(slot) = self.net.groups.slot(group) else {
            // A peer may host more groups than this node: they must not suffer for it.
            self.net.metrics.dropped.inc();
            return Ok(());
        };
        let message = self.net.decoders[slot.0].message(encoded);
        let message = message.map_err(|cause| ProtocolError::Message { group, cause })?;
        if message.attachment.is_some() {
            return Err(ProtocolError::NoAttachment);
        }

        parsed.bytes += encoded.len() + frame::OVERHEAD_BYTES;
        let from = self.session_peer.peer;
        let arrived = Arrived { slot, from, session: Some(self.session), message, claim: None };
        if is_control(arrived.message.class) {
            parsed.control.push(Control::Message(arrived));
        } else {
            parsed.messages.push(arrived);
        }
        Ok(())
    }

    /// Handles the end of the session for one group.
    fn reset(&mut self, group: GroupId, parsed: &mut Parsed) {
        let Some(slot) = self.net.groups.slot(group) else { return };
        let session = self.session;
        self.unfinished.discard(group);

        // The core handles control input first. Messages that the reset would overtake must not
        // appear in the group's next session.
        let stays = |arrived: &Arrived| arrived.slot != slot || arrived.session != Some(session);
        parsed.messages.retain(stays);
        self.net.inbox.put(|arrivals| arrivals.messages.retain(stays));

        parsed.bytes += frame::OVERHEAD_BYTES;
        parsed.control.push(Control::Reset { peer: self.session_peer.peer, session, slot });
    }
}

/// Whether messages of this class go before others.
pub(crate) fn is_control(class: Class) -> bool {
    match class {
        Class::Ordered { lane } => lane == 0,
        Class::Datagram => true,
    }
}

/// Writes the outbox to the stream until the session ends.
async fn write(
    net: &Net,
    outbox: &Outbox,
    session: u64,
    keepalive: &Keepalive,
    mut stream: WriteHalf<Stream>,
) -> io::Result<()> {
    let mut frames = Vec::new();
    let mut turn_bytes = 0;
    while outbox.take(session, net.limits.max_message_bytes, &mut frames).await {
        stream.write_all(&frames).await?;
        stream.flush().await?;
        keepalive.sent();
        net.metrics.bytes_out.inc_by(frames.len() as u64);
        turn_bytes += frames.len();
        yield_after_turn(&mut turn_bytes).await;
    }
    debug!("the session was ended at this side");
    Ok(())
}

/// Lets the other tasks run if `turn_bytes` have reached [`TURN_BYTES`].
async fn yield_after_turn(turn_bytes: &mut usize) {
    if *turn_bytes >= TURN_BYTES {
        *turn_bytes = 0;
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests;
