//! A whole cluster: its directory held, its nodes started.

use std::path::Path;
use std::time::{Duration, Instant};

use synod_clerk::{Options, status_of};
use synod_consensus::Role;
use synod_engine::ClusterId;
use synod_tls::Connector;
use tokio::time::sleep;

use crate::config::Cluster;
use crate::error::Result;
use crate::hold::Hold;
use crate::layout::{self, Wish};
use crate::processes::{Processes, Program};

/// Interval between readiness checks.
const ASK_EVERY: Duration = Duration::from_millis(50);
/// Time after which a cluster with a leader counts as ready even if some nodes are not. A node with
/// a low disk stays unready, and tells clients why.
const PATIENCE: Duration = Duration::from_secs(10);

/// A cluster that runs for as long as this value lives.
#[derive(Debug)]
pub struct Local {
    /// The nodes and their addresses.
    pub described: Cluster,
    /// The running nodes.
    pub nodes: Processes,
    /// The connector for the nodes. Create clients in its [scope](Connector::scope).
    pub connector: Connector,
    _hold: Hold,
}

impl Local {
    /// Starts the nodes of the cluster in `dir`, within a runtime; makes a new one as `wish` says if there is none.
    ///
    /// # Errors
    /// As [`layout::prepare`] and [`Processes::start`].
    pub fn start(dir: &Path, wish: &Wish, program: Program) -> Result<Self> {
        let (described, hold) = layout::prepare(dir, wish)?;
        let connector = described.own_connector()?;
        let mut nodes = Processes::new(dir, program, wish.restart);
        for node in &described.nodes {
            nodes.start(node.id)?;
        }
        Ok(Self { described, nodes, connector, _hold: hold })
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
                    Some(leader) if is_ready || begin.elapsed() > PATIENCE => return leader,
                    _ => sleep(ASK_EVERY).await,
                }
            }
        })
    }
}
