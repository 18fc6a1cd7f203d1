//! One session of a link: frames both ways, until either side ends it.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::BytesMut;
use synod_codec::frame::{self, Frame};
use synod_engine::{Class, Incarnation, NodeId};
use synod_tls::Stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tracing::{debug, info};

use super::contacts::Route;
use super::keepalive::Keepalive;
use super::outbox::{Load, Outbox};
use super::version::PeerVersion;
use super::{Net, kind, lane};
use crate::blobs::receive;
use crate::core::inbox::{Arrived, Control};

/// Bytes read at a time.
const READ_BYTES: usize = 128 << 10;

/// Bytes of ordinary messages written before control messages get their turn again.
const SLICE_BYTES: usize = 128 << 10;

/// The peer of a session and the protocol version in use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SessionPeer {
    pub(crate) peer: NodeId,
    /// The peer's incarnation.
    pub(crate) incarnation: Incarnation,
    pub(crate) version: PeerVersion,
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
    let SessionPeer { peer, incarnation, version } = session_peer;
    let caller = match route {
        Route::Dialled(_) => net.me,
        Route::Called(_) => peer,
    };
    let Some(outbox) = net.peers.caller(peer).map(|peer| peer.outbox.clone()) else { return };
    if caller > net.me.min(peer)
        && let Some(session) = outbox.session()
    {
        debug!(%peer, "connected already");
        if let (true, Ok(from)) = (caller == peer, stream.socket().peer_addr()) {
            net.twins.called_again(peer, incarnation, session, from.ip());
        }
        return;
    }
    let session = net.session();
    net.contacts.linked(peer, route);
    let replaced = outbox.open(session, version);
    if version.sends_contacts() {
        outbox.push_control(kind::CONTACTS, &net.contacts.to_send());
    }
    net.inbox.put(|arrivals| {
        if let Some(replaced) = replaced {
            arrivals.control.push_back(Control::Closed { peer, session: replaced });
        }
        arrivals.control.push_back(Control::Opened { peer, session, incarnation });
    });
    net.metrics.sessions.inc();
    info!(%peer, %version, "connected");
    let (reader, writer) = tokio::io::split(stream);
    let keepalive = Keepalive::default();
    let mut reader =
        Reader { net, session_peer, session, keepalive: &keepalive, stream: reader, buffer };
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
    match ended {
        Ok(()) => info!(%peer, "disconnected"),
        Err(error) => info!(%peer, "disconnected: {error}"),
    }
}

struct Reader<'a> {
    net: &'a Arc<Net>,
    session_peer: SessionPeer,
    session: u64,
    keepalive: &'a Keepalive,
    stream: ReadHalf<Stream>,
    buffer: BytesMut,
}

