//! Shows that a node is rejoining after damage, or waits for a volume.
//!
//! While the node waits with its damaged files, it runs no service. It then answers every request
//! with its reason, so that operators and other damaged nodes learn of it.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use futures_util::future::join_all;
use synod_engine::{ClusterId, NodeId};
use synod_io::clock;
use synod_io::sync::lock;
use synod_lifecycle::Problem;
use synod_net::http::{Client, ErrorBody, Request, Timeouts};
use synod_tls::Connector;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::StandaloneServer;

/// The header in which a damaged node names itself, as `CLUSTER/NODE` in decimal digits.
const HEADER: &str = "synod-damaged";
/// The same for a node that waits for a volume. Such a node is intact, and may soon vote again.
const WAITING_HEADER: &str = "synod-waiting";
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which a finished rejoin is reported. A disk that has damaged one file may damage more.
const WARNING_TIME_S: u64 = 24 * 3_600;

/// The rejoin of a running node.
#[derive(Clone, Debug)]
pub struct Progress {
    /// The damage that the node found.
    pub cause: String,
    /// The time at which the node had its role again, in seconds since 1970.
    pub finished_at_s: Option<u64>,
}

/// The answer of a node that waits with damaged files, or for a volume.
#[derive(Clone, Debug)]
pub struct DamagedNode {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The reason why it waits.
    pub reason: String,
}

/// The last rejoin of a node. It is an error until it has finished, and then a warning for a day.
#[derive(Default)]
pub(crate) struct Rejoin(Mutex<Option<Progress>>);

impl Rejoin {
    pub(crate) fn report(&self, progress: Progress) {
        *lock(&self.0) = Some(progress);
    }

    /// The reason why the node is not ready, while it rejoins. Its vote may not count yet, so an
    /// operator must not go on to stop another node.
    pub(crate) fn unfinished(&self) -> Option<String> {
        let is_unfinished = lock(&self.0).as_ref()?.finished_at_s.is_none();
        is_unfinished
            .then(|| "rejoining: it found damage, and copies the data of the others".into())
    }

    pub(crate) fn problem(&self, NodeId(node): NodeId) -> Option<Problem> {
        let Progress { cause, finished_at_s } = lock(&self.0).clone()?;
        match finished_at_s {
            None => Some(Problem::error(
                "node_rejoining",
                format!("node {node} is rejoining, and counts in no majority yet: {cause}"),
                "stop no other node; it votes again once it has caught up; if its disk lacks room, delete damaged-N in its directory, whose data the others have",
            )),
            Some(at_s) => (clock::now_s().saturating_sub(at_s) < WARNING_TIME_S).then(|| {
                Problem::warning(
                    "node_rejoined",
                    format!("node {node} has rejoined after damage: {cause}"),
                    "nothing was lost; check the disk; this warning ends after a day",
                )
            }),
        }
    }
}

/// Answers for a damaged node while this future is polled. Callers are not identified, so `reason`
/// must name no file.
/// Fails if the thread that reloads the TLS files cannot be started.
pub async fn answer_as_damaged(
    listeners: Vec<TcpListener>,
    ids: (ClusterId, NodeId),
    reason: watch::Receiver<String>,
) -> io::Result<()> {
    answer(listeners, ids, reason, HEADER, "it is damaged, and waits to rejoin").await
}

/// Like [`answer_as_damaged`], for a node that waits for a volume.
/// Errors: as [`answer_as_damaged`].
pub async fn answer_as_waiting(
    listeners: Vec<TcpListener>,
    ids: (ClusterId, NodeId),
    reason: watch::Receiver<String>,
) -> io::Result<()> {
    answer(listeners, ids, reason, WAITING_HEADER, "it waits for a volume").await
}

async fn answer(
    listeners: Vec<TcpListener>,
    (cluster, node): (ClusterId, NodeId),
    reason: watch::Receiver<String>,
    header: &'static str,
    state: &'static str,
) -> io::Result<()> {
    let server = StandaloneServer::new(Connector::current().tls().cloned())?;
    let refuse = move || {
        let error = format!("{state}: {}", *reason.borrow());
        let headers = [
            (header, format!("{}/{}", cluster.0, node.0)),
            ("content-type", "application/json".into()),
        ];
        let body = ErrorBody::line(&error);
        std::future::ready((StatusCode::SERVICE_UNAVAILABLE, headers, body))
    };

    // A restart would not help, so the probe for liveness passes.
    let routes = Router::new().route("/healthz", get(async || "ok\n")).fallback(refuse);
    join_all(listeners.into_iter().map(|listener| server.serve(listener, routes.clone()))).await;
    Ok(())
}

/// Finds the damaged nodes among those that serve clients at `addresses`.
pub async fn find_damaged<'a>(addresses: impl Iterator<Item = &'a str>) -> Vec<DamagedNode> {
    find(addresses, HEADER).await
}

/// Finds the nodes that wait for a volume among those at `addresses`.
pub async fn find_waiting<'a>(addresses: impl Iterator<Item = &'a str>) -> Vec<DamagedNode> {
    find(addresses, WAITING_HEADER).await
}

/// The cluster and the id of the node that has sent these headers, if it is damaged or waits for a
/// volume. Such a node has a past, but runs no service.
pub fn held_up(headers: &HeaderMap) -> Option<(ClusterId, NodeId)> {
    sender(headers, HEADER).or_else(|| sender(headers, WAITING_HEADER))
}

fn sender(headers: &HeaderMap, header: &str) -> Option<(ClusterId, NodeId)> {
    let (cluster, node) = headers.get(header)?.to_str().ok()?.split_once('/')?;
    Some((ClusterId(cluster.parse().ok()?), NodeId(node.parse().ok()?)))
}

async fn find<'a>(addresses: impl Iterator<Item = &'a str>, header: &str) -> Vec<DamagedNode> {
    let client = Client::new(Connector::current(), Timeouts::new(ASK_TIMEOUT, ASK_TIMEOUT));
    let ask = async |address| {
        let response = client.send(address, &Request::get("/readyz")).await.ok()?;
        let (cluster, node) = sender(response.headers(), header)?;
        Some(DamagedNode { cluster, node, reason: response.into_error().await.reason })
    };
    join_all(addresses.map(ask)).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejoin_is_an_error_and_then_a_warning_for_a_day() {
        let rejoin = Rejoin::default();
        let report = |finished_at_s| {
            rejoin.report(Progress { cause: String::new(), finished_at_s });
            (rejoin.unfinished().is_some(), rejoin.problem(NodeId(1)).map(|problem| problem.kind))
        };
        assert_eq!(report(None), (true, Some("node_rejoining".into())));
        assert_eq!(report(Some(clock::now_s())), (false, Some("node_rejoined".into())));
        assert_eq!(report(Some(clock::now_s() - WARNING_TIME_S)), (false, None));
    }
}
