//! Finds the disks whose drain makes no progress.

use std::sync::Arc;
use std::time::{Duration, Instant};

use synod_consensus::Role;
use synod_engine::{NodeId, SmallMap};
use synod_fs_namespace::disks::{DiskAnswer, DiskQuery, DiskState, Space};
use synod_fs_namespace::{Answer, Query};
use synod_io::sync::lock;
use tokio::time::sleep;

use crate::master::Master;

const INTERVAL: Duration = Duration::from_secs(5);
/// Time without a moved chunk after which a drain counts as stuck.
pub(crate) const STUCK_TIME: Duration = Duration::from_secs(60);

/// The number of chunks on each draining disk, and the time at which it last fell.
#[derive(Default)]
pub(crate) struct Stalls(SmallMap<NodeId, (u64, Instant)>);

impl Stalls {
    fn observe(&mut self, space: &Space, now: Instant) {
        let draining = space.servers.iter().filter(|(_, server)| {
            let is_leaving = matches!(server.state, DiskState::Draining | DiskState::Removed);
            server.is_disk && is_leaving && server.load.chunks > 0
        });
        let progress = |id, chunks| match self.0.get(id) {
            Some(&(earlier, since)) if chunks >= earlier => (chunks, since),
            _ => (chunks, now),
        };
        self.0 = draining.map(|(id, server)| (*id, progress(id, server.load.chunks))).collect();
    }

    /// The disks whose drain is stuck.
    pub(crate) fn stuck(&self) -> Vec<NodeId> {
        let stuck = self.0.iter().filter(|(_, (_, since))| since.elapsed() > STUCK_TIME);
        stuck.map(|(id, _)| *id).collect()
    }
}

impl Master {
    /// Keeps the [`Stalls`] current while this node leads.
    pub(crate) async fn watch_drains(self: Arc<Self>) {
        loop {
            sleep(INTERVAL).await;
            if self.group.status().log.role != Role::Leader {
                *lock(&self.stalls) = Stalls::default();
            } else if let Ok(Ok(Answer::Disk(DiskAnswer::Space(space)))) =
                self.query(Query::Disk(DiskQuery::Space)).await
            {
                lock(&self.stalls).observe(&space, Instant::now());
            }
        }
    }
}
