//! Runs a whole local cluster: locks its directory and starts its nodes.

use std::path::Path;
use std::time::{Duration, Instant};

use synod_client::{Options, Surveyed, ask_admin, survey};
use synod_consensus::Role;
use synod_engine::{ClusterId, SmallMap, SmallSet};
use synod_lifecycle::{AdminReply, AdminRequest, FeatureLevel};
use synod_runtime::Founding;
use synod_tls::Connector;
use tokio::time::sleep;

use crate::config::{Cluster, Node, Services, Setting};
use crate::error::{Error, Kind, Result};
use crate::layout::{self, LocalOptions};
use crate::lock::DirLock;
use crate::processes::{Processes, Program};

mod process;
mod testbed;

pub use process::Process;
pub use testbed::{Links, Testbed};

/// Bounds of the interval between readiness checks. A check's timeout is ten times the interval.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which a cluster whose services have leaders counts as ready even if some nodes are not.
/// A node with a low disk stays unready, and reports the reason to clients.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// A cluster that runs until this value is dropped.
#[derive(Debug)]
pub struct Local {
    /// The nodes and their addresses.
    pub described: Cluster,
    /// The running nodes.
    pub nodes: Processes,
    /// The connector for the nodes. Create clients in its [scope](Connector::scope).
    pub connector: Connector,
    services: Services,
    _lock: DirLock,
}

impl Local {
    /// Starts the nodes of the cluster in `dir`, or creates one from `options`. `settings` are for
    /// the cluster's services. Needs a Tokio runtime.
    /// Errors: as [`layout::prepare_with`] and [`Processes::start`].
    pub fn start(
        dir: &Path,
        options: &LocalOptions,
        settings: &[Setting],
        program: Program,
    ) -> Result<Self> {
        let (described, lock) = layout::prepare_with(dir, options, settings)?;
        check_founding(dir, &described)?;
        let connector = described.own_connector()?;
        let mut nodes = Processes::new(dir, program, options.restart);
        for node in &described.nodes {
            nodes.start(node.id)?;
        }
        let first = described.nodes.first().map(|node| layout::node_file(dir, node.id));
        let first = first.and_then(|file| Node::read(&file).ok());
        let services = first.map(|node| node.services).unwrap_or_default();
        Ok(Self { described, nodes, connector, services, _lock: lock })
    }

    /// Waits until every service has a leader and every reachable member is ready. Returns the leader
    /// of the key-value store. Other processes at these addresses are ignored.
    pub fn ready(&self) -> impl Future<Output = u64> + use<> {
        ready(&self.described, self.nodes.pids(), self.services.clone(), &self.connector)
    }

    /// The services that wait for `synod restore --into`.
    pub async fn unrestored(&self) -> SmallSet<String> {
        let options =
            Options { cluster: Some(ClusterId(self.described.cluster)), ..Options::default() };
        for node in &self.described.nodes {
            let ask = ask_admin(&node.client, &AdminRequest::Health, &options);
            if let Ok(AdminReply::Health(health)) = self.connector.clone().scope(ask).await {
                return health.cluster.unrestored;
            }
        }
        SmallSet::new()
    }

    /// Writes the founding of the nodes in `dir` into its `cluster.toml`, so that copies of that file
    /// reach no later founding. Nodes of several foundings leave the file as it is.
    pub fn record_founding(&self, dir: &Path) -> std::io::Result<()> {
        let stored = self.described.nodes.iter().filter_map(|member| {
            let node = Node::read(&layout::node_file(dir, member.id)).ok()?;
            Founding::stored(&node.dir).ok().flatten()
        });
        let foundings = SmallSet::from_iter(stored);
        match foundings.first() {
            Some(&id) if foundings.len() == 1 && self.described.founding != Some(id) => {
                Cluster::write_founding(&dir.join(layout::CLUSTER_FILE), id)
            }
            _ => Ok(()),
        }
    }
}

