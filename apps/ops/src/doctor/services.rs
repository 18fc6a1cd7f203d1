//! Checks from what nodes report about their services.

use std::collections::BTreeMap;

use synod_lifecycle::{NodeHealth, Problem, Severity};

use super::Examined;
use crate::finding::Finding;

/// The name under which a node reports problems that belong to no service.
pub(super) const CLUSTER: &str = "cluster";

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
