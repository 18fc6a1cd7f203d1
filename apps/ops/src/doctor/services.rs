//! Checks from what nodes report about their services and about their connections to each other.

use std::collections::BTreeMap;

use synod_http::Unreachable;
use synod_lifecycle::{NodeHealth, Problem, Severity};

use super::Examined;
use crate::finding::Finding;

/// The name under which a node reports problems that belong to no service.
pub(super) const CLUSTER: &str = "cluster";

/// Members that run can reach each other's ports, and those of processes outside the members.
pub(super) fn connections(Examined { survey, unreachable, .. }: &Examined) -> Vec<Finding> {
    let mut sources = BTreeMap::<_, (Vec<String>, &str)>::new();
    for (from, Unreachable { node, port, address, error, only_for_clients, is_outside, .. }) in
        unreachable
    {
        let mut peers = survey.nodes.iter().flat_map(|node| &node.status.peers);
        let name = if *is_outside {
            format!("the port of {port}")
        } else if survey.node(*node).is_some()
            || peers.any(|peer| peer.node == *node && peer.connected)
        {
            format!("the `{port}` port of node {node}")
        } else {
            // The check of the members reports a node that is down.
            continue;
        };
        let entry = sources.entry((node, name, address, *only_for_clients));
        entry.or_insert((Vec::new(), error)).0.push(from.to_string());
    }
    let findings =
        sources.into_iter().map(|((_, name, address, only_for_clients), (sources, error))| {
            let what = format!(
                "{name}, {address}, cannot be reached from node {}: {error}",
                sources.join(", ")
            );
            match only_for_clients {
                true => {
                    Finding::warning(what, "only clients need this port: check that they reach it")
                }
                false => Finding::problem(what, "nodes need this port: open it in the firewall"),
            }
        });
    findings.collect()
}

/// Builds a check for the cluster and for each service, from the problems that nodes report.
pub(super) fn problems(
    Examined { healths, uncompared, .. }: &Examined,
) -> BTreeMap<&str, Vec<Finding>> {
    let reported =
        NodeHealth::problems(healths.iter().filter_map(|(_, health)| health.as_ref().ok()));
    let checks = reported.into_iter().map(|(name, problems)| {
        (name, problems.into_iter().map(|problem| finding(name, problem)).collect())
    });
    let mut checks: BTreeMap<_, Vec<_>> = checks.collect();
    for (node, health) in healths {
        if let Err(why) = health {
            let what = format!("node {node} does not report on its services: {why}");
            let advice = "problems of its services may be missing here";
            checks.entry(CLUSTER).or_default().push(Finding::warning(what, advice));
        }
    }
    for finding in uncompared {
        checks.entry(CLUSTER).or_default().push(finding.clone());
    }
    checks
}

fn finding(service: &str, problem: &Problem) -> Finding {
    let finding = match problem.severity {
        Severity::Warning => Finding::warning(problem, &problem.advice),
        _ => Finding::problem(problem, &problem.advice),
    };
    finding.of_service(service).of_kind(&problem.kind)
}
