//! Checks that the published addresses are reached: by the members, and by a client on this machine.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use synod_cli::target::Target;
use synod_http::{PublishedPort, Unreachable, probe_ports};
use synod_tls::Connector;

use super::Examined;
use crate::finding::Finding;
use crate::http::get_json;
use crate::survey::Survey;

const REFUSED_ADVICE: &str = "give that process a certificate for this address; a machine from \
    `synod join` gets one if you stop it, and run that command with a token and --address";

/// Connects to every port that the nodes publish to clients.
pub(super) async fn probe(target: &Target, survey: &Survey) -> Vec<Unreachable> {
    let lists = survey
        .nodes
        .iter()
        .map(|node| get_json::<Vec<PublishedPort>>(target, &node.address, "/health/addresses"));
    // A node that refuses this route also refuses `/machine`, which is reported.
    let ports = join_all(lists).await.into_iter().flatten().flatten().collect();

    // Only a cluster's file guarantees that all ports have this command's TLS. Under etcd's flags they need not.
    let connector =
        if target.cluster.is_some() { Connector::current() } else { Connector::default() };
    connector.scope(probe_ports(ports)).await
}

fn name_of(Unreachable { node, port, is_outside, .. }: &Unreachable) -> String {
    if *is_outside {
        format!("the port of {port}")
    } else {
        format!("the `{port}` port of node {node}")
    }
}

/// Members that run can reach each other's ports, and those of processes outside the members. This
/// machine can reach those of clients.
pub(super) fn connections(examined: &Examined) -> Vec<Finding> {
    let Examined { survey, unreachable, unreachable_here, .. } = examined;
    let mut sources = BTreeMap::<_, (Vec<String>, &Unreachable)>::new();
    for (from, port) in unreachable {
        let mut peers = survey.nodes.iter().flat_map(|node| &node.status.peers);
        let is_running = survey.node(port.node).is_some()
            || peers.any(|peer| peer.node == port.node && peer.connected);

        // The check of the members reports a node that is down.
        if port.is_outside || is_running {
            let entry = sources.entry((port.node, name_of(port), &port.address));
            entry.or_insert((Vec::new(), port)).0.push(from.to_string());
        }
    }

    let mut findings = Vec::new();
    for ((_, name, address), (sources, port)) in &sources {
        let (sources, error) = (sources.join(", "), &port.error);
        let what = format!("{name}, {address}, cannot be reached from node {sources}: {error}");
        findings.push(if port.is_refused {
            Finding::problem(what, REFUSED_ADVICE)
        } else if port.only_for_clients {
            Finding::warning(what, "only clients need this port: check that they reach it")
        } else {
            Finding::problem(
                what,
                "nodes need this port: correct the address, or open it in the firewall",
            )
        });
    }

    let is_reported =
        |port: &Unreachable| sources.keys().any(|(.., known)| **known == port.address);
    for port in unreachable_here.iter().filter(|port| !is_reported(port)) {
        let Unreachable { address, error, .. } = port;
        let what =
            format!("a client on this machine cannot use {}, {address}: {error}", name_of(port));

        // A wrong certificate fails everywhere, but a firewall may admit the real clients.
        findings.push(if port.is_refused {
            Finding::problem(what, REFUSED_ADVICE)
        } else {
            Finding::warning(
                what,
                "clients are sent to this address: check the firewall, NAT and DNS",
            )
        });
    }
    findings
}