impl Reader<'_> {
    async fn run(&mut self) -> io::Result<()> {
        let mut control = Vec::new();
        let mut messages = Vec::new();
        loop {
            let bytes = self.parse(&mut control, &mut messages)?;
            if bytes > 0 {
                self.net.inbox.put(|arrivals| {
                    arrivals.bytes += bytes;
                    arrivals.control.extend(control.drain(..).map(Control::Message));
                    arrivals.messages.extend(messages.drain(..));
                });
                self.keepalive.set_paused(true);
                self.net.inbox.room().await;
                self.keepalive.set_paused(false);
            }
            self.buffer.reserve(READ_BYTES);
            let read = self.stream.read_buf(&mut self.buffer).await?;
            if read == 0 {
                return Ok(());
            }
            self.keepalive.received();
            self.net.metrics.bytes_in.inc_by(read as u64);
            if read >= READ_BYTES {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Handles a frame about the link itself. Returns false for any other frame.
    fn is_of_link(&self, frame: &Frame) -> Result<bool, String> {
        let SessionPeer { peer, version, .. } = self.session_peer;
        match frame.kind {
            kind::BEAT => {}
            kind::CONTACTS if version.sends_contacts() => {
                let contacts = synod_codec::decode(&frame.payload)
                    .map_err(|error| format!("contacts: {error}"))?;
                self.net.contacts.receive(peer, contacts);
                self.net.inbox.control(Control::ContactsReceived);
            }
            kind::FETCH if version.sends_contacts() => receive::fetch(self.net, peer),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Takes all whole messages out of the buffer; returns their bytes.
    fn parse(
        &mut self,
        control: &mut Vec<Arrived>,
        messages: &mut Vec<Arrived>,
    ) -> io::Result<usize> {
        let wrong = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
        let SessionPeer { peer: from, version, .. } = self.session_peer;
        let max_bytes = lane::max_payload_bytes(self.net.limits.max_message_bytes);
        let mut bytes = 0;
        while let Some(frame) =
            frame::read(&mut self.buffer, max_bytes).map_err(|error| wrong(error.to_string()))?
        {
            if self.is_of_link(&frame).map_err(wrong)? {
                continue;
            }
            for message in lane::split(version, frame) {
                let (group, encoded) = message.map_err(wrong)?;
                let Some(slot) = self.net.groups.slot(group) else {
                    // A peer may host more groups than this node: they must not suffer for it.
                    self.net.metrics.dropped.inc();
                    continue;
                };
                let message = self.net.decoders[slot.0].message(&encoded);
                let message =
                    message.map_err(|error| wrong(format!("a message of {group}: {error}")))?;
                if message.attachment.is_some() {
                    return Err(wrong("a message arrived without its attachment".into()));
                }
                bytes += encoded.len() + frame::OVERHEAD_BYTES;
                let queue = if is_control(message.class) { &mut *control } else { &mut *messages };
                let session = Some(self.session);
                queue.push(Arrived { slot, from, session, message, claim: None });
            }
        }
        Ok(bytes)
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
    let mut load = Load::default();
    let mut at = 0;
    let mut written = 0;
    while outbox.take(session, &mut load, &mut written).await {
        let end = slice_end(&load.bulk, at);
        written = load.control.len() + end - at;
        write_both(&mut stream, &load.control, &load.bulk[at..end]).await?;
        stream.flush().await?;
        keepalive.sent();
        net.metrics.bytes_out.inc_by(written as u64);
        at = end;
        if at == load.bulk.len() {
            load.bulk.clear();
            at = 0;
        }
    }
    debug!("the session was ended at this side");
    Ok(())
}

/// The end of the slice that begins at `at`, always on a frame boundary.
fn slice_end(frames: &[u8], at: usize) -> usize {
    if frames.len() - at <= SLICE_BYTES {
        return frames.len();
    }
    let mut end = at;
    while end - at < SLICE_BYTES {
        let Some(length) = frames[end..].first_chunk() else { return frames.len() };
        end = (end + size_of::<u32>() + u32::from_le_bytes(*length) as usize).min(frames.len());
    }
    end
}

async fn write_both(stream: &mut WriteHalf<Stream>, first: &[u8], second: &[u8]) -> io::Result<()> {
    let mut at = 0;
    while !first.is_empty() && !second.is_empty() && at < first.len() {
        let slices = [IoSlice::new(&first[at..]), IoSlice::new(second)];
        match stream.write_vectored(&slices).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => at += written,
        }
    }
    if at < first.len() {
        return stream.write_all(&first[at..]).await;
    }
    stream.write_all(&second[at - first.len()..]).await
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};
    use std::time::Duration;

    use synod_consensus::{Contact, Membership};
    use synod_engine::{ClusterId, GroupId};
    use synod_raft::Raft;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;
    use crate::api::groups::Groups;
    use crate::blobs::Store;
    use crate::core::inbox::{Arrivals, Inbox};
    use crate::core::incarnations::{Admissions, Incarnations};
    use crate::core::log::Decoder;
    use crate::metrics::Metrics;
    use crate::resources::disk::Room;
    use crate::storage::known_peers::KnownPeers;
    use crate::transport::contacts::Contacts;
    use crate::transport::peers::Peers;
    use crate::{Limits, Lock};

    const PEER: NodeId = NodeId(2);
    const CALLED: Route = Route::Called(IpAddr::V4(Ipv4Addr::LOCALHOST));
    const SESSION_PEER: SessionPeer =
        SessionPeer { peer: PEER, incarnation: Incarnation(7), version: PeerVersion::NEWEST };

    /// Node 1, which knows a node 2, with its directory.
    fn net() -> (Arc<Net>, tempfile::TempDir) {
        let dir = tempfile::tempdir().unwrap();
        let lock = Lock::take(dir.path()).unwrap();
        let identity = lock.identity(ClusterId(1), NodeId(1), None, false).unwrap();
        let limits = Limits { link_timeout_ms: 60_000, ..Limits::default() };
        let groups = Groups::new(vec![GroupId(0)]).unwrap();
        let hints = [(PEER, vec!["127.0.0.1:1".to_owned()])].into();
        let (address, client_address) = ("127.0.0.1:2".to_owned(), String::new());
        let own = Contact { incarnation: identity.incarnation, address, client_address };
        let net = Net {
            me: NodeId(1),
            decoders: vec![Decoder::of::<Raft>()],
            admissions: Admissions::new(vec![Incarnations::default()]),
            known_peers: KnownPeers::new(dir.path().to_owned(), identity.clone()),
            identity,
            store: Store::open(dir.path(), Room::default(), |_| false).unwrap().0,
            peers: Peers::new(NodeId(1), hints, limits.max_outbox_bytes),
            contacts: Contacts::new(NodeId(1), own, String::new()).into(),
            is_fixed: false,
            connector: Default::default(),
            resolver: crate::Resolver::default(),
            round_trip: None,
            shared_ports: Default::default(),
            inbox: Arc::new(Inbox::new(Arc::default(), limits.max_inbox_bytes)),
            metrics: Arc::new(Metrics::new(
                &mut prometheus_client::registry::Registry::default(),
                &groups,
            )),
            groups,
            limits,
            newest_version: PeerVersion::NEWEST,
            oldest_session_version: PeerVersion::OLDEST.0.into(),
            transfers: Arc::default(),
            sessions: std::sync::atomic::AtomicU64::new(1),
            disk_low: false.into(),
            stopped: Arc::default(),
            process: 1,
            twins: Arc::default(),
        };
        net.peers.update([Membership::default()].iter(), []);
        (Arc::new(net), dir)
    }

    /// Both ends of a connection.
    async fn connection() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (here, there) = tokio::join!(TcpStream::connect(address), listener.accept());
        (here.unwrap(), there.unwrap().0)
    }

    #[tokio::test]
    async fn a_session_that_is_ended_while_its_writer_is_stuck_lets_go_of_its_connection() {
        let (net, _dir) = net();
        let outbox = net.peers.get(PEER).unwrap().outbox.clone();
        let (here, mut there) = connection().await;
        let serving = tokio::spawn({
            let net = net.clone();
            async move { serve(&net, SESSION_PEER, CALLED, here.into(), BytesMut::new()).await }
        });
        while !outbox.is_open() {
            tokio::task::yield_now().await;
        }
        // The peer reads nothing: soon the writer is stuck, and then the outbox is full.
        let chunk = |out: &mut Vec<u8>| out.resize(out.len() + (1 << 20), 7);
        while outbox.push(1, false, GroupId(0), 2 << 20, chunk)
            == crate::transport::outbox::Sent::Queued
        {
            outbox.wake();
            tokio::task::yield_now().await;
        }
        assert!(!serving.is_finished());
        assert!(outbox.close(1));
        let limit = Duration::from_secs(5);
        timeout(limit, serving).await.expect("it is torn down").unwrap();
        let mut rest = Vec::new();
        let ended = timeout(limit, there.read_to_end(&mut rest)).await;
        ended.expect("the peer learns of it").ok();
        let mut arrived = Arrivals::default();
        net.inbox.take(&mut arrived);
        let opened = |control: &Control| matches!(control, Control::Opened { peer: PEER, .. });
        assert!(arrived.control.len() == 1 && arrived.control.iter().all(opened));
    }

    #[tokio::test]
    async fn beats_are_not_messages() {
        let (net, _dir) = net();
        let (here, mut there) = connection().await;
        let mut beats = Vec::new();
        (0..3).for_each(|_| frame::write(kind::BEAT, 0, &mut beats, |_| {}));
        there.write_all(&beats).await.unwrap();
        drop(there);
        serve(&net, SESSION_PEER, CALLED, here.into(), BytesMut::new()).await;
        let mut arrived = Arrivals::default();
        net.inbox.take(&mut arrived);
        assert_eq!((arrived.control.len(), arrived.messages.len()), (2, 0), "opened and closed");
    }

    #[test]
    fn slices_end_between_frames() {
        let mut frames = Vec::new();
        let mut ends = vec![0];
        for _ in 0..10 {
            frame::write(kind::MESSAGE, 0, &mut frames, |out| out.extend([7; SLICE_BYTES / 3]));
            ends.push(frames.len());
        }
        let mut at = 0;
        while at < frames.len() {
            let end = slice_end(&frames, at);
            assert!(ends.contains(&end) && end > at && end - at < 2 * SLICE_BYTES);
            at = end;
        }
        assert_eq!(slice_end(&frames, at), at);
    }
}
