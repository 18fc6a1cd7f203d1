//! Puts each question of an operator command to the [`Lifecycle`](crate::Lifecycle) of every service.

use std::time::Duration;

use futures_util::future::{join, join_all};
use synod_engine::{NodeId, SmallMap};
use synod_io::task::next_tick;
use synod_lifecycle::{ClusterState, Departure, FeatureLevel, NodeHealth, Problem, ServiceHealth};
use synod_rights::{CLUSTER, Kind, Names};
use synod_runtime::{NodeStatus, PeerVersion, Unfit};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::http::Common;
use crate::{Caller, Hosted, HttpServer, comparisons, disk_health, founding, memory};

/// Time that a service has for its health or for a departure.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a call of `follow` is dropped and made again.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between calls of `follow` while the cluster's state does not change.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

impl HttpServer {
    /// Whether every service is ready for clients or waits only for a restore, found out now.
    pub async fn is_ready(&self) -> bool {
        self.check_readiness_of(&|_| true).await.is_none()
    }

    /// The health of this node, without names that `caller` may not read.
    pub async fn health(&self, caller: &Caller) -> NodeHealth {
        let mut health = NodeHealth::default();
        (health.not_ready, health.services) =
            join(self.check_readiness(), self.service_health()).await;
        health.not_ready = health.not_ready.or(self.common.front_ends.unfinished_work());
        health.founding = self.founding_name();
        health.cluster = self.cluster();
        for (name, service) in &mut health.services {
            hide_names(&mut service.health.problems, name, caller);
        }
        health
    }

    /// Each service's answer to what would happen if `node` left now.
    pub async fn departure(
        &self,
        node: NodeId,
        caller: &Caller,
    ) -> SmallMap<String, Option<Departure>> {
        let ask = async |hosted: &Hosted| {
            let name = hosted.service.name();
            let answer = timeout(ANSWER_TIMEOUT, hosted.lifecycle.departure(node)).await;
            let mut answer = answer.ok().flatten();
            if let Some(departure) = &mut answer {
                hide_names(&mut departure.losses, name, caller);
            }
            (name.to_owned(), answer)
        };
        join_all(self.services.present().map(ask).collect::<Vec<_>>()).await.into_iter().collect()
    }

    /// Waits until every service is [prepared](crate::Lifecycle::prepare_stop) for the node's stop.
    pub async fn prepare_stop(&self) {
        let waits =
            Vec::from_iter(self.services.present().map(|hosted| hosted.lifecycle.prepare_stop()));
        join_all(waits).await;
    }

    /// Makes every service follow the cluster's state, and give back space when the disk is full.
    /// Returns only if the server was not [attached](Self::attach).
    pub async fn run_lifecycles(&self) {
        let Common { environment, usage, .. } = &*self.common;
        let Some((changes, (reserve, dir))) = environment.changes().zip(environment.disk()) else {
            return;
        };
        let run = |hosted| {
            join(self.follow(hosted, changes.clone()), usage.watch_files(hosted, reserve, dir))
        };
        join_all(self.services.iter().map(run)).await;
    }

    async fn follow(&self, hosted: &Hosted, mut changes: watch::Receiver<ClusterState>) {
        // While the log is replayed, the state is one that the cluster has left behind. A stopped
        // store gets no further, and the other services must start with the last state that it knew.
        let is_final = || {
            self.services.first().health().fault() == Some(Unfit::Stopped)
                && self.cluster() != ClusterState::default()
        };
        while !self.services.first().has_caught_up() && !is_final() {
            sleep(FOLLOW_INTERVAL / 10).await;
        }
        // No service runs below this level. The wait fails only when the node stops.
        changes.wait_for(|cluster| cluster.level >= FeatureLevel::FOUNDING).await.ok();
        loop {
            let cluster = changes.borrow_and_update().clone();
            if hosted.is_founded() {
                timeout(FOLLOW_TIMEOUT, hosted.lifecycle.follow(&cluster)).await.ok();
            }
            tokio::select! {
                Ok(()) = changes.changed() => {}
                () = next_tick(FOLLOW_INTERVAL) => {}
            }
        }
    }

