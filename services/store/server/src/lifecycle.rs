//! The store's answers to operator commands.

mod departure;
mod problems;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use synod_consensus::Role;
use synod_engine::{NodeId, SmallMap, SmallSet};
use synod_http::backup::external::ExternalData;
use synod_http::{Lifecycle, Page};
use synod_lifecycle::{ClusterState, Departure, DiskUsage, Health};
use synod_runtime::Outcome;
use synod_store_core::{NodeView, View};

use crate::relay;
use crate::server::{Rings, Server};

/// Time after which a node's trouble is taken for real. Nodes that start are briefly silent.
pub(crate) const TROUBLE_DELAY: Duration = Duration::from_secs(2);

pub(crate) struct StoreLifecycle {
    pub(crate) server: Server,
    pub(crate) rings: Rings,
}

/// The monitor's record of earlier views.
#[derive(Clone, Default, Debug)]
pub(crate) struct History {
    epoch: Option<(u64, Instant)>,
    troubled_since: SmallMap<NodeId, Instant>,
    /// The number of keys that each node first reported under the current ring.
    first_keys: SmallMap<NodeId, u64>,
}

impl History {
    pub(crate) fn observe(&mut self, view: &View, now: Instant) {
        if self.epoch.is_none_or(|(epoch, _)| epoch != view.ring.epoch) {
            self.epoch = Some((view.ring.epoch, now));
            self.first_keys.clear();
        }
        for node in &view.nodes {
            if let Some(holdings) = node.holdings {
                self.first_keys.entry(node.node).or_insert(holdings.keys);
            }
        }
        let since = |node| self.troubled_since.get(&node).copied().unwrap_or(now);
        let troubled = view.nodes.iter().filter(|node| node.trouble.is_some());
        self.troubled_since = troubled.map(|node| (node.node, since(node.node))).collect();
    }

    /// The number of keys that a node has gained under the current ring.
    fn gained_keys(&self, node: &NodeView) -> u64 {
        let keys = node.holdings.zip(self.first_keys.get(&node.node));
        keys.map_or(0, |(holdings, first)| holdings.keys.saturating_sub(*first))
    }

    fn ring_age(&self) -> Duration {
        self.epoch.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    pub(crate) fn is_troubled_for(&self, node: &NodeView, time: Duration) -> bool {
        let since = self.troubled_since.get(&node.node);
        node.trouble.is_some() && since.is_some_and(|since| since.elapsed() >= time)
    }
}

/// The nodes that can be read from, and have the rows that the ring expects of them.
pub(crate) fn readable(view: &View) -> SmallSet<NodeId> {
    let has_rows = |node: &&NodeView| {
        node.holdings
            .is_some_and(|holdings| view.ring.incarnation(node.node) == Some(holdings.life))
    };
    view.nodes.iter().filter(has_rows).map(|node| node.node).collect()
}

/// Lists nodes with their trouble, as in "node 2 is down; node 3 is down".
fn troubles<'a>(nodes: impl IntoIterator<Item = &'a NodeView>) -> String {
    let describe =
        |node: &NodeView| Some(format!("node {} {}", node.node.0, node.trouble.as_ref()?));
    nodes.into_iter().filter_map(describe).collect::<Vec<_>>().join("; ")
}

/// Rows name their store by its ring, not by the cluster id. After `recover` the next ring drops
/// the other nodes, and they hand their rows over when they join again.
impl Lifecycle for StoreLifecycle {
    fn external_data() -> Option<ExternalData> {
        Some(crate::backup::EXTERNAL_DATA)
    }

    async fn health(&self) -> Health {
        let mut health = Health::default();
        let log = self.rings.status().log;
        let Some(view) = self.server.view().await.ok().filter(|_| !log.members.is_empty()) else {
            return health;
        };
        let (history, condition, cluster) = {
            let shared = self.server.mail.lock();
            (shared.history.clone(), shared.condition.clone(), shared.cluster.clone())
        };
        health.problems.extend(problems::of_node(&view, &history, &condition));
        let is_copy_stuck = condition.is_full && !readable(&view).contains(&view.node);
        health.problems.extend(self.server.mail.lock().damage.problems(view.node.0, is_copy_stuck));
        for problem in &mut health.problems {
            problem.advice = self.server.mail.advise(&problem.advice);
        }
        if log.role == Role::Leader {
            health.problems.extend(problems::of_store(
                &view,
                &history,
                &cluster.unwrap_or_default(),
            ));
        }
        let help = "Whether this node refuses writes because its flushes have stalled";
        health.gauge("flush_stalled", help, condition.is_stalled.into());
        health
    }

    async fn departure(&self, node: NodeId) -> Option<Departure> {
        let cluster = self.server.mail.cluster()?;
        let members = relay::members(&self.rings.status().log, &cluster)?;
        // A linearizable read, so that a deposed leader does not answer from an old ring.
        let Outcome::Done(ring) = self.rings.query(()).await else { return None };
        let view = self.server.view().await.ok().filter(|view| view.ring == ring)?;
        // The copies of a node that was just removed must not count.
        let is_member = |id: &NodeId| members.holders.contains(id) || members.others.contains(id);
        if !readable(&view).iter().all(is_member) {
            return None;
        }
        let history = self.server.mail.lock().history.clone();
        departure::of(node, &view, &history, members.holders.contains(&node))
    }

    /// The leader takes draining nodes out of the next ring. A restarting node needs nothing: the
    /// store never replaces the copies of a member.
    async fn follow(&self, cluster: &ClusterState) {
        self.server.mail.lock().cluster = Some(cluster.clone());
    }

    async fn disk_usage(&self) -> DiskUsage {
        self.server.mail.lock().condition.usage
    }

    /// The worker watches the free space itself, because the store stops before the reserve does.
    async fn reclaim(&self) {}

    fn page(&self) -> Option<Page> {
        Some(Page::new("Store", include_str!("page.js")))
    }
}
