//! The output of `synod up`: the console's address and example commands, or one JSON object per event.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::path::Path;

use serde_json::json;
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_cli::program::{program, shell_quote};
use synod_cluster::config::{AUTH, Cluster, Node};
use synod_cluster::event::{EndedNode, Event, StartedNode};
use synod_cluster::processes::{Ended, Processes};
use synod_cluster::{discovery, layout};
use synod_engine::SmallMap;
use synod_host::{SERVICES, Service};

use super::guide::{Guide, MAX_ROWS, rows};

/// The pids of the running nodes, by node id.
pub(super) type Pids = SmallMap<u64, u32>;

pub(super) fn print_event(event: &Event) {
    print_json(&json!(event));
}

pub(super) fn started(cluster: &Cluster, pids: &Pids, dir: &Path) -> Event {
    let nodes = cluster.nodes.iter().map(|node| {
        let mut ports = BTreeMap::<String, BTreeMap<_, _>>::new();
        if let Ok(file) = Node::read(&layout::node_file(dir, node.id)) {
            for profile in file.services.profiles() {
                let addresses = profile.addresses(&file).unwrap_or_default();
                for (port, address) in profile.ports.iter().zip(addresses) {
                    let of_service = ports.entry(profile.name.into()).or_default();
                    of_service.insert(port.name.into(), address.announced);
                }
            }
        }
        StartedNode {
            node: node.id,
            pid: pids.get(&node.id).copied(),
            client: node.client.clone(),
            peer: node.peer.clone(),
            http: node.http.clone(),
            log: layout::log_file(dir, node.id),
            ports,
        }
    });
    Event::Started {
        cluster: format!("{:016x}", cluster.cluster),
        engine: cluster.engine,
        services: services(cluster, dir).iter().map(|service| service.name.into()).collect(),
        dir: dir.into(),
        nodes: nodes.collect(),
    }
}

pub(super) fn show_cluster(cluster: &Cluster, dir: &Path) {
    outln!("{}", headline(cluster, dir));
}

fn headline(cluster: &Cluster, dir: &Path) -> String {
    let (count, engine) = (cluster.nodes.len(), cluster.engine);
    let nodes = if count == 1 { "node" } else { "nodes" };
    format!("cluster {:016x}, {count} {nodes} on {engine}, in {}", cluster.cluster, dir.display())
}

/// Prints the console's address and example commands for this cluster, and `how_to_stop` last.
/// A terminal gets a summary if the whole text would not fit on one screen.
pub(super) async fn show_how_to_use(
    leader: u64,
    unrestored: &[String],
    cluster: &Cluster,
    pids: &Pids,
    dir: &Path,
    how_to_stop: &str,
) {
    // The guide's examples would be refused.
    if !unrestored.is_empty() {
        let names = unrestored.join(" and ");
        let file = shell_quote(&dir.join(layout::CLUSTER_FILE));
        outln!(
            "started: node {leader} leads, and {names} will serve once the restore is finished:"
        );
        outln!("  {} restore BACKUP --into {file}\n\n{how_to_stop}", program());
        return;
    }

    let names: Vec<_> = services(cluster, dir).iter().map(|service| service.name).collect();
    let ready =
        format!("ready: node {leader} leads, and the cluster serves {}\n", names.join(", "));

    let mut closing = Vec::new();
    let absent = SERVICES.iter().map(|service| service.name);
    let absent: Vec<_> = absent.filter(|name| *name != AUTH && !names.contains(name)).collect();
    if !absent.is_empty() {
        closing.push(format!("`up all` also starts {}.", absent.join(", ")));
    }
    closing.extend(crate::features::missing_services_note());
    if let Some(pid) = pids.get(&leader).filter(|_| pids.len() > 2) {
        closing.push(format!("`kill -9 {pid}` kills the leader, and writes continue."));
    }
    closing.push(how_to_stop.to_owned());

    let guide = Guide::of(cluster, dir).await;
    let mut body = guide.full();
    if io::stdout().is_terminal() {
        // The headline was printed before the cluster was ready, and shares the screen.
        let used_rows = rows(&[headline(cluster, dir), ready.clone()]) + rows(&closing);
        let free_rows = MAX_ROWS.saturating_sub(used_rows);
        if rows(&body) > free_rows {
            body = guide.summary(free_rows);
        }
    }

    outln!("{ready}");
    for line in body.iter().chain(&closing) {
        outln!("{line}");
    }
}

/// Prints all addresses, keys and example commands of this cluster.
pub(super) async fn show_guide(cluster: &Cluster, dir: &Path) {
    for line in Guide::of(cluster, dir).await.full() {
        outln!("{line}");
    }
}

/// The hosted services, according to the first node's file.
pub(super) fn services(cluster: &Cluster, dir: &Path) -> Vec<Service> {
    let first = cluster.nodes.first().map(|node| Node::read(&layout::node_file(dir, node.id)));
    let Some(Ok(node)) = first else { return Vec::new() };
    node.services.names().filter_map(Service::named).collect()
}

/// The last line for a detached cluster.
pub(super) fn how_to_stop(dir: &Path) -> String {
    let at = match reached_by_default(dir) {
        true => String::new(),
        false => format!(" --dir {}", shell_quote(dir)),
    };
    format!("`{} down{at}` stops the cluster; `up` starts it again with its data.", program())
}

pub(super) fn reached_by_default(dir: &Path) -> bool {
    discovery::is_default(&dir.join(layout::CLUSTER_FILE))
}

pub(super) fn ended(ended: &Ended, nodes: &Processes) -> EndedNode {
    EndedNode {
        node: ended.node,
        pid: ended.pid,
        how: ended.how.clone(),
        restarted: nodes.pid(ended.node),
        running: nodes.len(),
        nodes: nodes.started(),
    }
}

pub(super) fn show_ended(EndedNode { node, pid, how, restarted, running, nodes }: &EndedNode) {
    let yellow = anstyle::AnsiColor::Yellow.on_default();
    outln!("{yellow}node {node} (pid {pid}) ended: {how}{yellow:#}");
    match restarted {
        Some(pid) => outln!("node {node} runs again, pid {pid}"),
        None => outln!("{running} of {nodes} nodes run; another `up` starts the rest"),
    }
}

/// Reports a node that was started again on request.
pub(super) fn show_restarted(node: u64, pid: u32, json: bool) {
    if json {
        print_event(&Event::Restarted { node, pid });
    } else {
        outln!("node {node} runs again, pid {pid}");
    }
}

/// Reports a node that stays down because it is no member.
pub(super) fn show_removed(node: u64, json: bool) {
    if json {
        print_event(&Event::Removed { node });
    } else {
        outln!(
            "node {node} was removed and stays down; before adding it again, run `synod repair \
             --force` on its directory and set `join = true` in its file"
        );
    }
}
