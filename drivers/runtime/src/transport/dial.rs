//! Dials and redials a peer at all its candidate addresses.
//!
//! Each attempt resolves the names again ([`names`](super::names)) and tries all addresses with a
//! short stagger. The first at which the right peer answers is used. A peer that stays unreachable
//! is logged, with the error at each address.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use synod_engine::{NodeId, Random};
use synod_tls::Stream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};

use super::contacts::Route;
use super::handshake::{self, Failure, Refusal};
use super::names::Names;
use super::peers::Peer;
use super::session::Speaker;
use super::version::PeerVersion;
use super::{Net, kind, session, tune};

/// Delay before the next address is tried while an attempt is pending (RFC 8305, section 8).
const STAGGER: Duration = Duration::from_millis(250);

/// Delay before an unreachable peer is logged. Nodes that start together miss each other briefly.
const PATIENCE: Duration = Duration::from_secs(3);

/// Minimum interval between warnings about one unreachable peer.
const REMIND_EVERY: Duration = Duration::from_secs(60);

/// Keeps a session with `peer` open until the peer is removed.
///
/// The node with the lower id dials. The other also dials after a delay, since it may know an
/// address that the lower one does not.
pub(crate) async fn keep(net: Arc<Net>, peer: Arc<Peer>, mut random: Random) {
    let (node, outbox) = (peer.node, peer.outbox.clone());
    drop(peer);
    let (min_ms, max_ms) = (net.limits.redial_min_ms.max(1), net.limits.redial_max_ms.max(1));
    let mut pause_ms = min_ms;
    let mut names = Names::new(net.resolver.clone());
    let mut complaint = Complaint::default();
    loop {
        if outbox.is_open() {
            outbox.closed().await;
            complaint = Complaint::default();
        }
        if net.me > node {
            sleep(Duration::from_millis(2 * max_ms)).await;
        }
        // The peer may have moved or been removed meanwhile.
        let peer = net.peers.get(node);
        let Some(peer) = peer.filter(|peer| Arc::ptr_eq(&peer.outbox, &outbox)) else { return };
        let places = net.contacts.places(node, &peer.named);
        drop(peer);
        if !outbox.is_open() && !places.is_empty() {
            match reach(&net, node, &places, &mut names).await {
                Ok(Connected { speaker, address, stream, buffer }) => {
                    complaint = Complaint::default();
                    pause_ms = min_ms;
                    session::serve(&net, speaker, Route::Dialled(address), stream, buffer).await;
                }
                Err(unreached) if !outbox.is_open() => complaint.make(node, &unreached),
                Err(_) => {}
            }
        }
        sleep(Duration::from_millis(random.between(pause_ms.div_ceil(2), pause_ms))).await;
        pause_ms = (pause_ms * 2).min(max_ms);
    }
}

/// A connection, and who is at its other end.
struct Connected {
    speaker: Speaker,
    address: SocketAddr,
    stream: Stream,
    buffer: BytesMut,
}

/// The errors of a failed dial, per address and per unresolved name.
struct Unreached {
    failures: Vec<(SocketAddr, Failure)>,
    troubles: Vec<String>,
}

/// Connects to the peer at the first of its addresses where it answers.
async fn reach(
    net: &Arc<Net>,
    peer: NodeId,
    places: &[String],
    names: &mut Names,
) -> Result<Connected, Unreached> {
    let (addresses, troubles) = names.find(places, net.handshake_timeout()).await;
    let mut addresses = addresses.into_iter().peekable();
    let mut attempts = JoinSet::new();
    let mut failures = Vec::new();
    loop {
        if let Some(address) = addresses.next() {
            let net = net.clone();
            attempts.spawn(async move { (address, connect(&net, peer, address).await) });
        }
        let has_more = addresses.peek().is_some();
        tokio::select! {
            Some(attempt) = attempts.join_next() => match attempt {
                Ok((address, Ok((speaker, mut stream, buffer)))) => {
                    // The other attempts are dropped before they send `READY`.
                    match handshake::reply(&mut stream, speaker.version, kind::READY, &()).await {
                        Ok(()) => return Ok(Connected { speaker, address, stream, buffer }),
                        Err(failure) => failures.push((address, failure)),
                    }
                }
                Ok((address, Err(failure))) => failures.push((address, failure)),
                Err(error) => warn!(%peer, "an attempt to connect panicked: {error}"),
            },
            () = sleep(STAGGER), if has_more => {}
            else => return Err(Unreached { failures, troubles }),
        }
    }
}

