//! Reports the replicas whose deletion the master cannot account for, and deletes them on request.
//!
//! The reports and releases are in the leader's memory only. A release therefore never reaches a
//! server that was down, whose replicas the operator has not been shown.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use synod_engine::NodeId;
use synod_fs_client::wire::TIMEOUT;
use synod_fs_namespace::chunks::{Handle, Version};
use synod_fs_namespace::disks::{DiskAnswer, DiskQuery, Kept};
use synod_fs_namespace::{Answer, PAGE, Query, UNACCOUNTED};
use synod_io::sync::lock;
use tokio::time::sleep;

use crate::server::Node;

/// Interval between the reports of a server that has unaccounted replicas.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which the leader drops a report, and with it a release.
const REPORT_LIFETIME: Duration = Duration::from_secs(15);

/// The leader's table of the servers that have unaccounted replicas.
#[derive(Default)]
pub(crate) struct Unaccounted(Mutex<BTreeMap<NodeId, Report>>);

struct Report {
    kept: Kept,
    received_at: Instant,
    is_released: bool,
}

impl Report {
    fn is_current(&self) -> bool {
        self.kept.chunks > 0 && self.received_at.elapsed() < REPORT_LIFETIME
    }
}

impl Unaccounted {
    /// Records a report. Returns whether the operator has released exactly these replicas.
    pub(crate) fn receive(&self, server: NodeId, kept: Kept) -> bool {
        let mut reports = lock(&self.0);
        reports.retain(|_, report| report.is_current());
        let report = Report { kept, received_at: Instant::now(), is_released: false };
        reports.insert(server, report).is_some_and(|last| last.is_released && last.kept == kept)
    }

    /// Releases the replicas of each server that still reports what the operator was `shown`.
    pub(crate) fn release(&self, shown: &BTreeMap<NodeId, Kept>) {
        for (server, report) in &mut *lock(&self.0) {
            report.is_released |= shown.get(server) == Some(&report.kept);
        }
    }

    pub(crate) fn list(&self) -> BTreeMap<NodeId, Kept> {
        let reports = lock(&self.0);
        let current = reports.iter().filter(|(_, report)| report.is_current());
        current.map(|(server, report)| (*server, report.kept)).collect()
    }
}

impl Node {
    pub(crate) async fn report_unaccounted(self: Arc<Self>) {
        let mut measured = Vec::new();
        let mut kept = Kept::default();
        loop {
            if measured.is_empty() {
                self.found_unaccounted.notified().await;
            }
            sleep(REPORT_INTERVAL).await;

            let found = Vec::from_iter(self.store.inventory().unaccounted().iter().copied());
            if found != measured {
                let Some(amount) = self.measure_unaccounted(&found).await else { continue };
                measured = found;
                kept = amount;
            }

            let report = Query::Disk(DiskQuery::Keeping(self.id, kept));
            let answer = self.client.links().query(report, TIMEOUT).await;
            if matches!(answer, Ok(Answer::Disk(DiskAnswer::Keeping { is_released: true })))
                && let Some(handles) = self.confirm_unaccounted(&measured).await
            {
                // No lease of this master names these handles, so their versions do not matter.
                let deleted = self.on_disk(move |store| store.delete(&handles, Version(u64::MAX)));
                match deleted.await {
                    Ok(()) => tracing::info!(kept.chunks, "unaccounted chunks were released"),
                    Err(fault) => tracing::warn!(%fault, "released chunks cannot be deleted"),
                }
            }
        }
    }

    async fn measure_unaccounted(&self, found: &[Handle]) -> Option<Kept> {
        let handles = self.confirm_unaccounted(found).await?;
        self.on_disk(move |store| Ok(store.measure(&handles))).await.ok()
    }

    /// Asks the master again. The audit may have seen a new replica before its lease, or the master
    /// may have its history back.
    async fn confirm_unaccounted(&self, found: &[Handle]) -> Option<Vec<Handle>> {
        let mut confirmed = Vec::new();
        for page in found.chunks(PAGE) {
            let Answer::Located(chunks) = self.query(Query::Locate(page.into())).await? else {
                return None;
            };
            let marked = chunks.into_iter().flatten().filter(|chunk| chunk.stamp == UNACCOUNTED);
            confirmed.extend(marked.map(|chunk| chunk.handle));
        }
        Some(confirmed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_covers_only_what_the_operator_was_shown() {
        let table = Unaccounted::default();
        let [unchanged, grown, away] = [1, 2, 3].map(NodeId);
        let one = Kept::new(1, 10);
        assert!(!table.receive(unchanged, one) && !table.receive(grown, one));

        let shown = table.list();
        table.receive(away, one);
        table.release(&shown);
        assert!(table.receive(unchanged, one));
        assert!(!table.receive(grown, Kept::new(2, 20)) && !table.receive(away, one));
    }
}
