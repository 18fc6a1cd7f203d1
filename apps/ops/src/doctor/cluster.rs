//! Checks of the cluster: membership, leaders, links between peers, and lag.

use std::collections::BTreeSet;

use synod_cli::hosting::joined_folder;
use synod_cli::program::shell_quote;
use synod_engine::NodeId;
use synod_http::status::{Member, Peer, Status};
use synod_lifecycle::{Problem, Severity};
use synod_runtime::Founding;

use super::ensemble::{ADMIT, CONNECT, NO_MAJORITY, START};
use super::report::{NO_LEADER, NODE_CUT_OFF, NODE_DOWN};
use super::{Examined, majority};
use crate::finding::{self, Finding};
use crate::survey::{Node, Survey};

/// Every member responds, has the admitted incarnation, and hosts every service.
pub(super) fn members(examined: &Examined) -> Vec<Finding> {
    let Examined { survey, ensemble, .. } = examined;
    if ensemble.is_waiting(survey) {
        return statuses(survey).filter_map(|status| ensemble.waiting(status.node)).collect();
    }
    if survey.members.is_empty() {
        let advice =
            "name members in --cluster; a node with `join = true` waits for `synod members add`";
        return vec![Finding::problem("no responding node knows the members", advice)];
    }
    let mut findings: Vec<_> =
        survey.members.iter().filter_map(|listed| member(examined, listed)).collect();
    let is_member = |node: &Status| survey.members.iter().any(|member| member.node == node.node);
    let non_members = statuses(survey).filter(|node| !is_member(node));
    findings.extend(non_members.map(|node| {
        let what = format!("node {} is running but is not a member", node.node);
        Finding::warning(
            what,
            ensemble.advice("add it with `synod members add`, or stop it", ADMIT),
        )
    }));
    findings.extend(foreign_non_members(examined));
    let voters = survey.members.iter().filter(|member| member.seat != "learner");
    findings.extend(finding::voters(voters.count()));
    findings.extend(automatic_founding(examined));
    findings
}

fn how_to_start(examined: &Examined) -> String {
    match (&examined.up_dir, joined_folder()) {
        // Without the directory, `synod up` would found another cluster wherever the reader is.
        (Some(dir), _) => format!("start it, with `synod up --dir {}`", shell_quote(dir)),
        (None, Some(_)) => "start it, with `synod join` on its machine".into(),
        (None, None) => "start it, in a local cluster with `synod up`".into(),
    }
}

fn how_to_replace() -> &'static str {
    match joined_folder() {
        Some(_) => "let a new machine join with --replace",
        None => "`synod members replace` it",
    }
}

fn automatic_founding(Examined { hosts, ensemble, .. }: &Examined) -> Option<Finding> {
    let hosts = hosts.iter().filter(|host| host.machine.founds_when_empty);
    let nodes = Vec::from_iter(hosts.map(|host| format!("node {}", host.node))).join(", ");
    let what = format!(
        "{} is set on {nodes}: nodes that start without their data found an empty cluster",
        Founding::VARIABLE
    );
    // `zookeeper serve` sets the variable itself, because ZooKeeper has no step for a founding.
    (!nodes.is_empty() && !ensemble.exists())
        .then(|| Finding::warning(what, "remove the variable, unless the data may be lost"))
}

/// The addresses of no member at which another cluster answers.
fn foreign_non_members(Examined { survey, ensemble, .. }: &Examined) -> Vec<Finding> {
    // A server that waits to join an ensemble only seems to belong to another cluster.
    if ensemble.exists() {
        return Vec::new();
    }
    let is_of_member =
        |address| survey.members.iter().any(|member| member.http.as_ref() == Some(address));
    let foreign = survey.silent.iter().filter(|(address, _)| survey.foreign.contains(address));
    let findings = foreign.filter(|(address, _)| !is_of_member(*address)).map(|(address, why)| {
        let advice = "remove this address from the cluster's file, or from --cluster";
        Finding::warning(format!("{address}: {why}"), advice)
    });
    findings.collect()
}

