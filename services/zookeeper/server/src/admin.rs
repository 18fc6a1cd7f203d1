//! The routes of ZooKeeper's AdminServer and metrics provider, with the fields that synod has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{Html, IntoResponse};
use axum::routing::get;
use serde_json::{Map, Value, json};
use synod_zookeeper_core::ensemble::{Ensemble, node_id};
use synod_zookeeper_core::{Counters, Mode};
use tokio::net::TcpListener;

use crate::host::Host;
use crate::replica::Inner;
use crate::words::{self, NOT_SERVING, VERSION, figures};

const MAX_CONNECTIONS: usize = 64;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The commands that answer a server that does not serve, too.
const ALWAYS: [&str; 3] = ["ruok", "environment", "zabstate"];
/// The commands that show paths or change something. The port has no login, so they run only if their
/// four-letter words are allowed.
const PRIVILEGED: [&str; 4] = ["dump", "wchc", "wchp", "srst"];

/// The names of a command, the main one first, and its fields.
type Command = (&'static [&'static str], fn(&Host) -> Value);

static COMMANDS: [Command; 16] = [
    (&["configuration", "conf", "config"], configuration),
    (&["connections", "cons"], connections),
    (&["dump"], ephemerals),
    (&["environment", "env", "envi"], |_| json!({ "zookeeper.version": VERSION })),
    (&["is_read_only", "isro"], |host| json!({ "read_only": words::role(host) == "read-only" })),
    (&["leader", "lead"], leader),
    (&["monitor", "mntr"], |host| Value::from_iter(figures(host))),
    (&["ruok"], |_| json!({})),
    (&["server_stats", "srvr"], server_stats),
    (&["stat_reset", "srst"], reset),
    (&["stats", "stat"], |host| {
        Value::from_iter(fields(server_stats(host)).chain(fields(connections(host))))
    }),
    (&["voting_view"], voting_view),
    (&["watch_summary", "wchs"], watch_summary),
    (&["watches", "wchc"], |host| json!({ "session_id_to_watched_paths": grouped(watches(host)) })),
    (&["watches_by_path", "wchp"], watches_by_path),
    (&["zabstate"], zab_state),
];

pub(crate) async fn serve(listener: TcpListener, host: Arc<Host>) {
    let routes = Router::new()
        .route("/commands", get(index))
        .route("/commands/", get(index))
        .route("/commands/{name}", get(command))
        .route("/metrics", get(metrics))
        .layer(axum::middleware::from_fn(synod_http::contain_panics));
    let routes = routes.with_state(host.clone());

    // The ports of a `zoo.cfg` serve everyone, as ZooKeeper does.
    let admit = move |source| {
        let admitted = match host.settings.is_under_zoo_cfg() {
            true => Ok(()),
            false => host.http.security().plain_access().admit(|| source),
        };
        std::future::ready(admitted.map_err(|stranger| stranger.to_string()))
    };
    synod_net::http::serve_admitting(listener, MAX_CONNECTIONS, Some(IDLE_TIMEOUT), admit, routes)
        .await;
}

async fn index() -> Html<String> {
    let link = |name| format!("<a href=\"/commands/{name}\">{name}</a><br/>\n");
    Html(COMMANDS.iter().map(|(names, _)| link(names[0])).collect())
}

async fn command(State(host): State<Arc<Host>>, Path(name): Path<String>) -> impl IntoResponse {
    let found = COMMANDS.iter().find(|(names, _)| names.contains(&&*name));
    let names = found.map_or(&[][..], |(names, _)| names);
    let forbidden =
        names.iter().find(|word| PRIVILEGED.contains(word) && !words::is_listed(&host, word));
    let is_closed = *host.mode.borrow() == Mode::Closed;
    let refusal = |status, why: String| (status, json!({ "error": why }));
    let (status, answer) = match (found, forbidden) {
        (None, _) => refusal(
            StatusCode::NOT_FOUND,
            format!("synod has no command {name}; /commands lists all"),
        ),
        (_, Some(word)) => {
            refusal(StatusCode::FORBIDDEN, format!("{word} is not in 4lw.commands.whitelist"))
        }
        _ if is_closed && !ALWAYS.contains(&names[0]) => {
            refusal(StatusCode::SERVICE_UNAVAILABLE, NOT_SERVING.into())
        }
        (Some((_, run)), None) => (StatusCode::OK, run(&host)),
    };

    let mut all = Map::from_iter(fields(json!({ "command": names.first(), "error": null })));
    all.extend(fields(answer));
    let text = format!("{}\n", Value::Object(all));
    (status, [(CONTENT_TYPE, "application/json")], text)
}

async fn metrics(State(host): State<Arc<Host>>) -> String {
    let numbers = figures(&host).into_iter().filter(|(_, value)| value.is_number());
    numbers.map(|(name, value)| format!("# TYPE {name} gauge\n{name} {value}\n")).collect()
}

fn fields(object: Value) -> impl Iterator<Item = (String, Value)> {
    let Value::Object(fields) = object else { unreachable!("every command returns an object") };
    fields.into_iter()
}

