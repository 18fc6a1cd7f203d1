//! `synod doctor`: collects the status of every node and its machine, then runs a list of checks.
//!
//! To add a check, write a function in `cluster` or `machines` and list it in [`CHECKS`]. Services
//! need none: each reports its own problems through its lifecycle. `report` groups the findings by
//! their causes.

mod addresses;
mod cluster;
pub(crate) mod console;
mod elections;
mod ensemble;
mod machines;
mod majority;
mod public;
mod replicas;
mod report;
mod services;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_cli::target::Target;
use synod_cli::usage::{self, Usage};
use synod_cluster::discovery;
use synod_engine::NodeId;
use synod_error::ErrorMessage;
use synod_http::rejoin::find_waiting;
use synod_http::{Machine, Unreachable, founding};
use synod_io::clock;
use synod_lifecycle::NodeHealth;
use synod_rights::BACKUP;

use crate::args::NodesArgs;
use crate::finding::Finding;
use crate::http::{get_json, get_page};
use crate::survey::{Node, Survey};
use ensemble::Ensemble;
use majority::LocalNodes;
use report::Report;

/// Maximum number of further examinations after elections, and the pause that lets an election end.
const MAX_REPEATS: usize = 2;
const REPEAT_PAUSE: Duration = Duration::from_secs(1);

type Check = fn(&Examined) -> Vec<Finding>;

const CHECKS: &[(&str, Check)] = &[
    ("members", cluster::members),
    ("leaders", cluster::leaders),
    ("links", cluster::links),
    ("connections", addresses::connections),
    ("lag", cluster::lag),
    ("versions", cluster::versions),
    ("certificates", cluster::certificates),
    ("machines", machines::answer),
    ("sync time", machines::sync_time),
    ("free disk", machines::free_disk),
    ("open files", machines::open_files),
    ("clocks", machines::clocks),
];

/// All collected data. The checks make no requests of their own.
#[derive(Default)]
struct Examined {
    survey: Survey,
    /// Services whose leadership changed while the data was collected.
    elections: BTreeSet<String>,
    hosts: Vec<Host>,
    /// Nodes that did not report on their machines, each with the reason.
    unreported: Vec<(u64, ErrorMessage)>,
    /// Each member's report on its services, or the reason why it gave none.
    healths: Vec<(u64, std::result::Result<NodeHealth, ErrorMessage>)>,
    /// The ports of other members that each member cannot reach.
    unreachable: Vec<(u64, Unreachable)>,
    /// The ports for clients that this machine cannot reach.
    unreachable_here: Vec<Unreachable>,
    /// The comparisons of replicas that were asked for, and had no result.
    uncompared: Vec<Finding>,
    /// The nodes that wait for a volume, each with its reason.
    without_volume: BTreeMap<u64, String>,
    /// The nodes on this machine. They are examined only if no majority is up.
    local: LocalNodes,
    /// The directory of the cluster, if a `synod up` of this user runs it.
    up_dir: Option<PathBuf>,
    ensemble: Ensemble,
}

impl Examined {
    /// The use of resources on each node that reports it.
    fn usage(&self) -> BTreeMap<u64, Usage<'_>> {
        let healths = self.healths.iter();
        healths
            .filter_map(|(node, health)| Some((*node, usage::of(health.as_ref().ok()?)?)))
            .collect()
    }
}

/// The machine of one node.
#[derive(Clone, Default)]
struct Host {
    node: u64,
    machine: Machine,
    /// Lower and upper bound of how far the node's clock is ahead of the local one. The range is
    /// due to the response time.
    ahead_ms: (i64, i64),
    /// The node's `/metrics` page.
    metrics: String,
}

