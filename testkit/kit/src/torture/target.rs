//! State shared by clients, faults and checkers: the servers, their processes if local, the
//! timeline, and the flag that ends the fault phase.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_client::{NodeReport, Options, status_of};
use synod_consensus::Role;
use synod_engine::Random;
use synod_harness::workload::Server;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::cluster::Cluster;
use super::files::FileKind;
use super::metrics;
use super::nodes::{Nodes, Reservation};
use super::timeline::Timeline;

/// Interval between status requests.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Timeout of a status request.
const STATUS_TIMEOUT_MS: u64 = 500;
const METRICS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Target {
    /// The node processes, if this run started them.
    pub cluster: Option<Cluster>,
    /// The servers of an external cluster.
    pub(super) attached: Vec<Server>,
    pub options: Options,
    /// The members that a fault may reserve.
    pub nodes: Nodes,
    /// Statistics and faults over time.
    pub timeline: Timeline,
    /// The services' own kinds of files.
    pub(super) file_kinds: Vec<&'static FileKind>,
    /// True outside the fault phase: no fault may start, and active faults must heal.
    healing: watch::Sender<bool>,
}

impl Target {
    /// Targets a cluster of child processes.
    pub(super) fn local(cluster: Cluster, members: Vec<u64>, timeline: Timeline) -> Self {
        let (options, nodes) = (cluster.options(), Nodes::new(members));
        let (cluster, attached, healing) = (Some(cluster), Vec::new(), watch::channel(true).0);
        Self { cluster, attached, options, nodes, timeline, file_kinds: Vec::new(), healing }
    }

    /// Targets the servers of an external cluster. A service without nodes has none.
    pub(super) fn external(attached: Vec<Server>, timeline: Timeline) -> Self {
        let (options, nodes, healing) =
            (Options::default(), Nodes::new([]), watch::channel(true).0);
        Self { cluster: None, attached, options, nodes, timeline, file_kinds: Vec::new(), healing }
    }

    /// The node processes. Panics for an external cluster, where faults that need them are
    /// disabled.
    pub fn cluster(&self) -> &Cluster {
        self.cluster.as_ref().expect("this fault is enabled only for a local cluster")
    }

    /// The addresses of the current servers.
    pub fn servers(&self) -> Vec<Server> {
        match &self.cluster {
            Some(cluster) => {
                self.nodes.members().into_iter().map(|node| cluster.server(node)).collect()
            }
            None => self.attached.clone(),
        }
    }

    /// Ends (`true`) or starts (`false`) the fault phase.
    pub(super) fn set_healing(&self, is_healing: bool) {
        self.healing.send_replace(is_healing);
    }

    /// Whether the fault phase has ended.
    pub fn is_healing(&self) -> bool {
        *self.healing.borrow()
    }

    /// Waits until the fault phase ends.
    pub async fn healing(&self) {
        self.healing.subscribe().wait_for(|is_healing| *is_healing).await.ok();
    }

    /// Sleeps for `time`, or until the fault phase ends.
    pub async fn sleep_until_healing(&self, time: Duration) {
        timeout(time, self.healing()).await.ok();
    }

    /// Fetches the status of each reachable server, keyed by address.
    pub(super) async fn reports(&self) -> BTreeMap<String, NodeReport> {
        let options = Options {
            open_timeout_ms: STATUS_TIMEOUT_MS,
            timeout_ms: STATUS_TIMEOUT_MS,
            ..self.options.clone()
        };
        let mut requests = JoinSet::new();
        for Server { client: address, .. } in self.servers() {
            let options = options.clone();
            requests.spawn(async move {
                let report = status_of(&address, &options).await.ok();
                report.map(|report| (address, report))
            });
        }
        requests.join_all().await.into_iter().flatten().collect()
    }

    /// Returns the status of the leader with the newest epoch.
    pub(super) async fn leader(&self) -> Option<NodeReport> {
        let reports = self.reports().await.into_values();
        let leaders = reports.filter(|report| report.log.role == Role::Leader);
        leaders.max_by_key(|report| report.log.epoch)
    }

    /// Reserves the leader one time in three, otherwise a random free node.
    pub async fn victim(&self, random: &mut Random) -> Option<Reservation> {
        if random.below(3) == 0
            && let Some(leader) = self.leader().await
            && let Some(reserved) = self.nodes.reserve(leader.log.node.0)
        {
            return Some(reserved);
        }
        self.nodes.reserve_any(random)
    }

    /// Waits until a node is ready.
    pub(super) async fn ready(&self, node: u64) {
        let address = self.cluster().client(node).to_owned();
        loop {
            match status_of(&address, &self.options).await {
                Ok(report) if report.is_ready => return,
                Ok(_) | Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Waits until every node has left the initial feature level. Writes the unmet condition to `unmet`.
    pub(super) async fn wait_for_feature_level(&self, unmet: &mut String) {
        for address in self.servers().into_iter().filter_map(|server| server.http) {
            loop {
                *unmet = match metrics::fetch(&address, METRICS_TIMEOUT).await {
                    Ok(page) if !metrics::awaits_feature_level(&page) => break,
                    Ok(_) => format!("the node at {address} is at feature level 0"),
                    Err(error) => format!("the metrics at {address} cannot be read: {error}"),
                };
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Waits until there is a leader and all nodes are ready and have applied the current commit
    /// index. Writes the unmet condition to `unmet`.
    pub async fn wait_until_healthy(&self, unmet: &mut String) {
        let count = self.servers().len();
        let mut wanted = None;
        loop {
            let reports = self.reports().await;
            let leader = reports.values().filter(|report| report.log.role == Role::Leader);
            let leader = leader.max_by_key(|report| report.log.epoch);
            let behind = |report: &&NodeReport| {
                !report.is_ready || wanted.is_none_or(|wanted| report.log.applied < wanted)
            };
            *unmet = match (leader, reports.values().find(behind)) {
                _ if reports.len() < count => {
                    format!("{} of {count} nodes answer", reports.len())
                }
                (None, _) => "there is no leader".into(),
                (Some(leader), _) if wanted.is_none() => {
                    wanted = Some(leader.log.commit);
                    continue;
                }
                (Some(_), Some(report)) => format!(
                    "node {} has applied {} of {}, and is {}ready",
                    report.log.node.0,
                    report.log.applied.0,
                    wanted.map_or(0, |wanted| wanted.0),
                    if report.is_ready { "" } else { "not " }
                ),
                (Some(_), None) => return,
            };
            sleep(POLL_INTERVAL).await;
        }
    }
}