fn server_stats(host: &Host) -> Value {
    let figures = Value::from_iter(figures(host));
    let same = "packets_sent packets_received outstanding_requests server_state min_latency avg_latency max_latency uptime";
    let mut stats = Value::from_iter(same.split(' ').map(|name| (name, figures[name].clone())));
    stats["num_alive_client_connections"] = figures["num_alive_connections"].clone();
    stats["last_processed_zxid"] = json!(host.shared.lock().server.state().zxid);
    json!({
        "version": VERSION,
        "read_only": figures["server_state"] == "read-only",
        "server_stats": stats,
        "node_count": figures["znode_count"],
    })
}

fn reset(host: &Host) -> Value {
    host.shared.lock().server.counters = Counters::default();
    json!({})
}

fn configuration(host: &Host) -> Value {
    let port = host.address().and_then(|address| address.rsplit(':').next()?.parse::<u16>().ok());
    json!({
        "client_port": port,
        "data_dir": host.file.dir.to_string_lossy(),
        "data_log_dir": host.file.dir.to_string_lossy(),
        "max_client_cnxns": host.settings.max_connections_per_address,
        "min_session_timeout": host.settings.min_session_timeout_ms,
        "max_session_timeout": host.settings.max_session_timeout_ms,
        "server_id": server_id(host.file.id),
    })
}

/// The inverse of [`node_id`].
fn server_id(node: u64) -> u64 {
    if node == node_id(0).0 { 0 } else { node }
}

/// The connections of all ports are in one list.
fn connections(host: &Host) -> Value {
    let Inner { server, clients } = &*host.shared.lock();
    let described = clients.iter().filter_map(|(id, client)| {
        let info = server.describe(*id)?;
        Some(json!({
            "remote_socket_address": client.address.to_string(),
            "outstanding_requests": info.queued,
            "packets_received": info.received,
            "packets_sent": info.received.saturating_sub(info.queued as u64),
            "session_id": info.session,
            "session_timeout": info.timeout_ms,
        }))
    });
    json!({ "connections": Value::from_iter(described), "secure_connections": [] })
}

fn ensemble(host: &Host) -> Ensemble {
    Ensemble::of(&host.shared.lock().server.state().tree)
}

fn leader(host: &Host) -> Value {
    let leader = host.shared.log().status().log.leader;
    let id = leader.map(|node| server_id(node.0));
    let address = id.and_then(|id| ensemble(host).members.remove(&id)).map(|member| member.host);
    json!({
        "is_leader": leader == Some(host.file.id()),
        "leader_id": id.map_or(json!(-1), Value::from),
        "leader_ip": address.unwrap_or_default(),
    })
}

fn voting_view(host: &Host) -> Value {
    let voters = ensemble(host).members.into_iter().filter(|(_, member)| !member.is_observer);
    let views = voters.map(|(id, member)| {
        let view = json!({
            "server_addresses": [format!("{}:{}", member.host, member.quorum_port)],
            "election_addresses": [member.election_address()],
            "client_address": member.client,
            "learner_type": "participant",
        });
        (id.to_string(), view)
    });
    json!({ "current_config": Value::from_iter(views) })
}

/// The phase in ZAB's terms, whichever log runs.
fn zab_state(host: &Host) -> Value {
    let (is_voting, phase) = match words::role(host) {
        "standalone" => (false, ""),
        "leader" | "follower" => (true, "broadcast"),
        "observer" => (false, "broadcast"),
        _ => (false, "election"),
    };
    json!({ "voting": is_voting, "zabstate": phase })
}

fn ephemerals(host: &Host) -> Value {
    let state = host.shared.lock().server.state().clone();
    let owned = state
        .sessions
        .keys()
        .flat_map(|id| state.tree.ephemerals_of(*id).map(|path| (*id, path.to_string())));
    json!({ "session_id_to_ephemeral_paths": grouped(owned) })
}

/// The session and the path of every watch at this server.
fn watches(host: &Host) -> Vec<(i64, String)> {
    let Inner { server, clients } = &*host.shared.lock();
    let all = clients.keys().filter_map(|id| Some((*id, server.describe(*id)?.session)));
    all.flat_map(|(id, session)| server.watched_by(id).map(move |path| (session, path.into())))
        .collect()
}

fn watches_by_path(host: &Host) -> Value {
    let by_path = watches(host).into_iter().map(|(session, path)| (path, session));
    json!({ "path_to_session_ids": grouped(by_path) })
}

fn watch_summary(host: &Host) -> Value {
    let Inner { server, clients } = &*host.shared.lock();
    let all = clients.keys().flat_map(|id| server.watched_by(*id).map(move |path| (id, path)));
    let (connections, paths): (BTreeSet<&_>, BTreeSet<&str>) = all.unzip();
    json!({ "num_connections": connections.len(), "num_paths": paths.len(), "num_total_watches": server.watch_count() })
}

fn grouped<K: Ord, V>(pairs: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, Vec<V>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    pairs.into_iter().for_each(|(key, value)| groups.entry(key).or_default().push(value));
    groups
}
