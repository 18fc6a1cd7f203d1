//! Runs a whole local cluster: locks its directory and starts its nodes.

use std::path::Path;
use std::time::{Duration, Instant};

use synod_clerk::{Options, status_of};
use synod_consensus::Role;
use synod_engine::ClusterId;
use synod_tls::Connector;
use tokio::time::sleep;

use crate::config::Cluster;
use crate::error::Result;
use crate::layout::{self, LocalOptions};
use crate::lock::DirLock;
use crate::processes::{Processes, Program};

/// Interval between readiness checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time after which a cluster with a leader counts as ready even if some nodes are not. A node with
/// a low disk stays unready, and reports the reason to clients.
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
    _lock: DirLock,
}

impl Local {
    /// Starts the nodes of the cluster in `dir`, or creates one from `options`. Needs a Tokio
    /// runtime.
    ///
    /// # Errors
    /// As [`layout::prepare`] and [`Processes::start`].
    pub fn start(dir: &Path, options: &LocalOptions, program: Program) -> Result<Self> {
        let (described, lock) = layout::prepare(dir, options)?;
        let connector = described.own_connector()?;
        let mut nodes = Processes::new(dir, program, options.restart);
        for node in &described.nodes {
            nodes.start(node.id)?;
        }
        Ok(Self { described, nodes, connector, _lock: lock })
    }

    /// Waits until a node leads and every reachable node is ready, and returns the leader. Other
    /// processes at these addresses are ignored.
    pub fn ready(&self) -> impl Future<Output = u64> + use<> {
        let (members, pids) = (self.described.nodes.clone(), self.nodes.pids());
        let cluster = Some(ClusterId(self.described.cluster));
        let options = Options { cluster, open_timeout_ms: 500, ..Options::default() };
        self.connector.clone().scope(async move {
            let begin = Instant::now();
            loop {
                let (mut leader, mut is_ready) = (None, true);
                for node in &members {
                    if let Ok(report) = status_of(&node.client, &options).await
                        && pids.get(&node.id) == Some(&report.pid)
                    {
                        is_ready &= report.is_ready;
                        leader = leader.or((report.log.role == Role::Leader).then_some(node.id));
                    }
                }
                match leader {
                    Some(leader) if is_ready || begin.elapsed() > READY_TIMEOUT => return leader,
                    _ => sleep(POLL_INTERVAL).await,
                }
            }
        })
    }
}