pub(crate) async fn run(args: &NodesArgs) -> Result<Exit> {
    let target = args.target()?;
    let local = || LocalNodes::find(&target, args.cluster.as_deref().map(Path::new));
    let first = async { Ok((replicas::compare(&target).await?, examine(&target).await?)) };
    let (uncompared, mut examined) = match first.await {
        Ok(both) => both,
        Err(failure) => return Err(with_advice(failure, &target, local).await),
    };
    for _ in 0..MAX_REPEATS {
        if examined.elections.is_empty() {
            break;
        }
        tokio::time::sleep(REPEAT_PAUSE).await;
        examined = examine(&target).await?;
    }
    examined.unreachable_here = addresses::probe(&target, &examined.survey).await;
    let waiting = find_waiting(examined.survey.silent.keys().map(String::as_str)).await;
    examined.without_volume =
        waiting.into_iter().map(|found| (found.node.0, found.reason)).collect();
    if majority::is_down(&examined.survey) {
        examined.local = local();
    }

    if !examined.ensemble.is_waiting(&examined.survey) {
        examined.uncompared = uncompared;
    }
    let report = Report::new(&examined, &[]);
    match args.json {
        true => report.checks.iter().for_each(|check| print_json(&json!(check))),
        false => outln!("{}", report.lines().join("\n")),
    }

    public::show(&target, &examined.survey, args.json).await;

    // This is no finding, because a job outside the cluster may take the backups.
    if !args.json && has_no_schedule(&examined) {
        outln!("hint     {BACKUP}: no node takes scheduled backups");
        outln!(
            "         unless you take them otherwise, set `dir` under [{BACKUP}] in the nodes' files"
        );
    }
    if !args.json
        && let Some(table) = usage::table(&examined.usage())
    {
        outln!("\n{}", table.trim_fmt());
    }
    Ok(if report.has_problem() { Exit::No } else { Exit::Done })
}

/// Adds to the failure of reaching any node what the local directories show, and what to do.
async fn with_advice(
    mut failure: Failure,
    target: &Target,
    local: impl Fn() -> LocalNodes,
) -> Failure {
    if failure.exit == Exit::Unreachable && Survey::finds_tls_fault(target).await {
        failure.what += &format!("\n{}", majority::TLS_FAULT);
    } else if failure.exit == Exit::Unreachable {
        let local = local();
        for line in local.damage().chain([local.advice(&[])]) {
            failure.what += &format!("\n{line}");
        }
    }
    failure
}

/// Whether every member has reported, and none on a schedule of backups.
fn has_no_schedule(Examined { survey, healths, .. }: &Examined) -> bool {
    let reports = healths.iter().filter_map(|(_, health)| health.as_ref().ok());
    let without = reports.filter(|health| !health.services.contains_key(BACKUP)).count();
    without > 0 && without == survey.members.len()
}

async fn examine(target: &Target) -> Result<Examined> {
    let survey = Survey::with_other_foundings(target).await?;
    let mut examined = Examined { survey, ..Examined::default() };
    examined.ensemble = Ensemble::of(target, &examined.survey).await;
    let file =
        discovery::local().into_iter().find(|file| discovery::serves(file, &target.addresses));
    examined.up_dir = file.and_then(|file| file.parent()?.canonicalize().ok());
    let nodes = &examined.survey.nodes;
    for (node, host) in
        nodes.iter().zip(join_all(nodes.iter().map(|node| host(target, node))).await)
    {
        match host {
            Ok(host) => examined.hosts.push(host),
            Err(why) => examined.unreported.push((node.status.node, why)),
        }
    }
    let is_member =
        |node: &&Node| examined.survey.members.iter().any(|member| member.node == node.status.node);
    let reports = nodes.iter().filter(is_member).map(async |node| {
        let health = get_json(target, &node.address, "/health/services");
        let ports = get_json::<Vec<_>>(target, &node.address, "/health/connections");
        (node.status.node, join(health, ports).await)
    });
    for (node, (health, ports)) in join_all(reports).await {
        examined.healths.push((node, health));
        // A node that refuses this route also refuses `/machine`, which is reported.
        examined.unreachable.extend(ports.into_iter().flatten().map(|port| (node, port)));
    }
    let healths = examined.healths.iter_mut();
    founding::compare(
        healths.filter_map(|(node, health)| Some((NodeId(*node), health.as_mut().ok()?))),
    );
    examined.elections = elections::since(target, &examined.survey).await;
    Ok(examined)
}

async fn host(target: &Target, node: &Node) -> std::result::Result<Host, ErrorMessage> {
    let (sent_ms, begin) = (clock::now_ms(), Instant::now());
    let machine: Machine = get_json(target, &node.address, "/machine").await?;
    let most = (machine.time_ms as i64).saturating_sub(sent_ms as i64);
    let ahead_ms = (most.saturating_sub(begin.elapsed().as_millis() as i64), most);
    let metrics = get_page(target, &node.address, "/metrics").await?;
    let metrics = String::from_utf8_lossy(&metrics).into_owned();
    Ok(Host { node: node.status.node, machine, ahead_ms, metrics })
}
