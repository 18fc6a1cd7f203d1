//! Keeps a worker connected to the leader, whichever node that is.

use std::io;
use std::time::Duration;

use synod_io::random;
use synod_mapreduce_client::link::{self, Connected, Down, Up};
use synod_mapreduce_core::cluster::LINK_TIMEOUT_MS;
use synod_net::hello::Version;
use synod_net::{Error, Failover, Framed, Outcome};
use synod_tls::{Connector, PlainAccess, Source, Stream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::Event;

/// Sends the latest report whenever it changes, and passes orders on. Returns after it has sent
/// [`Up::Left`].
pub(super) async fn run(
    configured: Vec<String>,
    is_isolating: bool,
    mut reports: watch::Receiver<Up>,
    events: mpsc::Sender<Event>,
) {
    let (mut known, mut has_connected, mut failures) = (configured.clone(), false, 0);
    let mut nodes = Failover::new(known.clone());
    let mut connector = Connector::current();
    loop {
        let connected = connector.clone().scope(link::connect(&nodes, is_isolating)).await;
        match connected.and_then(|connected| check_leader(&connected.link).map(|()| connected)) {
            Ok(Connected { link, version, founding }) => {
                // The leader of another founding would end this worker's attempts, and discard its
                // map output. Neither outlives the process, so the id is not stored.
                if let Some(id) = founding {
                    connector = connector.with_founding(move || Some(id));
                    events.send(Event::Founding(id)).await.ok();
                }
                (has_connected, failures) = (true, 0);
                match serve(link, version, &mut reports, &events, (&configured, &mut known)).await {
                    Ok(()) => return,
                    Err(error) => tracing::info!(%error, "the worker has lost the leader"),
                }
                // The first address is that of the leader that was lost.
                known.rotate_left(1);
                nodes = Failover::new(known.clone());
            }
            Err(error)
                if !has_connected
                    && matches!(error.outcome, Outcome::Denied | Outcome::Refused) =>
            {
                events.send(Event::Refused(error)).await.ok();
                return;
            }
            Err(error) => {
                failures += 1;
                if failures == 20 {
                    tracing::warn!(%error, "the worker finds no leader, and keeps trying");
                }
            }
        }
        sleep(Duration::from_millis(20 + random::u64() % (50 << failures.min(3)))).await;
    }
}

/// The leader can run any program as this worker's user.
fn check_leader(link: &Framed<Stream>) -> Result<(), Error> {
    PlainAccess::current().admit_server(link.stream()).map_err(|why| {
        let address = link.stream().socket().peer_addr().map(|address| address.to_string());
        // A leader that has just closed the link is no reason to give up.
        let is_gone = link.stream().source() == Source::Unknown;
        let outcome = if is_gone { Outcome::Unavailable } else { Outcome::Denied };
        Error::new(outcome, &address.unwrap_or_default(), why)
    })
}

/// Serves one link. `known` becomes the addresses that the leader names, and the configured ones.
async fn serve(
    link: Framed<Stream>,
    version: Version,
    reports: &mut watch::Receiver<Up>,
    events: &mpsc::Sender<Event>,
    (configured, known): (&[String], &mut Vec<String>),
) -> io::Result<()> {
    let (mut reader, mut writer) = link.split();
    let receive = async {
        loop {
            let frame = link::receive(&mut reader, version);
            let event = match timeout(Duration::from_millis(LINK_TIMEOUT_MS), frame).await?? {
                Down::Orders(orders) => Event::Orders(orders),
                Down::Duplicate => {
                    let why = "another process works under this worker's name; if this is a copy, \
                               give it its own --host or --dir";
                    Event::Refused(Error::new(Outcome::Refused, &known[0], why))
                }
                Down::Nodes { addresses: nodes } => {
                    let others = configured.iter().filter(|address| !nodes.contains(address));
                    *known = nodes.iter().chain(others).cloned().collect();
                    Event::Connected(known.clone())
                }
            };
            events.send(event).await.map_err(|_| io::Error::other("the worker has stopped"))?;
        }
    };
    let send = async {
        loop {
            let message = reports.borrow_and_update().clone();
            link::send(&mut writer, version, &message).await?;
            if matches!(message, Up::Left { .. }) || reports.changed().await.is_err() {
                return Ok(());
            }
        }
    };
    tokio::select! {
        ended = receive => ended,
        ended = send => ended,
    }
}
