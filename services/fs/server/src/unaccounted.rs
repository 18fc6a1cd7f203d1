//! The reports of replicas whose deletion the master cannot account for, and their release.
//!
//! The reports and releases are in the leader's memory only. A release therefore never reaches a
//! server that was down, whose replicas the operator has not been shown.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use synod_engine::{NodeId, SmallMap};
use synod_fs_namespace::disks::Kept;
use synod_io::sync::lock;

/// Time after which the leader drops a report, and with it a release.
const REPORT_LIFETIME: Duration = Duration::from_secs(15);

/// The leader's table of the servers that have unaccounted replicas.
#[derive(Default)]
pub(crate) struct Unaccounted(Mutex<SmallMap<NodeId, Report>>);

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
    pub(crate) fn release(&self, shown: &SmallMap<NodeId, Kept>) {
        for (server, report) in &mut *lock(&self.0) {
            report.is_released |= shown.get(server) == Some(&report.kept);
        }
    }

    pub(crate) fn list(&self) -> SmallMap<NodeId, Kept> {
        let reports = lock(&self.0);
        let current = reports.iter().filter(|(_, report)| report.is_current());
        current.map(|(server, report)| (*server, report.kept)).collect()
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
