//! Starts the queues' replicated clock, which also extends their state.

use std::time::Duration;

use synod_consensus::Role;
use synod_engine::NodeId;
use synod_http::Lifecycle;
use synod_http::backup::external::ExternalData;
use synod_lifecycle::{ClusterState, Departure, DiskUsage, Health};
use synod_queue_core::{Command, Queues};
use synod_runtime::{Handle, Oneshot};

/// The queues' lifecycle. All their data is in the log, so only `follow` does anything.
pub(super) struct ClockStarter(pub(super) Handle<Queues, Oneshot<Queues>>);

impl Lifecycle for ClockStarter {
    async fn follow(&self, _: &ClusterState) {
        if self.0.status().log.role == Role::Leader
            && self.0.look(Queues::has_clock).await == Some(false)
        {
            // After a failure, the next call tries again.
            let start = self.0.write(Command::StartClock.encode());
            drop(tokio::time::timeout(Duration::from_secs(1), start).await);
        }
    }

    fn external_data() -> Option<ExternalData> {
        None
    }

    async fn health(&self) -> Health {
        Health::default()
    }

    async fn departure(&self, _: NodeId) -> Option<Departure> {
        Some(Departure::default())
    }

    async fn disk_usage(&self) -> DiskUsage {
        DiskUsage::default()
    }

    async fn reclaim(&self) {}
}