fn member(examined: &Examined, member: &Member) -> Option<Finding> {
    let Examined { survey, healths, local, ensemble, .. } = examined;
    let id = member.node;
    if let Some(waiting) = ensemble.waiting(id) {
        return Some(waiting);
    }
    if let Some(reason) = examined.without_volume.get(&id) {
        let what = format!("node {id} does not serve: {reason}");
        return Some(Finding::problem(what, majority::MOUNT).of_kind(NODE_DOWN));
    }
    let Some(status) = survey.node(id) else {
        let silence = member.http.as_ref().and_then(|address| survey.silent.get_key_value(address));
        let what = match silence {
            Some((address, why)) => format!("node {id} does not answer at {address}: {why}"),
            None => format!("node {id} cannot be queried: its HTTP address is unknown"),
        };
        let is_foreign = silence.is_some_and(|(address, _)| survey.foreign.contains(address));
        let mut peers = statuses(survey).flat_map(|status| &status.peers);
        let mut healths = healths.iter().filter_map(|(_, health)| health.as_ref().ok());
        return Some(match peers.any(|peer| peer.node == id && peer.connected) {
            false if is_foreign && !ensemble.exists() => {
                let advice = "clients without this cluster's file may write to the other one; stop \
                              that node, and start the member with its own directory";
                Finding::problem(what, advice).of_kind(NODE_DOWN)
            }
            false if healths.any(|health| health.cluster.is_restarting(NodeId(id))) => {
                let what = format!("node {id} is down for a planned restart");
                Finding::warning(what, "start it; after ten minutes it counts as failed")
                    .of_kind(NODE_DOWN)
            }
            true => Finding::warning(
                what,
                "other nodes are connected to it; name its address in --cluster, or open its port",
            ),
            // A member cannot be replaced without a majority.
            false if majority::is_down(survey) => match local.damage_of(id) {
                Some(damage) => {
                    Finding::problem(format!("node {id} is down: {damage}"), &no_majority(examined))
                }
                None => Finding::problem(what, ensemble.advice(&how_to_start(examined), START)),
            }
            .of_kind(NODE_DOWN),
            false => Finding::problem(
                what,
                ensemble.advice(
                    &format!(
                        "{}; if it is lost for good, {}",
                        how_to_start(examined),
                        how_to_replace()
                    ),
                    START,
                ),
            )
            .of_kind(NODE_DOWN),
        });
    };
    if member.incarnation.as_ref().is_some_and(|admitted| *admitted != status.incarnation) {
        let what = format!("node {id} is refused: its directory is not the one that was admitted");
        let advice = ensemble.advice(
            "put the admitted directory back; if that is lost, use `synod members replace`",
            ADMIT,
        );
        return Some(Finding::problem(what, advice).of_kind(NODE_CUT_OFF));
    }
    let lacking = survey.services().into_iter().find(|name| !status.services.contains_key(*name));
    lacking.map(|name| {
        let what = format!("node {id} takes no part in the service {name}");
        Finding::warning(what, "add it to `services` in the node's file, and restart the node")
            .of_service(name)
    })
}

/// Every service has a leader.
pub(super) fn leaders(examined: &Examined) -> Vec<Finding> {
    let survey = &examined.survey;
    if examined.ensemble.is_waiting(survey) {
        return Vec::new();
    }
    let is_led = |name: &&str| {
        let leader = |status: &Status| status.services.get(*name)?.log.leader;
        statuses(survey).any(|status| leader(status).is_some())
    };
    let advice = &no_majority(examined);
    let unled = survey.services().into_iter().filter(|name| !is_led(name));
    let problems = unled.map(|name| {
        Finding::problem(format!("{name} has no leader"), advice)
            .of_service(name)
            .of_kind(NO_LEADER)
    });
    problems.chain(super::elections::findings(examined)).collect()
}

fn no_majority(Examined { survey, local, ensemble, without_volume, .. }: &Examined) -> String {
    if !without_volume.is_empty() {
        return majority::MOUNT.into();
    }
    if survey.has_tls_fault {
        return majority::TLS_FAULT.into();
    }
    let arbiters = survey.members.iter().filter(|member| member.seat == "arbiter");
    let usual = local.advice(&Vec::from_iter(arbiters.map(|member| member.node)));
    ensemble.advice(&usual, NO_MAJORITY).into()
}

