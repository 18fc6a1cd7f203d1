//! Accepts incoming connections for links and blob transfers, passes clients on, and refuses others.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use synod_engine::{NodeId, SmallMap};
use synod_io::sync::lock;
use synod_net::{Arrival, Port};
use synod_tls::{Certificate, Refused, Stream, send_and_close};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tracing::{debug, warn};

use super::contacts::Route;
use super::handshake::{self, Failure, Hello, Purpose, Refusal, Welcome};
use super::lobby::Lobby;
use super::session::SessionPeer;
use super::{Net, kind, session, strangers, tune};
use crate::blobs::receive;
use crate::founding::{agreement, links};

/// Maximum number of remembered sources of errors, which is used to log each error once.
const MAX_REMEMBERED: usize = 256;
/// Maximum number of different complaints about one culprit that are logged in a [`PERIOD`].
const MAX_WARNINGS: usize = 4;
const PERIOD: Duration = Duration::from_secs(600);

/// Takes connections, for ever.
pub(crate) async fn run(net: Arc<Net>, listener: TcpListener) {
    let lobby = Arc::new(Lobby::new(net.limits.max_handshakes));
    let warnings = Arc::new(WarningLimiter::default());
    strangers::follow_members(&net);
    loop {
        let (stream, address, place) = lobby.accept(&listener).await;
        let net = net.clone();
        let lobby = lobby.clone();
        let warnings = warnings.clone();
        synod_io::task::spawn(async move {
            let Some(permit) = lobby.admit(&stream, place, net.handshake_timeout()).await else {
                return debug!(%address, "no connection: the caller sent nothing");
            };
            let greeted =
                match timeout(net.handshake_timeout(), greet(&net, stream, address.ip())).await {
                    Ok(greeted) => greeted,
                    Err(_) => Err(Failure::Broken("no hello arrived in time".into())),
                };
            drop(permit);
            match greeted.map_err(|failure| failure.explained(&net)) {
                Ok((session_peer, hello, mut stream, buffer)) => {
                    // A refused node keeps asking about the founding, which resolves no complaint.
                    if !matches!(hello.purpose, Purpose::Founding(..)) {
                        warnings.forget((Some(address.ip()), Some(hello.from)));
                    }
                    let SessionPeer { peer, incarnation, version, .. } = session_peer;
                    match hello.purpose {
                        Purpose::Link => {
                            let route = Route::Called(address.ip().to_canonical());
                            session::serve(&net, session_peer, route, stream, buffer).await;
                        }
                        Purpose::Blob => receive::accept(&net, peer, incarnation, stream, buffer),
                        Purpose::Fetch => net.transfers.fetched(peer, stream, buffer),
                        Purpose::Founding(stage, request) => {
                            // The proposer takes any failure for silence, and asks again.
                            let answer = agreement::answer(&net, hello, stage, request).await;
                            let Ok(answer) = answer else { return };
                            handshake::reply(&mut stream, version, kind::WELCOME, &answer)
                                .await
                                .ok();
                        }
                    }
                }
                Err(Failure::Broken(why)) => debug!(%address, "no connection: {why}"),
                Err(failure) => {
                    let node = match &failure {
                        Failure::Refuses(node, _) => Some(*node),
                        Failure::Unsupported { node, .. } => *node,
                        Failure::Refused(_)
                        | Failure::Excluded
                        | Failure::Broken(_)
                        | Failure::Garbage(_)
                        | Failure::Key { .. }
                        | Failure::Untrusted(_)
                        | Failure::Tls(_) => None,
                    };
                    warnings.log((Some(address.ip()), node), &failure.to_string());
                }
            }
        });
    }
}

/// Returns the stream after checking the node certificate, if TLS requires one. No peer data is
/// decoded before that.
async fn authenticated(net: &Net, socket: TcpStream) -> Result<Stream, Failure> {
    let mut arrival = match synod_tls::accept(net.connector.tls(), socket).await {
        Err(Refused::Handshake(why)) => return Err(Failure::Tls(why)),
        accepted => Arrival::of(accepted).ok_or(Failure::Broken("closed by the peer".into()))?,
    };
    net.connector.screen(arrival.stream()).await;
    let ports = net.shared_ports.get().cloned().unwrap_or_default();
    let stream = match ports.route(Port::Peer, arrival).await {
        Some(Arrival::Accepted(stream))
            if stream.distrust().is_none()
                && (!stream.is_secure()
                    || stream.certificate().is_some_and(Certificate::is_node)) =>
        {
            return match strangers::check_caller(&net.connector, &stream).await {
                Ok(()) => Ok(stream),
                Err(failure) => Err(refuse(net, stream, Refusal::Unproven, failure).await),
            };
        }
        Some(Arrival::Accepted(stream) | Arrival::LacksTls(stream)) => stream,
        None => return Err(Failure::Broken("the caller is a client".into())),
    };
    let (refusal, failure) = match stream.distrust() {
        Some(why) => (Refusal::UnknownNode, Failure::Untrusted(why.into())),
        None => (Refusal::Unproven, Failure::Refuses(NodeId(0), Refusal::Unproven)),
    };
    Err(refuse(net, stream, refusal, failure).await)
}

