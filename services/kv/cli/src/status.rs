//! `synod status`: the status of a cluster's nodes.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use comfy_table::{Cell, Color, Table};
use serde_json::{Value, json};
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{counted, print_json, table};
use synod_cli::program::{program, shell_quote};
use synod_cli::target::{ClusterArgs, Target};
use synod_cli::{note, outln, usage};
use synod_client::{
    Node, NodeReport, Nodes, NotOperated, OpenError, Service, ServiceReport, State, ask_admin,
};
use synod_cluster::discovery;
use synod_consensus::Role;
use synod_engine::{NodeId, SmallMap};
use synod_http::founding;
use synod_http::rejoin::{find_damaged, find_waiting};
use synod_lifecycle::{AdminReply, AdminRequest, NodeHealth, Problem, Severity};
use synod_tls::{Connector, Tls};

/// Time that nodes have for their health. They give each service two seconds.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);

type Healths = SmallMap<NodeId, NodeHealth>;

/// The arguments of `synod status`.
#[derive(Args, Debug)]
pub struct StatusArgs {
    /// Only check that each node in --cluster is itself ready; exit code 1 if one is not
    #[arg(long)]
    pub(crate) ready: bool,
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
}

pub async fn run(args: StatusArgs) -> Result<Exit> {
    let json = args.cluster.json;
    let target = args.cluster.target()?;
    if args.ready {
        return check_ready(&target, json).await.map_err(|failure| failure.in_json(json));
    }
    let nodes = target.operator().nodes(Duration::MAX).await;
    let replies = target.operator().ask_all(&nodes, &AdminRequest::Health, HEALTH_TIMEOUT).await;
    let healths = replies.into_iter().filter_map(|(node, reply)| match reply {
        AdminReply::Health(health) => Some((node, health)),
        _ => None,
    });
    let mut healths: Healths = healths.collect();
    founding::compare(healths.iter_mut().map(|(node, health)| (*node, health)));
    let survives = crate::survival::survivable_failures(&nodes, HEALTH_TIMEOUT).await;
    if json {
        nodes.iter().for_each(|node| print_json(&as_json(node, &nodes, &healths, survives)));
        nodes.hidden().for_each(|member| {
            let (node, is_heard) = (member.node, nodes.is_responsive(member.node));
            let seat = member.seat.name();
            print_json(
                &json!({ "node": node.0, "address": null, "seat": seat, "heard": is_heard }),
            );
        });
    } else {
        outln!("{}", as_table(&nodes, &healths));
        let members = healths.iter().filter(|(node, _)| nodes.members.contains(**node));
        let problems = NodeHealth::problems(members.map(|(_, health)| health));
        let services = nodes.services();
        if services.len() > 1 {
            outln!("\n{}", services_as_table(&services, &problems, &healths));
        }
        let used = healths.iter().filter_map(|(node, health)| Some((node.0, usage::of(health)?)));
        if let Some(table) = usage::table(&used.collect()) {
            outln!("\n{}", table.trim_fmt());
        }
        if let Some(count) = survives {
            let caveat = if problems.values().all(Vec::is_empty) {
                ""
            } else {
                ", apart from the problems below"
            };
            outln!("\nThe cluster now survives {}{caveat}.", counted(count, "failed node"));
        }
        show_problems(&problems);
        show_damaged(&nodes).await;
        let is_missing = |node: &Node| {
            node.report.as_ref().is_err_and(|error| !error.is_denial()) && !nodes.is_removed(node)
        };
        if target.runner.is_some() && nodes.iter().any(is_missing) {
            show_how_to_start(args.cluster.cluster.as_deref());
        }
    }
    warn_of_certificates(&nodes);
    // The cluster may have a leader that is too busy to answer.
    match nodes.led() {
        Err(why) if nodes.follows_somebody() => {
            if !json {
                note!("{why}");
            }
            Ok(Exit::Done)
        }
        Err(NotOperated::Unreachable(_)) if nodes.iter().all(|node| node.report.is_err()) => {
            Err(Failure::unreachable("no node could be reached").in_json(json))
        }
        led => led.map(|()| Exit::Done).map_err(|why| Failure::from(why).in_json(json)),
    }
}

/// Asks only the named nodes, because a healthy cluster says nothing about a node that it refuses.
async fn check_ready(target: &Target, json: bool) -> Result<Exit> {
    for address in &target.addresses {
        let reason = match ask_admin(address, &AdminRequest::Health, &target.options).await {
            Ok(AdminReply::Health(health)) => health.not_ready,
            Ok(AdminReply::Refused(why)) => Some(why),
            Ok(_) => Some("the node does not report its health".into()),
            Err(error) => Some(error.to_string()),
        };
        if let Some(reason) = reason {
            return Err(Failure::new(Exit::No, format!("{address} is not ready: {reason}")));
        }
    }
    match json {
        true => print_json(&json!({ "ready": true })),
        false => outln!("ready"),
    }
    Ok(Exit::Done)
}