/// Running nodes are connected to each other, and no node runs twice.
pub(super) fn links(Examined { survey, ensemble, .. }: &Examined) -> Vec<Finding> {
    let (mut apart, mut doubled) = (BTreeSet::new(), BTreeSet::new());
    for status in statuses(survey) {
        for &Peer { node, connected, doubled: is_doubled, .. } in &status.peers {
            if !connected && survey.node(node).is_some() {
                apart.insert((node.min(status.node), node.max(status.node)));
            }
            doubled.extend(is_doubled.then_some(node));
        }
    }
    let apart = apart.into_iter().map(|(one, other)| {
        let advice = "open the `peer` port between them; if one refuses the other, their logs say why. One \
                      whose directory was emptied needs it back, or else `join = true` and `synod members replace`";
        let advice = ensemble.advice(advice, CONNECT);
        Finding::problem(format!("nodes {one} and {other} are running but not connected"), advice).of_kind(NODE_CUT_OFF)
    });
    let doubled = doubled.into_iter().map(|node| {
        let what = format!("two processes run as node {node}: its directory was copied");
        Finding::problem(what, "stop the copy")
    });
    apart.chain(doubled).collect()
}

/// Every node answers a read in time. The number of missing entries is no use here, because under
/// load all nodes lack some.
pub(super) fn lag(Examined { survey, healths, .. }: &Examined) -> Vec<Finding> {
    // Behind a closed gate, no node answers reads, however current it is.
    if healths.iter().flat_map(|(_, health)| health).any(|health| health.closed_gate().is_some()) {
        return Vec::new();
    }

    let is_arbiter =
        |id| survey.members.iter().any(|member| member.node == id && member.seat == "arbiter");
    let lag = |status: &Status| {
        // Other checks report a missing leader, a full disk or an unfinished restore.
        let mut services =
            status.services.iter().filter(|(name, _)| !status.unrestored.contains(name));
        let (name, service) =
            services.find(|(_, service)| !service.ready && service.log.leader.is_some())?;
        let reason = status.reason.as_ref().filter(|_| status.disk != "low")?;
        let commits =
            statuses(survey).filter_map(|other| Some(other.services.get(name)?.log.commit));
        let behind = commits.max()?.saturating_sub(service.log.applied);
        let what = format!("node {} lacks {behind} entries of {name}: {reason}", status.node);
        let advice =
            "check again soon; if the lag remains, look at the node's disk, network and log";
        Some(Finding::problem(what, advice).of_service(name))
    };
    statuses(survey).filter(|status| !is_arbiter(status.node)).filter_map(lag).collect()
}

/// All run one version.
pub(super) fn versions(Examined { survey, .. }: &Examined) -> Vec<Finding> {
    let versions: BTreeSet<_> = statuses(survey).map(|status| &status.version).collect();
    let each =
        statuses(survey).map(|status| format!("node {} runs {}", status.node, status.version));
    let what = each.collect::<Vec<_>>().join(", ");
    Vec::from_iter((versions.len() > 1).then(|| Finding::warning(what, "finish the upgrade")))
}

/// If any node has TLS: all require it, no file is rejected, no certificate is about to expire, and all know of every revocation.
pub(super) fn certificates(Examined { survey, .. }: &Examined) -> Vec<Finding> {
    let Some(most) = statuses(survey).filter_map(|status| Some(status.tls.as_ref()?.revoked)).max()
    else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    for Status { node, tls, .. } in statuses(survey) {
        if tls.as_ref().is_none_or(|tls| tls.mode != "require") {
            let advice = "once `synod access callers` shows nobody who would be locked out, give it a [tls] without accept_plain, and restart it";
            findings.push(Finding::warning(
                format!("node {node} accepts connections without TLS"),
                advice,
            ));
        }
        let Some(tls) = tls else { continue };
        for Problem { severity, what, advice, .. } in &tls.problems {
            let what = format!("node {node}: {what}");
            findings.push(match severity {
                Severity::Warning => Finding::warning(what, advice),
                _ => Finding::problem(what, advice),
            });
        }
        if tls.revoked < most {
            let what = format!(
                "node {node} knows of {} revoked certificates, another of {most}",
                tls.revoked
            );
            findings.push(Finding::problem(
                what,
                "copy the newest revoked.pem there, and name it in [tls]",
            ));
        }
    }
    findings
}

fn statuses(survey: &Survey) -> impl Iterator<Item = &Status> {
    survey.nodes.iter().map(|Node { status, .. }| status)
}
