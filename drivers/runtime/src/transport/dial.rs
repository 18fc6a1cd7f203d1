//! Dials and redials a peer at all its candidate addresses.
//!
//! Each attempt resolves the names again ([`names`](super::names)) and tries all addresses with a
//! short stagger. The first at which the right peer answers is used. A peer that stays unreachable
//! is logged, with the error at each address.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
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
use super::session::SessionPeer;
use super::version::PeerVersion;
use super::{Net, kind, session, strangers, tune};
use crate::founding::links;

/// Delay before the next address is tried while an attempt is pending (RFC 8305, section 8).
const STAGGER: Duration = Duration::from_millis(250);

/// Delay before an unreachable peer is logged. Nodes that start together miss each other briefly.
const WARN_AFTER: Duration = Duration::from_secs(3);

/// Minimum interval between warnings about one unreachable peer.
const REMIND_EVERY: Duration = Duration::from_secs(60);

/// Keeps a session with `peer` open until the peer is removed.
///
/// The node with the lower id dials. The other also dials after a delay, since it may know an
/// address that the lower one does not.
pub(crate) async fn maintain(net: Arc<Net>, peer: Arc<Peer>, mut random: Random) {
    let node = peer.node;
    let outbox = peer.outbox.clone();
    drop(peer);
    let min_ms = net.limits.redial_min_ms.max(1);
    let max_ms = net.limits.redial_max_ms.max(1);
    let mut pause_ms = min_ms;
    let mut names = Names::new(net.resolver.clone());
    let mut warning = LastWarning::default();
    let mut stage = net.founding.watch();
    loop {
        if outbox.is_open() {
            outbox.closed().await;
            warning = LastWarning::default();
        }
        if net.me > node {
            sleep(Duration::from_millis(2 * max_ms)).await;
        }
        // The peer may have moved or been removed meanwhile.
        let peer = net.peers.get(node);
        let Some(peer) = peer.filter(|peer| Arc::ptr_eq(&peer.outbox, &outbox)) else { return };
        let addresses = net.contacts.addresses(node, &peer.named);
        drop(peer);
        if !outbox.is_open() && !addresses.is_empty() {
            match reach(&net, node, &addresses, &mut names).await {
                Ok(Connected { session_peer, address, stream, buffer }) => {
                    warning = LastWarning::default();
                    pause_ms = min_ms;
                    session::serve(&net, session_peer, Route::Dialled(address), stream, buffer)
                        .await;
                }
                Err(errors) if !outbox.is_open() => warning.make(node, &errors),
                Err(_) => {}
            }
        }
        // A new founding ends the pause, because it lifts the refusal between pending nodes.
        let pause = Duration::from_millis(random.between(pause_ms.div_ceil(2), pause_ms));
        timeout(pause, stage.changed()).await.ok();
        pause_ms = (pause_ms * 2).min(max_ms);
    }
}

/// A connection, and who is at its other end.
struct Connected {
    session_peer: SessionPeer,
    address: SocketAddr,
    stream: Stream,
    buffer: BytesMut,
}

/// The errors of a failed dial, per address and per unresolved name.
struct DialErrors {
    failures: Vec<(SocketAddr, Failure)>,
    troubles: Vec<String>,
}

/// Connects to the peer at the first of its addresses where it answers.
async fn reach(
    net: &Arc<Net>,
    peer: NodeId,
    hosts: &[String],
    names: &mut Names,
) -> Result<Connected, DialErrors> {
    let (addresses, troubles) = names.find(hosts, net.handshake_timeout()).await;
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
                Ok((address, Ok((session_peer, mut stream, buffer)))) => {
                    // The other attempts are dropped before they send `READY`.
                    match handshake::reply(&mut stream, session_peer.version, kind::READY, &()).await {
                        Ok(()) => return Ok(Connected { session_peer, address, stream, buffer }),
                        Err(failure) => failures.push((address, failure)),
                    }
                }
                Ok((address, Err(failure))) => {
                    if matches!(failure, Failure::Refused(Refusal::NoMember)) {
                        net.contacts.is_refused.store(true, Ordering::Relaxed);
                    }
                    if matches!(failure, Failure::Refused(Refusal::Duplicate)) {
                        net.leave_as_duplicate(peer);
                    }
                    if let Failure::Refused(Refusal::Founding { mine, .. }) = failure {
                        net.founding.observe(peer, mine);
                    }
                    failures.push((address, failure.explained(net)));
                }
                Err(error) => warn!(%peer, "an attempt to connect panicked: {error}"),
            },
            () = sleep(STAGGER), if has_more => {}
            else => return Err(DialErrors { failures, troubles }),
        }
    }
}

/// Connects in the newest version that both sides speak, up to where this side is ready.
async fn connect(
    net: &Arc<Net>,
    peer: NodeId,
    address: SocketAddr,
) -> Result<(SessionPeer, Stream, BytesMut), Failure> {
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
) -> Result<(SessionPeer, Stream, BytesMut), Failure> {
    let introduction = async {
        let begin = Instant::now();
        let mut stream = strangers::connect(&net.connector, address).await?;
        let connected = Instant::now();
        tune(stream.socket(), net.link_timeout())?;
        let mut buffer = BytesMut::new();
        let (incarnation, claim) =
            handshake::introduce(net, peer, version, &mut stream, &mut buffer).await?;
        if net.duplicates.is_refused() {
            return Err(Failure::Refused(Refusal::Duplicate));
        }
        // Take the shorter of two round trips: one may have met packet loss or a busy node.
        let round_trip = (connected - begin).min(connected.elapsed());
        if let Err(failure) = links::admit(net, peer, incarnation, claim).await {
            if let Failure::Refuses(_, refusal) = &failure {
                handshake::reply(&mut stream, version, kind::REFUSED, refusal).await?;
            }
            return Err(failure);
        }
        net.report_round_trip(peer, round_trip);
        Ok((SessionPeer { peer, incarnation, version, process: None }, stream, buffer))
    };
    match timeout(net.handshake_timeout(), introduction).await {
        Ok(connected) => connected,
        Err(_) => Err(Failure::Broken("no answer in time".into())),
    }
}

struct LastWarning {
    since: Instant,
    last: Option<(String, Instant)>,
}

impl Default for LastWarning {
    fn default() -> Self {
        Self { since: Instant::now(), last: None }
    }
}

impl LastWarning {
    /// Logs a warning, unless it repeats the last one or the failure may be temporary.
    fn make(&mut self, peer: NodeId, errors: &DialErrors) {
        let now = Instant::now();
        let why = errors.to_string();
        let is_due = match &self.last {
            Some((last, when)) => *last != why && now - *when >= REMIND_EVERY,
            None => errors.is_refusal() || now - self.since >= WARN_AFTER,
        };
        if is_due {
            warn!(%peer, "cannot be reached: {why}; trying on");
            self.last = Some((why, now));
        } else {
            debug!(%peer, "cannot be reached: {why}");
        }
    }
}

impl DialErrors {
    /// Whether every address gave a definite refusal, which a retry will not change.
    fn is_refusal(&self) -> bool {
        let mut failures = self.failures.iter();
        self.troubles.is_empty()
            && !self.failures.is_empty()
            && failures.all(|(_, failure)| !matches!(failure, Failure::Broken(_)))
    }
}

impl fmt::Display for DialErrors {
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
