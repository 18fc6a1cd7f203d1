//! The question about a blocked port, which `doctor` must name.
//!
//! The ports are those on which the processes listen, so a new one is asked without being listed.

use std::process::Command;

use super::namespace::is_isolated;
use super::outside::{Outside, open_ports};
use super::{free_ports, profiles};
use crate::cluster::{Cluster, run, until};
use crate::operations::site::{Site, ensure, eventually};

/// Lets routing rules precede the delivery to local addresses.
const SETUP: &str =
    "ip rule add pref 9 lookup local && ip rule del pref 0 && ip rule add pref 1 dport 1 prohibit";

/// Adds (`add`) or deletes (`del`) the rules that block these ports.
fn change_rules(verb: &str, ports: &[u16]) {
    for port in ports {
        let words = format!("rule {verb} pref 1 dport {port} prohibit");
        run(Command::new("ip").args(words.split(' '))).expect_code(0);
    }
}

fn port_of(address: &str) -> u16 {
    address.rsplit_once(':').unwrap().1.parse().unwrap()
}

/// Waits until `doctor` names exactly these ports as unreachable.
async fn doctor_names(site: &Site, ports: &[u16]) {
    eventually(async || {
        let findings = site.doctor().await.join("\n");
        let is_named = |port: &u16| findings.contains(&format!(":{port}, cannot be reached"));
        let count = findings.matches(", cannot be reached").count();
        ensure(ports.iter().all(is_named) && count == ports.len(), || {
            format!("the ports {ports:?} are blocked, and doctor says: {findings}")
        })
    })
    .await;
}

pub(super) async fn blocked_ports() {
    if !is_isolated(SETUP, "a firewall needs a network namespace and `ip rule`") {
        return;
    }
    // The users need TLS, and have no port of their own.
    let services =
        Vec::from_iter(profiles().map(|profile| profile.name).filter(|name| *name != "auth"));
    let cluster =
        Cluster::start_with(2, &format!("services = {services:?}\n{}", free_ports())).await;
    let site = Site { cluster, members: [1, 2].into() };
    let outside = Outside::start(&site.cluster).await;
    // Workers are the last to open their ports.
    eventually(async || {
        let workers = site.attempt("job workers --json --run-on cluster").await.out;
        ensure(workers.lines().count() == 3, || workers)
    })
    .await;

    let file = synod_cluster::config::Cluster::read(&site.cluster.path("cluster.toml")).unwrap();
    let peers = Vec::from_iter(file.nodes.iter().map(|node| port_of(&node.peer)));
    let shared = [port_of(&site.cluster.clients[1]), port_of(&site.cluster.https[1])];
    // No firewall lies between an agent and its executors, which use loopback.
    let read = || std::fs::read_to_string(site.dir(2).join("agent/port"));
    let executors: u16 = until("the agent listens", async || read().ok()?.parse().ok()).await;
    let processes = [site.cluster.pid(2), outside.disk.pid(), outside.worker.pid()];
    let mut own = processes.map(open_ports).concat();
    own.retain(|port| !shared.contains(port) && !peers.contains(port) && *port != executors);

    // A node announces its services' ports at its HTTP port, so these are blocked separately.
    for ports in [&own[..], &shared[..]] {
        change_rules("add", ports);
        doctor_names(&site, ports).await;
        change_rules("del", ports);
    }
    change_rules("add", &peers);
    site.doctor_finds(&["problem", "has no leader"]).await;
}