    pub(crate) async fn service_health(&self) -> SmallMap<String, ServiceHealth> {
        let Common { node, environment, usage, rejoin, backups, .. } = &*self.common;
        let ask = async |hosted: &Hosted| {
            let (name, mut report) = (hosted.service.name(), ServiceHealth::default());
            let answers = join(hosted.lifecycle.health(), hosted.lifecycle.disk_usage());
            match timeout(ANSWER_TIMEOUT, answers).await {
                Ok(answers) => (report.health, report.disk) = answers,
                Err(_) => report.health.problems.push(Problem::warning(
                    "no_report",
                    format!("node {} did not report on this service in time", node.0),
                    "ask again; if this persists, look at the node's load and its log",
                )),
            }
            // A service that waits at the gate would blame its disks or its members.
            if hosted.health().fault() == Some(Unfit::Gated) {
                report.health.problems.clear();
            }
            report.health.problems.extend(hosted.fault_problem(*node));
            hosted.add_memory_gauge(&mut report.health);
            usage.add_gauges(name, &mut report.health);
            if let Some(comparison) = self.comparison(name) {
                report.health.problems.extend(comparisons::problems(&comparison, *node));
            }
            (name.to_owned(), report)
        };
        let reports = join_all(self.services.present().map(ask).collect::<Vec<_>>()).await;

        let first = self.services.first();
        let mut problems = self.cluster_problems();
        if let Some(founding) = self.services.founding() {
            problems.extend(founding::problem(&founding, *node, self.services.connected_peers()));
        }
        problems.extend(rejoin.problem(*node));
        problems.extend(memory::process_problem(*node));
        if let Some(control) = self.node_control() {
            problems.extend(disk_health::problems(control, *node, &first.health()));
        }
        problems.extend(self.security().exposure());
        problems.extend(usage.problems(environment, first.service.status().disk));

        let mut own = ServiceHealth::default();
        own.health.problems = problems;
        usage.add_gauges(CLUSTER, &mut own.health);
        reports.into_iter().chain([(CLUSTER.to_owned(), own)]).chain(backups.health()).collect()
    }

    fn cluster_problems(&self) -> Vec<Problem> {
        let (cluster, status) = (self.cluster(), self.services.first().service.status());
        let mut problems = Vec::new();
        let services = Vec::from_iter(self.unrestored()).join(", ");
        if !services.is_empty() {
            problems.push(Problem::error(
                "restore_unfinished",
                format!("a restore is unfinished: the data of {services} is still missing"),
                "finish it with `synod restore BACKUP --into CLUSTER.toml`, or give it up with `synod restore --abandon CLUSTER.toml`; clients of that data and backups are refused until then",
            ));
        }
        let draining = cluster.draining.iter().filter(|node| status.log.members.contains(**node));
        problems.extend(draining.map(|NodeId(node)| {
            Problem::warning(
                "node_draining",
                format!("node {node} is draining, and gets no data or tasks"),
                format!("finish with `synod members remove {node}`, or undo with `synod members drain {node} --cancel`"),
            )
        }));
        let mut versions = status.peers.iter().filter_map(|peer| peer.version);
        if let Some(problem) = self.gate_problem(&cluster, &status) {
            problems.push(problem);
        } else if cluster.level < FeatureLevel::SUPPORTED
            && versions.any(|version| version < PeerVersion::NEWEST)
        {
            problems.push(Problem::warning(
                "upgrade_unfinished",
                format!(
                    "the cluster is at feature level {}, and newer commands are refused",
                    cluster.level
                ),
                "upgrade every node, and remove `peer_version` from their files",
            ));
        }
        problems
    }

    /// The reason why the gate stays closed. A node that only catches up has no such problem.
    fn gate_problem(&self, cluster: &ClusterState, status: &NodeStatus) -> Option<Problem> {
        let first = self.services.first();
        let report = first.health().fault().filter(|fault| *fault == Unfit::Gated)?.report()?;
        if status.log.leader.is_some() && !first.has_caught_up() {
            return None;
        }

        let mut what = format!(
            "the cluster is at feature level {}, and serves no client below level {}",
            cluster.level,
            FeatureLevel::FOUNDING
        );
        for peer in status.peers.iter().filter(|peer| peer.version.is_none()) {
            what += &format!("; node {} is down or runs a release before 0.1.6", peer.node.0);
        }
        Some(Problem::error(report.kind, what, report.advice))
    }
}

/// Removes the names of files, keyspaces and apps unless `caller` may read all of the service.
fn hide_names(problems: &mut [Problem], service: &str, caller: &Caller) {
    if !caller.has(Kind::Read.on(service, Names::All)) {
        problems.iter_mut().for_each(|problem| problem.affected.clear());
    }
}