/// Prints the command that starts the missing nodes of a local cluster. `named` is `--cluster`.
fn show_how_to_start(named: Option<&str>) {
    let beside = |name| Some(Path::new(name).canonicalize().ok()?.parent()?.to_owned());
    if let Some(dir) = &named.and_then(beside).or_else(|| discovery::local_dir().ok()?) {
        note!("\n`{} up --dir {}` starts the nodes that are down.", program(), shell_quote(dir));
    }
}

/// Prints why damaged nodes wait to rejoin. They answer only over HTTP.
async fn show_damaged(nodes: &Nodes) {
    // A node that is silent would only cost another timeout.
    let is_other = |error: &OpenError| !matches!(error, OpenError::Timeout);
    let others = nodes.iter().filter(|node| node.report.as_ref().is_err_and(is_other));
    let addresses = Vec::from_iter(others.map(|node| node.address.as_str()));
    let damaged = find_damaged(addresses.iter().copied()).await;
    for found in damaged.into_iter().chain(find_waiting(addresses.into_iter()).await) {
        outln!("\nPROBLEM  node {}: {}", found.node.0, found.reason);
    }
}

fn show_problems(problems: &SmallMap<&str, Vec<&Problem>>) {
    for (service, problems) in problems {
        for problem in problems {
            let level = if problem.severity == Severity::Warning { "warning" } else { "PROBLEM" };
            outln!("\n{level}  {service}: {problem}\n         {}", problem.advice);
        }
    }
}

/// The state of a node that answered, with the reason if it is not ready.
fn describe(state: State, node: NodeId, health: Option<&NodeHealth>) -> String {
    let mut text = state.name().to_owned();
    let Some(health) = health else { return text };
    if let (State::NotReady, Some(reason)) = (state, &health.not_ready) {
        text = format!("{text}: {reason}");
    }
    if state == State::Ready && !health.cluster.unrestored.is_empty() {
        text = "waits for the restore".to_owned();
    }
    if state != State::Removed && health.cluster.draining.contains(&node) {
        text += ", draining";
    }
    text
}

/// Warns of certificates that expire soon: those of the nodes, of the authority, and of this
/// command.
fn warn_of_certificates(nodes: &Nodes) {
    let connector = Connector::current();
    let shown =
        nodes.iter().filter_map(|node| Some((&*node.address, connector.met(&node.address)?)));
    for (whose, certificate) in
        shown.chain(connector.tls().map(Tls::first_to_expire).map(|own| ("here", own)))
    {
        certificate
            .warning()
            .inspect(|warning| note!("warning: {whose}: {warning}; `synod certs` renews it"));
    }
}

fn as_table(nodes: &Nodes, healths: &Healths) -> Table {
    let mut table =
        table(&["node", "pid", "address", "role", "term", "commit", "applied", "lag", "state"]);
    for node in nodes.iter() {
        match &node.report {
            Ok(report) => {
                let log = &report.log;
                let role = Cell::new(log.role);
                let state = nodes.state(report);
                let name = Cell::new(describe(state, log.node, healths.get(&log.node)));
                table.add_row([
                    Cell::new(log.node.0),
                    Cell::new(report.pid),
                    Cell::new(&node.address),
                    if log.role == Role::Leader { role.fg(Color::Green) } else { role },
                    Cell::new(log.epoch),
                    Cell::new(log.commit),
                    Cell::new(log.applied),
                    Cell::new(nodes.lag(report)),
                    if state == State::NotReady { name.fg(Color::Yellow) } else { name },
                ]);
            }
            Err(error) => {
                let mut row = blank();
                row[0] = Cell::new(node.id.map_or("?".to_owned(), |id| id.0.to_string()));
                row[2] = Cell::new(&node.address);
                row[8] = match nodes.is_removed(node) {
                    true => Cell::new(State::Removed.name()),
                    false if error.is_lasting_denial() => {
                        Cell::new(format!("refused: {error}")).fg(Color::Red)
                    }
                    false if node.id.is_some_and(|id| is_restarting(id, healths)) => {
                        Cell::new(format!("unreachable (planned restart): {error}"))
                            .fg(Color::Yellow)
                    }
                    false if node.id.is_some_and(|id| nodes.is_responsive(id)) => {
                        let what =
                            format!("unreachable from here, but not for the leader: {error}");
                        Cell::new(what).fg(Color::Yellow)
                    }
                    false => Cell::new(format!("unreachable: {error}")).fg(Color::Red),
                };
                table.add_row(row);
            }
        }
    }
    for member in nodes.hidden() {
        let mut row = blank();
        row[0] = Cell::new(member.node.0);
        row[2] = Cell::new("hidden");
        row[3] = Cell::new(member.seat.name());
        let is_heard = nodes.is_responsive(member.node);
        row[8] = Cell::new(if is_heard { "heard by the leader" } else { "silent" });
        table.add_row(row);
    }
    table
}

