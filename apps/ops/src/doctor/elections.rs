//! Detects elections during an examination. Only a service's leader reports problems such as lost
//! files, so the service looks healthy if its nodes are asked between two leaders.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use synod_cli::target::Target;
use synod_http::status::{ServiceStatus, Status};

use super::Examined;
use super::report::ELECTION;
use crate::finding::Finding;
use crate::http::get_json;
use crate::survey::Survey;

/// Asks the nodes again, and returns the services whose leadership has changed since `survey`.
pub(super) async fn since(target: &Target, survey: &Survey) -> BTreeSet<String> {
    let requests =
        survey.nodes.iter().map(|node| get_json::<Status>(target, &node.address, "/status"));
    let answers = join_all(requests).await;

    let mut services = BTreeSet::new();
    for (node, answer) in survey.nodes.iter().zip(answers) {
        // A node that stopped before its report is named by another check.
        if let Ok(status) = answer {
            services.extend(between(&node.status, &status));
        }
    }
    services
}

/// The services whose leadership differs between two statuses of one node.
pub(super) fn between(before: &Status, after: &Status) -> BTreeSet<String> {
    // A leader may have been elected again. Terms without a leader do not count.
    let leadership = |ServiceStatus { log, .. }: &ServiceStatus| Some((log.leader?, log.term));
    let changed = before.services.iter().filter(|(name, service)| {
        after.services.get(name.as_str()).and_then(leadership) != leadership(service)
    });
    changed.map(|(name, _)| name.clone()).collect()
}

/// Warns of each service that had an election.
pub(super) fn findings(examined: &Examined) -> Vec<Finding> {
    let warning = |name: &String| {
        let what = format!("{name} had an election meanwhile, so its problems may be missing here");
        Finding::warning(what, "ask again; if this persists, raise the election timeouts")
            .of_service(name)
            .of_kind(ELECTION)
    };
    examined.elections.iter().map(warning).collect()
}
