//! Peer connections over TCP: one per pair of nodes, dialled by the lower id, and separate ones for
//! blobs.
//!
//! A connection begins with a [`handshake`], in which either side may refuse the other. It then
//! becomes a [`session`], which carries the messages of all groups, until it breaks or
//! times out ([`keepalive`]). Both ends report its start and end to their engines. Outgoing messages
//! wait in the peer's [`outbox`], where the groups take turns.
//!
//! Next: [`peers`] (the peer table), [`contacts`] and [`names`] (addresses), [`handshake`],
//! [`version`], [`session`], [`outbox`], [`keepalive`], [`dial`], [`listen`].

mod backlog;
pub(crate) mod contacts;
pub(crate) mod dial;
pub(crate) mod duplicates;
pub(crate) mod endpoints;
mod error;
pub(crate) mod handshake;
pub(crate) mod keepalive;
pub(crate) mod lane;
pub(crate) mod listen;
mod lobby;
pub(crate) mod names;
pub(crate) mod outbox;
pub(crate) mod own_addresses;
pub(crate) mod peers;
mod pieces;
mod refusal;
pub(crate) mod session;
pub(crate) mod strangers;
pub(crate) mod version;

use std::io;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use socket2::SockRef;
use synod_engine::{Incarnation, NodeId};
use synod_net::{SharedPorts, tcp};
use synod_tls::Connector;

use crate::api::groups::Groups;
use crate::blobs::{Store, Transfers};
use crate::core::inbox::Inbox;
use crate::core::incarnations::{Admission, Admissions};
use crate::core::log::Decoder;
use crate::metrics::Metrics;
use crate::storage::known_peers::{KnownPeers, PeerMatch};
use crate::storage::scrub::Scrub;
use crate::transport::duplicates::DuplicateDetector;
use crate::transport::endpoints::RoundTrip;
use crate::{Founding, Identity, Limits, Resolver};
use contacts::Contacts;
use handshake::{Hello, Purpose};
use outbox::Outbox;
use peers::Peers;
use version::PeerVersion;

/// The group id of frames that concern the connection itself.
pub(crate) const NO_GROUP: u32 = 0;

/// Bytes of bulk data that are sent before other messages get a turn: 2.6 ms at 200 Mbit/s.
const SLICE_BYTES: usize = 64 << 10;

pub(crate) mod kind {
    pub(crate) const HELLO: u8 = 1;
    pub(crate) const WELCOME: u8 = 2;
    pub(crate) const REFUSED: u8 = 3;
    pub(crate) const READY: u8 = 4;
    pub(crate) const BEAT: u8 = 17;
    pub(crate) const MESSAGES: u8 = 18;
    /// The advertised addresses of nodes.
    pub(crate) const CONTACTS: u8 = 19;
    /// There is a snapshot to be fetched.
    pub(crate) const FETCH: u8 = 20;
    /// A part of a long message.
    pub(crate) const PIECE: u8 = 21;
    /// The sender has ended the session for one group, which begins a new one
    /// once both sides have sent this frame.
    pub(crate) const RESET: u8 = 22;
    /// Whether the sender's disk is low.
    pub(crate) const DISK: u8 = 23;
    /// The sender's founding.
    pub(crate) const FOUNDING: u8 = 24;
    /// A message about the comparison of replicas.
    pub(crate) const COMPARE: u8 = 28;
    /// The sender's disk stalls. Repeated for as long as it does.
    pub(crate) const STALL: u8 = 29;
    /// A panic has stopped this group at the sender. Repeated likewise.
    pub(crate) const STOPPED: u8 = 30;
    pub(crate) const OFFER: u8 = 32;
    pub(crate) const RESUME: u8 = 33;
    pub(crate) const CHUNK: u8 = 34;
    pub(crate) const DONE: u8 = 35;
    pub(crate) const FAILED: u8 = 36;
    /// In place of `OFFER`: a state for a replica that differs.
    pub(crate) const STATE: u8 = 37;
    /// In place of `OFFER`: the snapshot of a replica that is in dispute.
    pub(crate) const DISPUTED_OFFER: u8 = 38;
}

/// State shared by all connections of a node.
pub(crate) struct Net {
    pub(crate) me: NodeId,
    pub(crate) groups: Groups,
    /// The message decoder of each group, in index order.
    pub(crate) decoders: Vec<Decoder>,
    /// This node's identity at startup. For current peers see `known_peers` and `admissions`.
    pub(crate) identity: Identity,
    pub(crate) founding: Founding,
    pub(crate) known_peers: KnownPeers,
    pub(crate) admissions: Admissions,
    pub(crate) store: Store,
    pub(crate) scrub: Arc<Scrub>,
    pub(crate) budget: crate::budget::Budget,
    pub(crate) peers: Peers,
    /// The addresses that peers advertise.
    pub(crate) contacts: Arc<Contacts>,
    /// Whether the members never change, so that an emptied node cannot be added again.
    pub(crate) is_fixed: bool,
    pub(crate) resolver: Resolver,
    pub(crate) connector: Connector,
    /// The listeners that serve clients who connect to the peer port.
    pub(crate) shared_ports: OnceLock<Arc<SharedPorts>>,
    /// Receives measured round-trip times.
    pub(crate) round_trip: Option<Box<RoundTrip>>,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) limits: Limits,
    /// The newest version that is offered and taken.
    pub(crate) newest_version: PeerVersion,
    /// The oldest version that a session may speak. Transfers of snapshots are not affected.
    pub(crate) oldest_session_version: AtomicU16,
    /// The blob transfers in progress, to and from peers.
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) sessions: AtomicU64,
    /// The disk is low: no bulk bytes are taken.
    pub(crate) disk_low: AtomicBool,
    /// The node has stopped: transfers end.
    pub(crate) stopped: Arc<AtomicBool>,
    /// A random nonzero id that distinguishes processes with the same node identity.
    pub(crate) process: u32,
    pub(crate) duplicates: Arc<DuplicateDetector>,
}

