//! The cache's answers to operator commands.

mod departure;
mod problems;

use std::sync::Arc;

use synod_consensus::Role;
use synod_engine::NodeId;
use synod_http::backup::external::ExternalData;
use synod_http::{Lifecycle, Page};
use synod_lifecycle::{ClusterState, Departure, DiskUsage, Health};
use synod_redis_core::Map;
use synod_runtime::Outcome;

use super::Control;
use super::control::State;
use crate::clock;

pub(crate) struct CacheLifecycle(pub(super) Arc<Control>);

/// After `recover` the leader finds that most hosts have left, and starts new shards.
impl Lifecycle for CacheLifecycle {
    /// Backups leave the cache out, with its map.
    fn external_data() -> Option<ExternalData> {
        None
    }

    async fn health(&self) -> Health {
        let (control, mut health) = (&self.0, Health::default());
        let (picture, is_leader) =
            (control.picture(), control.log.status().log.role == Role::Leader);
        let policy = control.host.get().map(|host| host.memory_limit().1);
        let state = control.state();
        health.problems = problems::of_node(control.me, &picture.map, &state, policy);
        if let Some(host) = control.host.get() {
            health.problems.extend(problems::of_forwarding(
                control.me,
                host.pool.failures(),
                &state,
            ));
        }
        if is_leader {
            let is_undecided = control.settings.split_transactions.is_none();
            health.problems.extend(problems::of_splitting(&picture.map).filter(|_| is_undecided));
            health.problems.extend(problems::of_cache(&picture.map, &state, clock::now()));
        }
        add_gauges(&mut health, control.me, &picture.map, &state);
        health
    }

    async fn departure(&self, node: NodeId) -> Option<Departure> {
        let members = self.0.members()?;
        // A linearizable read, so that a deposed leader does not answer from an old map.
        let Outcome::Done(map) = self.0.log.query(()).await else { return None };
        let state = self.0.state();
        state.history.has_started.then(|| departure::of(node, &map, &state.survey, &members))
    }

    /// The leader's planner moves slots off draining nodes, and primaries off restarting ones.
    async fn follow(&self, cluster: &ClusterState) {
        self.0.state().cluster = Some(cluster.clone());
    }

    async fn disk_usage(&self) -> DiskUsage {
        DiskUsage::default()
    }

    async fn reclaim(&self) {}

    async fn prepare_stop(&self) {
        self.0.unless_stopped(self.0.wait_for_other_copies()).await;
    }

    fn page(&self) -> Option<Page> {
        Some(Page::new("Cache", include_str!("../page.js")).with_modules(crate::console::MODULES))
    }
}

fn add_gauges(health: &mut Health, me: NodeId, map: &Map, state: &State) {
    let Some(host) = state.survey.host(me) else { return };
    let led = || host.copies.iter().filter(|(_, copy)| copy.is_primary);
    let slots = led().map(|(shard, _)| u64::from(map.slot_count(*shard))).sum();
    let moving = map.moves.iter().map(|moving| moving.slots.len() as u64).sum();
    health.gauge("primaries", "Shards of which this node is the primary", led().count() as u64);
    health.gauge("copies", "Shards of which this node has a copy", host.copies.len() as u64);
    health.gauge("slots", "Slots that this node serves", slots);
    health.gauge("moving_slots", "Slots of the whole cache that are being moved", moving);
    health.gauge("keys", "Keys that this node serves", led().map(|(_, copy)| copy.keys).sum());
    health.gauge(
        "memory_bytes",
        "Memory for the keys of all copies on this node",
        host.used_bytes(),
    );
    health.gauge("max_memory_bytes", "The limit on that memory, or 0", host.max_memory_bytes);
}