/// Connects in the newest version that both sides speak, up to where this side is ready.
async fn connect(
    net: &Arc<Net>,
    peer: NodeId,
    address: SocketAddr,
) -> Result<(Speaker, Stream, BytesMut), Failure> {
    match connect_in(net, net.newest_version, peer, address).await {
        Err(Failure::Refused(Refusal::Version { mine }))
            if net.session_versions().contains(&mine) =>
        {
            debug!(%peer, "it speaks version {mine} only");
            connect_in(net, mine, peer, address).await
        }
        connected => connected,
    }
}

async fn connect_in(
    net: &Arc<Net>,
    version: PeerVersion,
    peer: NodeId,
    address: SocketAddr,
) -> Result<(Speaker, Stream, BytesMut), Failure> {
    let introduction = async {
        let begin = Instant::now();
        let mut stream = net.connector.connect(&address.to_string()).await?;
        let connected = Instant::now();
        tune(stream.socket(), net.link_timeout())?;
        let mut buffer = BytesMut::new();
        let life = handshake::introduce(net, peer, version, &mut stream, &mut buffer).await?;
        // Take the shorter of two round trips: one may have met packet loss or a busy node.
        let round_trip = (connected - begin).min(connected.elapsed());
        if let Err(failure) = handshake::recognise(net, peer, life).await {
            if let Failure::Refuses(_, refusal) = &failure {
                handshake::reply(&mut stream, version, kind::REFUSED, refusal).await?;
            }
            return Err(failure);
        }
        net.hear_round_trip(peer, round_trip);
        Ok((Speaker { peer, life, version }, stream, buffer))
    };
    match timeout(net.handshake_timeout(), introduction).await {
        Ok(connected) => connected,
        Err(_) => Err(Failure::Broken("no answer in time".into())),
    }
}

/// The last warning about an unreachable peer.
struct Complaint {
    since: Instant,
    said: Option<(String, Instant)>,
}

impl Default for Complaint {
    fn default() -> Self {
        Self { since: Instant::now(), said: None }
    }
}

impl Complaint {
    /// Logs a warning, unless it repeats the last one or the failure may be temporary.
    fn make(&mut self, peer: NodeId, unreached: &Unreached) {
        let (now, why) = (Instant::now(), unreached.to_string());
        let is_due = match &self.said {
            Some((said, when)) => *said != why && now - *when >= REMIND_EVERY,
            None => unreached.is_refusal() || now - self.since >= PATIENCE,
        };
        if is_due {
            warn!(%peer, "cannot be reached: {why}; trying on");
            self.said = Some((why, now));
        } else {
            debug!(%peer, "cannot be reached: {why}");
        }
    }
}

impl Unreached {
    /// Whether every address gave a definite refusal, which a retry will not change.
    fn is_refusal(&self) -> bool {
        let mut failures = self.failures.iter();
        self.troubles.is_empty()
            && !self.failures.is_empty()
            && failures.all(|(_, failure)| !matches!(failure, Failure::Broken(_)))
    }
}

impl fmt::Display for Unreached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut between = "";
        for (address, failure) in &self.failures {
            write!(f, "{between}{address}: {failure}")?;
            between = "; ";
        }
        for trouble in &self.troubles {
            write!(f, "{between}{trouble}")?;
            between = "; ";
        }
        Ok(())
    }
}