/// Sends `refusal` in place of a welcome, and returns `failure`.
async fn refuse(net: &Net, mut stream: Stream, refusal: Refusal, failure: Failure) -> Failure {
    let mut words = Vec::new();
    handshake::write(kind::REFUSED, net.newest_version, &refusal, &mut words);
    send_and_close(&mut stream, &words).await;
    failure
}

/// Runs the listener's side of the handshake. A refused peer is sent the reason.
async fn greet(
    net: &Arc<Net>,
    socket: TcpStream,
    from: IpAddr,
) -> Result<(SessionPeer, Hello, Stream, BytesMut), Failure> {
    tune(&socket, net.link_timeout())?;
    let mut stream = authenticated(net, socket).await?;
    let mut buffer = BytesMut::new();
    let (version, hello) = handshake::receive_hello(&mut stream, &mut buffer).await?;
    let process = hello.group;
    let caller = |hello: Hello| SessionPeer {
        peer: hello.from,
        incarnation: hello.incarnation,
        version,
        process: Some(process),
    };
    if net.duplicates.is_refused() {
        return Err(Failure::Broken("this process is a duplicate".into()));
    }

    // An emptied node must not record a peer that is about to refuse it, or it would in turn refuse
    // that peer once its directory is emptied too.
    let may_be_emptied = net.is_fixed || net.founding.is_pending();
    let is_recorded_later =
        |hello: &Hello| may_be_emptied && net.is_unknown(hello.from, hello.incarnation);
    let checked = match handshake::check_hello(net, version, &hello) {
        Ok((hello @ Hello { purpose: Purpose::Founding(..), .. }, _)) => {
            return Ok((caller(hello), hello, stream, buffer));
        }
        Ok((hello, claim)) if is_recorded_later(&hello) => Ok((hello, claim)),
        Ok((hello, claim)) => {
            handshake::recognise(net, hello.from, hello.incarnation).await.map(|()| (hello, claim))
        }
        Err(failure) => Err(failure),
    };
    let checked = checked.and_then(|(hello, claim)| {
        if hello.purpose == Purpose::Link {
            net.duplicates.check_call(hello.from, hello.incarnation, process, from)?;
        }
        Ok((hello, claim))
    });
    match checked {
        Ok((hello, claim)) => {
            let incarnation = net.hello(hello.from, hello.purpose).incarnation;
            let welcome = Welcome { incarnation };
            match claim.and(links::claim(net, hello.from)) {
                Some(own) => {
                    handshake::reply(&mut stream, version, kind::WELCOME, &(welcome, own)).await?;
                }
                None => handshake::reply(&mut stream, version, kind::WELCOME, &welcome).await?,
            }
            handshake::ready(version, &mut stream, &mut buffer).await?;
            links::admit(net, hello.from, hello.incarnation, claim).await?;
            Ok((caller(hello), hello, stream, buffer))
        }
        Err(failure) => {
            if let Failure::Refuses(_, refusal) = &failure {
                handshake::reply(&mut stream, version, kind::REFUSED, refusal).await?;
            } else if let Failure::Unsupported { .. } = &failure {
                // Such a peer reads only the version of the answer.
                let mine = net.newest_version;
                handshake::reply(&mut stream, mine, kind::REFUSED, &Refusal::Version { mine })
                    .await?;
            }
            Err(failure)
        }
    }
}

/// The source of an error: an address, and the node id that it claims.
type ErrorSource = (Option<IpAddr>, Option<NodeId>);

/// The complaints that were logged about each culprit, with the time of the first.
#[derive(Default)]
struct WarningLimiter(Mutex<SmallMap<ErrorSource, (Instant, Vec<String>)>>);

impl WarningLimiter {
    fn log(&self, source: ErrorSource, what: &str) {
        match (self.admit(Instant::now(), source, what), source.0) {
            (false, _) => debug!("{what}"),
            (true, Some(address)) => warn!(%address, "{what}"),
            (true, None) => warn!("{what}"),
        }
    }

    /// Whether to log a complaint. Its text may quote what the caller has sent, so new texts are limited too.
    fn admit(&self, now: Instant, source: ErrorSource, what: &str) -> bool {
        let mut all = lock(&self.0);
        all.retain(|_, (since, _)| now < *since + PERIOD);
        if all.len() >= MAX_REMEMBERED && !all.contains_key(&source) {
            return false;
        }
        let (_, logged) = all.entry(source).or_insert((now, Vec::new()));
        let is_new = logged.len() < MAX_WARNINGS && !logged.iter().any(|text| text == what);
        logged.extend(is_new.then(|| what.to_owned()));
        is_new
    }

    fn forget(&self, source: ErrorSource) {
        lock(&self.0).remove(&source);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varied_garbage_costs_a_bounded_number_of_lines() {
        let (warnings, now) = (WarningLimiter::default(), Instant::now());
        let from = |host: u32| (Some(IpAddr::from(host.to_be_bytes())), None);
        let varied = (0..1_000).filter(|text| warnings.admit(now, from(0), &text.to_string()));
        assert_eq!(varied.count(), MAX_WARNINGS);
        let crowd = (1..1_000).filter(|host| warnings.admit(now, from(*host), "garbage"));
        assert_eq!(crowd.count(), MAX_REMEMBERED - 1);
        assert!(warnings.admit(now + PERIOD, from(999), "garbage"));
    }
}
