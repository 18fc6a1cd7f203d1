//! Keeps clusters, and foundings with the same cluster id, apart outside peer sessions, and reports
//! such foundings.
//!
//! | path | check |
//! |---|---|
//! | HTTP, and upgraded connections | the caller names its cluster or founding, and `guard_cluster` or `guard` compares it |
//! | the client's protocol | the server names its founding, and the caller compares it |
//! | a service's own links at the peer port | [`HttpServer::shares_founding_with`](crate::HttpServer::shares_founding_with) |
//!
//! A caller takes both ids from its [`Connector`](synod_tls::Connector).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use synod_engine::{ClusterId, FoundingId, NodeId};
use synod_lifecycle::{NodeHealth, Problem};
use synod_net::http::{UNCHANGED, founding as header};
use synod_rights::CLUSTER;
use synod_runtime::Founding;
use tokio::time::{sleep, timeout};

use crate::refuse;

/// The kind of problem of an empty node that must not found a cluster.
pub const BLOCKED: &str = "founding_blocked";
/// The kind of problem of nodes that belong to different foundings.
pub const SPLIT: &str = "foundings_differ";

/// Time that a service's link waits for the peer session, which may open a moment later.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
const SESSION_INTERVAL: Duration = Duration::from_millis(10);

/// Middleware for all routes. It comes before the login, because the users of another cluster mean
/// nothing here.
pub(crate) async fn guard_cluster(
    State(ClusterId(own)): State<ClusterId>,
    request: Request,
    next: Next,
) -> Response {
    let Some(wanted) = header::read_cluster(request.headers()).filter(|wanted| *wanted != own)
    else {
        return next.run(request).await;
    };
    // Clients take this status as a reason to try their next address.
    let why = format!("this node belongs to cluster {own:016x}, not {wanted:016x}{UNCHANGED}");
    refuse(StatusCode::SERVICE_UNAVAILABLE, why)
}

/// Middleware for the routes of services. The node's own routes stay open to other foundings, so
/// that the doctor in the console sees both.
pub(crate) async fn guard(
    State(founding): State<Option<Founding>>,
    request: Request,
    next: Next,
) -> Response {
    let Some(founding) = founding else { return next.run(request).await };
    let refusal = header::read(request.headers()).map(FoundingId).and_then(|caller| {
        if founding.is_pending() {
            return Some("this node is empty, and belongs to no founding yet".to_owned());
        }
        // The members of an upgraded cluster learn their id one after another, so a node without
        // one serves everybody.
        let own = founding.id().filter(|own| *own != caller)?;
        Some(format!("this node belongs to founding {own}, and the caller to founding {caller}"))
    });

    let mut response = match &refusal {
        Some(why) => refuse(StatusCode::SERVICE_UNAVAILABLE, format!("{why}{UNCHANGED}")),
        None => next.run(request).await,
    };
    if refusal.is_some() || response.status() == StatusCode::SWITCHING_PROTOCOLS {
        header::write(founding.id().map(|id| id.0), response.headers_mut());
    }
    response
}

/// Whether another node has this `founding`, which a peer session with it proves.
pub(crate) async fn is_shared(founding: Option<Founding>, is_connected: impl Fn() -> bool) -> bool {
    let is_unknown = |founding: Founding| !founding.is_pending() && founding.id().is_none();
    let connected = async {
        while !is_connected() {
            sleep(SESSION_INTERVAL).await;
        }
    };
    founding.is_none_or(is_unknown) || timeout(SESSION_TIMEOUT, connected).await.is_ok()
}

/// The reason why the node is not ready, if it has founded and joined nothing yet.
pub(crate) fn unfinished(founding: Option<Founding>) -> Option<String> {
    let founding = founding.filter(Founding::is_pending)?;

    // Anyone may read `/readyz`, so the obstacle's own text, with its path, is left out.
    let why = match founding.obstacle() {
        _ if founding.awaits_request() => {
            "nobody has told it to found a cluster; if a volume is missing, put it back"
        }
        Some(_) => "the cluster exists already; if a volume is missing, put it back",
        None => "it waits for a majority of the nodes",
    };
    Some(format!("founding: its directory is new, and {why}"))
}

/// The problem of `node`, which has sessions with the `peers`.
pub(crate) fn problem(founding: &Founding, node: NodeId, peers: Vec<NodeId>) -> Option<Problem> {
    if founding.is_pending() {
        let what = format!("node {} waits: {}", node.0, founding.obstacle()?);
        let advice = if founding.awaits_request() {
            "if the cluster has run before, put the volumes back. If it is new, repeat one \
                 node's command with --found. See docs/operate/three-machines.md"
        } else {
            "stop the node, put its volume back, and start it. Only if its data is lost for \
                 good, follow \"Removing and replacing\" in docs/operate/members.md"
        };
        return Some(Problem::error(BLOCKED, what, advice));
    }
    let own = founding.id()?;

    // A session is newer than an earlier answer of the same node.
    let mut nodes = BTreeMap::from_iter(founding.foreign());
    nodes.extend(peers.into_iter().chain([node]).map(|node| (node, own)));
    split(nodes.into_iter().map(|(node, id)| (node, id.to_string())))
}

/// If the reports come from several foundings, gives each the one problem that names them all. A
/// single node knows only the peers that it reaches.
pub fn compare<'a>(reports: impl Iterator<Item = (NodeId, &'a mut NodeHealth)>) {
    let reports = Vec::from_iter(reports);
    let named = reports.iter().filter_map(|(node, health)| Some((*node, health.founding.clone()?)));
    let Some(problem) = split(named) else { return };
    for (_, health) in reports {
        let problems = &mut health.services.entry(CLUSTER.into()).or_default().health.problems;
        problems.retain(|known| known.kind != SPLIT);
        problems.insert(0, problem.clone());
    }
}

/// The problem of nodes that are not all of one founding.
fn split(nodes: impl Iterator<Item = (NodeId, String)>) -> Option<Problem> {
    let mut foundings = BTreeMap::<_, BTreeSet<_>>::new();
    for (node, id) in nodes {
        foundings.entry(id).or_default().insert(node.0);
    }
    let parts = Vec::from_iter(foundings.iter().map(|(id, nodes)| {
        let noun = if nodes.len() == 1 { "node" } else { "nodes" };
        let nodes = Vec::from_iter(nodes.iter().map(u64::to_string)).join(", ");
        format!("founding {id} has {noun} {nodes}")
    }));
    let what = format!("the cluster was founded more than once: {}", parts.join("; "));
    let advice = "stop the nodes that were started without their data, put their volumes back, and \
                  start them. Keep the directories that they have now, which alone hold the writes \
                  since then. See docs/operate/three-machines.md";
    (parts.len() > 1).then(|| Problem::error(SPLIT, what, advice))
}
