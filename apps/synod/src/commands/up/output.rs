//! The output of `synod up`: tables and example commands, or one JSON object per event.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};
use synod_cli::outln;
use synod_cli::output::table;
use synod_cli::program::{program, shell_quote};
use synod_cluster::config::{Cluster, Node, TlsSettings};
use synod_cluster::processes::{Ended, Processes};
use synod_cluster::{discovery, layout};
use synod_serve::Service;
use synod_tls::Files;

/// The pids of the running nodes, by node id.
pub(super) type Pids = BTreeMap<u64, u32>;

pub(super) fn started_as_json(cluster: &Cluster, pids: &Pids, dir: &Path) -> Value {
    let nodes = cluster.nodes.iter().map(|node| {
        json!({
            "node": node.id,
            "pid": pids.get(&node.id),
            "client": node.client,
            "peer": node.peer,
            "http": node.http,
            "log": layout::log_file(dir, node.id),
        })
    });
    json!({
        "event": "started",
        "cluster": format!("{:016x}", cluster.cluster),
        "engine": cluster.engine,
        "services": services(cluster, dir).iter().map(|service| service.name).collect::<Vec<_>>(),
        "dir": dir,
        "nodes": nodes.collect::<Vec<_>>(),
    })
}

pub(super) fn show_cluster(cluster: &Cluster, pids: &Pids, dir: &Path) {
    let count = cluster.nodes.len();
    let engine = cluster.engine;
    outln!("cluster {:016x}, {count} nodes on {engine}, in {}\n", cluster.cluster, dir.display());
    let scheme = if cluster.tls.is_some() { "https" } else { "http" };
    let mut table = table(&["node", "pid", "clients", "metrics and health", "log"]);
    for node in &cluster.nodes {
        let pid = pids.get(&node.id).map_or("-".to_owned(), u32::to_string);
        let http = node.http.as_ref().map_or("-".to_owned(), |http| format!("{scheme}://{http}"));
        let log = layout::log_file(dir, node.id).display().to_string();
        table.add_row([node.id.to_string(), pid, node.client.clone(), http, log]);
    }
    outln!("{table}\n");
}

/// Prints example commands for this cluster.
pub(super) fn show_how_to_use(leader: u64, cluster: &Cluster, pids: &Pids, dir: &Path) {
    let strong = anstyle::Style::new().bold();
    let at = match reached_by_default(dir) {
        true => String::new(),
        false => format!(" --cluster {}", shell_quote(&dir.join(layout::CLUSTER_FILE))),
    };
    outln!("ready: node {leader} leads. In another terminal:\n");
    for line in ["kv put greeting hello", "kv get greeting", "status"] {
        outln!("  {strong}{} {line}{at}{strong:#}", program());
    }
    let https = cluster.nodes.iter().filter_map(|node| node.http.as_ref());
    let tries = services(cluster, dir).into_iter().flat_map(|service| service.tries);
    // Each example uses a different node, since any node answers.
    for ((path, body), http) in tries.zip(https.cycle()) {
        outln!(
            "  {strong}{}{strong:#}",
            secured(cluster, format!("curl http://{http}/{path} -d '{body}'"))
        );
    }
    let http = cluster.nodes.iter().find_map(|node| node.http.as_deref()).unwrap_or_default();
    for hint in services(cluster, dir).into_iter().flat_map(|service| service.hints) {
        let hint = hint.replace("{http}", http).replace("{synod}", program());
        outln!("  {strong}{}{strong:#}", secured(cluster, hint.replace("{cluster}", &at)));
    }
    if let Some(pid) = pids.get(&leader)
        && pids.len() > 2
    {
        outln!("  {strong}kill -9 {pid}{strong:#}    the leader dies, writes go on");
    }
}

/// Adapts an example command to TLS, if the cluster uses it.
fn secured(cluster: &Cluster, line: String) -> String {
    let Some(Files { ca, own: Some((cert, key)), .. }) =
        cluster.tls.as_ref().map(TlsSettings::files)
    else {
        return line;
    };
    let line = line.replace("http://", "https://").replace("webhdfs://", "swebhdfs://");
    line.replace(
        "curl ",
        &format!(
            "curl --cacert {} --cert {} --key {} ",
            shell_quote(&ca),
            shell_quote(&cert),
            shell_quote(&key)
        ),
    )
}

/// The hosted services, according to the first node's file.
fn services(cluster: &Cluster, dir: &Path) -> Vec<Service> {
    let first = cluster.nodes.first().map(|node| Node::read(&layout::node_file(dir, node.id)));
    let Some(Ok(node)) = first else { return Vec::new() };
    node.services.names().filter_map(Service::named).collect()
}

pub(super) fn show_how_to_stop(dir: &Path) {
    let at = match reached_by_default(dir) {
        true => String::new(),
        false => format!(" --dir {}", shell_quote(dir)),
    };
    outln!("\n`{} down{at}` stops the cluster; `up` starts it again with its data.", program());
}

fn reached_by_default(dir: &Path) -> bool {
    discovery::is_default(&dir.join(layout::CLUSTER_FILE))
}

pub(super) fn ended_as_json(ended: &Ended, nodes: &Processes) -> Value {
    json!({
        "event": "ended",
        "node": ended.node,
        "pid": ended.pid,
        "how": ended.how,
        "restarted": nodes.pid(ended.node),
        "running": nodes.len(),
        "nodes": nodes.started(),
    })
}

/// Prints the JSON event of a node's exit as text.
pub(super) fn show_ended(event: &Value) {
    let yellow = anstyle::AnsiColor::Yellow.on_default();
    let (node, pid) = (&event["node"], &event["pid"]);
    let how = event["how"].as_str().unwrap_or_default();
    outln!("{yellow}node {node} (pid {pid}) ended: {how}{yellow:#}");
    match event["restarted"].as_u64() {
        Some(pid) => outln!("node {node} runs again, pid {pid}"),
        None => outln!("{} of {} nodes run", event["running"], event["nodes"]),
    }
}

/// The pids in a `started` event.
pub(super) fn pids(event: &Value) -> Pids {
    let nodes = event["nodes"].as_array().map_or(&[][..], Vec::as_slice);
    let pid = |node: &Value| Some((node["node"].as_u64()?, node["pid"].as_u64()? as u32));
    nodes.iter().filter_map(pid).collect()
}