/// Whether the node serves strangers. The table shows the warning itself, below the nodes.
fn is_insecure(health: &NodeHealth) -> bool {
    let mut problems = health.services.values().flat_map(|service| &service.health.problems);
    problems.any(|problem| problem.kind == "insecure")
}

fn is_restarting(node: NodeId, healths: &Healths) -> bool {
    healths.values().any(|health| health.cluster.is_restarting(node))
}

/// A table of each service's leader, members and state.
fn services_as_table(
    services: &[Service<'_>],
    problems: &SmallMap<&str, Vec<&Problem>>,
    healths: &Healths,
) -> Table {
    let is_gated = healths.values().any(|health| health.closed_gate().is_some());
    let mut table = table(&["service", "leader", "members", "state"]);
    for service in services {
        let Service { name, log, changes, without } = service;
        let members: Vec<_> = log.members.iter().map(|member| member.node.0.to_string()).collect();
        let steps = changes.iter().map(|change| format!("to do: {change}"));
        let without = without.iter().map(|node| format!("node {} does not host it", node.0));
        let has_errors = problems
            .get(name)
            .into_iter()
            .flatten()
            .any(|problem| problem.severity > Severity::Warning);
        let errors = has_errors.then(|| "has problems, see below".to_owned());
        let gate = is_gated.then(|| "waits for the upgrade".to_owned());
        let is_unrestored =
            healths.values().any(|health| health.cluster.unrestored.contains(*name));
        let restore = is_unrestored.then(|| "waits for its restore".to_owned());
        let state: Vec<_> = steps.chain(without).chain(gate).chain(restore).chain(errors).collect();
        table.add_row([
            Cell::new(name),
            Cell::new(log.leader.map_or("-".to_owned(), |leader| leader.0.to_string())),
            Cell::new(members.join(", ")),
            match (log.leader, &state[..]) {
                (None, _) => Cell::new("no leader").fg(Color::Red),
                (Some(_), []) => Cell::new("ready"),
                (Some(_), _) => Cell::new(state.join("; ")).fg(Color::Yellow),
            },
        ]);
    }
    table
}

fn blank() -> Vec<Cell> {
    (0..9).map(|_| Cell::new("-")).collect()
}

/// The status of each service at a node, with the members as that node knows them.
fn services_as_json(services: &[ServiceReport]) -> Value {
    let services = services.iter().filter(|service| !service.log.members.is_empty());
    let service = |ServiceReport { name, log }: &ServiceReport| {
        let members: Vec<_> = log.members.iter().map(|member| member.node.0).collect();
        let voters: Vec<_> = log.members.quorum().iter().map(|node| node.0).collect();
        json!({
            "service": name,
            "role": log.role.to_string(),
            "leader": log.leader.map(|node| node.0),
            "term": log.epoch.0,
            "commit": log.commit.0,
            "applied": log.applied.0,
            "members": members,
            "voters": voters,
        })
    };
    services.map(service).collect()
}

/// The problems that one node reports, each with the name of its service.
fn problems_as_json(health: &NodeHealth) -> Value {
    let problems = health.services.iter().flat_map(|(name, service)| {
        service.health.problems.iter().map(move |problem| {
            let mut problem = json!(problem);
            problem["service"] = json!(name);
            problem
        })
    });
    problems.collect()
}

fn as_json(node: &Node, nodes: &Nodes, healths: &Healths, survives: Option<usize>) -> Value {
    let address = &node.address;
    match &node.report {
        Ok(report) => {
            let NodeReport { log, contact: _, is_ready, pid, version, uptime_ms } = report;
            let health = healths.get(&log.node);
            json!({
                "node": log.node.0,
                "address": address,
                "reachable": true,
                "pid": pid,
                "role": log.role.to_string(),
                "leader": log.leader.map(|node| node.0),
                "term": log.epoch.0,
                "last": log.last.0,
                "commit": log.commit.0,
                "applied": log.applied.0,
                "snapshot": log.snapshot.0,
                "lag": nodes.lag(report),
                "ready": is_ready,
                "state": nodes.state(report).name(),
                "reason": health.and_then(|health| health.not_ready.as_ref()),
                "founding": health.and_then(|health| health.founding.as_ref()),
                "draining": health.map(|health| health.cluster.draining.contains(&log.node)),
                "feature_level": health.map(|health| health.cluster.level),
                "insecure": health.map(is_insecure),
                "problems": health.map(problems_as_json),
                "usage": health.and_then(usage::of),
                "version": version,
                "uptime_ms": uptime_ms,
                "cluster_survives": survives,
                "services": services_as_json(&node.services),
            })
        }
        Err(error) => json!({
            "node": node.id.map(|id| id.0),
            "address": address,
            "reachable": false,
            "state": match nodes.is_removed(node) {
                true => State::Removed.name(),
                false if error.is_lasting_denial() => "refused",
                false => "unreachable",
            },
            "heard": node.id.map(|id| nodes.is_responsive(id)),
            "error": error.to_string(),
        }),
    }
}