/// Refuses a cluster in which every node would wait for a founding, and so never be ready.
fn check_founding(dir: &Path, described: &Cluster) -> Result<()> {
    let founds_when_empty = Founding::read_variable()
        .map_err(|error| Error::new(Kind::Usage, format!("{error}; no node was started")))?;
    let files = Vec::from_iter(described.nodes.iter().map(|node| layout::node_file(dir, node.id)));
    let all_wait =
        files.iter().all(|file| Node::read(file).is_ok_and(|node| node.awaits_founding()));
    let Some(first) = files.first().filter(|_| all_wait && !founds_when_empty) else {
        return Ok(());
    };
    let what = format!(
        "{} holds the settings of a cluster, but no node has data; no node was started; put the \
         nodes' directories back, or found an empty cluster with `synod node --config {} --found`",
        dir.display(),
        first.display()
    );
    Err(Error::new(Kind::Data, what))
}

/// Waits as [`Local::ready`] does, for the nodes with these processes.
pub(crate) fn ready(
    described: &Cluster,
    pids: SmallMap<u64, u32>,
    services: Services,
    connector: &Connector,
) -> impl Future<Output = u64> + use<> {
    let addresses: Vec<_> = described.nodes.iter().map(|node| node.client.clone()).collect();
    let needs_health = services.profiles().any(|profile| profile.reports_readiness);
    let cluster = Some(ClusterId(described.cluster));
    connector.clone().scope(async move {
        let begin = Instant::now();
        loop {
            // Each check costs every node a TLS handshake, even if it times out. Checks of a slow
            // cluster therefore become rarer and wait longer.
            let pause = (begin.elapsed() / 20).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
            let open_timeout_ms = u64::try_from(10 * pause.as_millis()).unwrap_or(u64::MAX);
            let options = Options { cluster, open_timeout_ms, ..Options::default() };
            let mut nodes = survey(addresses.clone(), &options).await;
            // A node that is no member never becomes ready.
            let members = crate::removed::members(&nodes).unwrap_or_default();
            nodes.retain(|node| {
                let report = node.report.as_ref().ok();
                let report = report.filter(|report| members.contains(&report.log.node.0));
                report.is_some_and(|report| pids.get(&report.log.node.0) == Some(&report.pid))
            });
            let reports = || nodes.iter().flat_map(|node| &node.report);
            let is_late = begin.elapsed() > READY_TIMEOUT;
            let is_ready = (is_late || reports().all(|report| report.is_ready))
                && services.names().all(|name| serves(name, &nodes, is_late))
                && (!(is_late || needs_health)
                    || are_services_ready(&nodes, &options, is_late).await);
            match reports().find(|report| report.log.role == Role::Leader) {
                Some(leader) if is_ready => return leader.log.node.0,
                _ => sleep(pause).await,
            }
        }
    })
}

/// Whether no node reports a service that is not ready. If `is_late`, the feature level of one node
/// is enough.
async fn are_services_ready(nodes: &[Surveyed], options: &Options, is_late: bool) -> bool {
    let mut are_ready = true;
    for node in nodes {
        let reply = ask_admin(&node.address, &AdminRequest::Health, options).await;
        let Ok(AdminReply::Health(health)) = reply else { continue };
        if is_late && health.cluster.level >= FeatureLevel::FOUNDING {
            return true;
        }
        // A restore is finished only after the start.
        are_ready &= health.not_ready.is_none() || !health.cluster.unrestored.is_empty();
    }
    are_ready
}

/// Whether a service has a leader that all nodes know. If `is_late`, a leader is enough.
fn serves(name: &str, nodes: &[Surveyed], is_late: bool) -> bool {
    let reports = nodes.iter().flat_map(|node| &node.services);
    let logs: Vec<_> =
        reports.filter(|service| service.name == name).map(|service| &service.log).collect();
    match logs.iter().find(|log| log.role == Role::Leader) {
        Some(leader) => is_late || logs.iter().all(|log| log.leader == Some(leader.node)),
        // A front end has no log of its own.
        None => logs.is_empty(),
    }
}
