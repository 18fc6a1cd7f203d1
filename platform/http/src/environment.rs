//! The cluster and the disk around the services of a node.

use std::future::pending;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use synod_engine::SmallSet;
use synod_lifecycle::ClusterState;
use synod_runtime::DiskReserve;
use tokio::sync::watch;

use crate::restore::UNFINISHED;

/// Attached once. Until then the cluster has its default state, and there is no disk.
///
/// A node that has seen the end of a restore never again reports it as unfinished.
#[derive(Default)]
pub(crate) struct Environment(OnceLock<Attached>);

struct Attached {
    cluster: watch::Receiver<ClusterState>,
    /// Whether an earlier run has seen the end of a restore. A replay of the log shows a finished
    /// restore as unfinished, and without a majority it gets no further.
    is_restored: bool,
    reserve: DiskReserve,
    dir: PathBuf,
}

impl Environment {
    pub(crate) fn attach(
        &self,
        cluster: watch::Receiver<ClusterState>,
        is_restored: bool,
        reserve: DiskReserve,
        dir: PathBuf,
    ) {
        self.0.get_or_init(|| Attached { cluster, is_restored, reserve, dir });
    }

    /// The node's reserve, and its directory.
    pub(crate) fn disk(&self) -> Option<(&DiskReserve, &Path)> {
        self.0.get().map(|attached| (&attached.reserve, &*attached.dir))
    }

    pub(crate) fn disk_size_bytes(&self) -> Option<u64> {
        let disk = rustix::fs::statvfs(&self.0.get()?.dir).ok()?;
        Some(disk.f_blocks.saturating_mul(disk.f_frsize))
    }

    pub(crate) fn changes(&self) -> Option<&watch::Receiver<ClusterState>> {
        Some(&self.0.get()?.cluster)
    }

    pub(crate) fn cluster(&self) -> ClusterState {
        self.changes().map(|cluster| cluster.borrow().clone()).unwrap_or_default()
    }

    fn restoring(&self) -> Option<&watch::Receiver<ClusterState>> {
        self.0.get().filter(|attached| !attached.is_restored).map(|attached| &attached.cluster)
    }

    pub(crate) fn unrestored(&self) -> SmallSet<String> {
        self.restoring().map(|cluster| cluster.borrow().unrestored.clone()).unwrap_or_default()
    }

    /// Completes only once the service `name` waits for its data.
    pub(crate) async fn refusal_for_restore(&self, name: &str) -> String {
        if let Some(mut cluster) = self.restoring().cloned()
            && cluster.wait_for(|cluster| cluster.unrestored.contains(name)).await.is_ok()
        {
            return format!("{name} does not serve: {UNFINISHED}");
        }
        pending().await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use synod_runtime::FreeSpace;

    use super::*;

    #[test]
    fn a_replayed_restore_refuses_nothing_on_a_node_that_has_seen_its_end() {
        let cluster = watch::Sender::new(ClusterState::default());
        cluster.send_modify(|cluster| cluster.unrestored = ["fs".into()].into());
        for is_restored in [false, true] {
            let environment = Environment::default();
            let refuses = |name| environment.refusal_for_restore(name).now_or_never().is_some();
            assert!(!refuses("fs"));
            let reserve = DiskReserve::new(FreeSpace::default(), 0);
            environment.attach(cluster.subscribe(), is_restored, reserve, PathBuf::new());
            assert_eq!(["fs", "kv"].map(refuses), [!is_restored, false]);
            assert_eq!(environment.unrestored().is_empty(), is_restored);
        }
    }
}