impl Net {
    pub(crate) fn hello(&self, to: NodeId, purpose: Purpose) -> Hello {
        let Identity { cluster, node, incarnation, .. } = self.identity;
        Hello { cluster, from: node, to, incarnation, purpose }
    }

    /// Decides whether this incarnation of `peer` may connect. A new peer is recorded durably,
    /// which may block.
    ///
    /// While no leader is known, a newcomer is accepted even if another incarnation is recorded. It
    /// may have been added while this node was away, and may be the leader. Its messages count in
    /// no quorum. An incarnation that claims to be a founding member is still refused: it is
    /// obsolete, or its directory was emptied.
    pub(crate) fn recognise(
        &self,
        peer: NodeId,
        incarnation: Incarnation,
    ) -> io::Result<PeerMatch> {
        let met = match self.admissions.check(peer, incarnation) {
            Admission::Named => PeerMatch::Known,
            Admission::Replaced { by } => PeerMatch::Replaced { known: by },
            Admission::Open => self.known_peers.meet(peer, incarnation)?,
        };
        match met {
            PeerMatch::Replaced { .. }
                if incarnation.is_newcomer() && self.peers.is_leaderless() =>
            {
                Ok(PeerMatch::Known)
            }
            PeerMatch::Known | PeerMatch::Replaced { .. } => Ok(met),
        }
    }

    /// Whether [`recognise`](Self::recognise) would record `peer` as new.
    pub(crate) fn is_unknown(&self, peer: NodeId, incarnation: Incarnation) -> bool {
        matches!(self.admissions.check(peer, incarnation), Admission::Open)
            && self.known_peers.first(peer).is_none()
    }

    /// The first incarnation seen of `node`, or this node's own.
    pub(crate) fn first_incarnation(&self, node: NodeId) -> Option<Incarnation> {
        match node == self.me {
            true => Some(self.identity.incarnation),
            false => self.known_peers.first(node),
        }
    }

    pub(crate) fn report_round_trip(&self, peer: NodeId, took: Duration) {
        self.round_trip.iter().for_each(|callback| callback(peer, took));
    }

    /// The versions that a new session may speak.
    pub(crate) fn session_versions(&self) -> RangeInclusive<PeerVersion> {
        PeerVersion(self.oldest_session_version.load(Ordering::Relaxed))..=self.newest_version
    }

    /// Closes sessions of a version below `oldest`, and refuses new ones.
    pub(crate) fn refuse_sessions_below(&self, oldest: PeerVersion) {
        self.oldest_session_version.fetch_max(oldest.0, Ordering::Relaxed);
        for peer in self.peers.all() {
            if peer.outbox.version().is_some_and(|version| version < oldest) {
                peer.outbox.close_any();
            }
        }
    }

    /// Records whether this node's disk is low, and reports a change to the peers.
    pub(crate) fn set_disk_low(&self, is_low: bool) {
        if self.disk_low.swap(is_low, Ordering::Relaxed) != is_low {
            for peer in self.peers.all() {
                self.report_disk(&peer.outbox);
            }
        }
    }

    /// Reports the state of this node's disk to a peer. Runs on the core's thread, like the
    /// sessions, so neither the session nor the state changes meanwhile.
    fn report_disk(&self, outbox: &Outbox) {
        outbox.push_control(kind::DISK, &self.disk_low.load(Ordering::Relaxed));
    }

    /// The node stops: all sessions end, transfers too.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
        for peer in self.peers.all() {
            peer.outbox.close_any();
        }
    }

    /// Ends all sessions, because `refuser` has one with another process of this node. If each of
    /// the two kept some peers, the node could vote twice.
    pub(crate) fn leave_as_duplicate(&self, refuser: NodeId) {
        self.duplicates.note_refusal(refuser);
        for peer in self.peers.all() {
            peer.outbox.close_any();
        }
    }

    pub(crate) fn session(&self) -> u64 {
        self.sessions.fetch_add(1, Ordering::Relaxed)
    }

    /// TLS takes round trips of its own.
    pub(crate) fn handshake_timeout(&self) -> Duration {
        let once = Duration::from_millis(self.limits.handshake_timeout_ms);
        if self.connector.tls().is_some() { 2 * once } else { once }
    }

    pub(crate) fn link_timeout(&self) -> Duration {
        Duration::from_millis(self.limits.link_timeout_ms.max(1))
    }
}

/// No delay for small writes; a peer whose machine does not answer is noticed while anything is sent.
pub(crate) fn tune<'a>(stream: impl Into<SockRef<'a>>, timeout: Duration) -> io::Result<()> {
    let socket = stream.into();
    socket.set_tcp_nodelay(true)?;

    // The kernel would queue megabytes, which no heartbeat can overtake. This limits only unsent
    // bytes, so a long link still fills its window. Some sandboxes lack the option.
    if let Err(error) = tcp::limit_unsent(&socket, SLICE_BYTES as u32) {
        tracing::debug!("the kernel's send queue cannot be limited: {error}");
    }
    tcp::set_delivery_timeout(&socket, timeout)
}
