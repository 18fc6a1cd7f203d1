//! Reports a disk that hangs, or that has damaged the log or a snapshot.

use std::time::Duration;

use synod_lifecycle::Problem;
use synod_runtime::{NodeControl, Unfit};

use crate::HttpServer;

/// Time for which a repair is reported. A disk that has damaged one file may damage more.
const REPAIR_WARNING_TIME: Duration = Duration::from_hours(24);

impl HttpServer {
    /// The node that runs the services.
    #[must_use]
    pub fn node_control(&self) -> Option<&NodeControl> {
        self.services[0].service.node_control()
    }

    pub(crate) fn disk_problems(&self) -> Vec<Problem> {
        let Some(control) = self.node_control() else { return Vec::new() };
        let node = self.common.node.0;
        let mut problems = Vec::new();
        if self.services[0].health().is_disk_hung() {
            let what = format!("the disk of node {node} hangs, so that node counts in no majority");
            problems.extend(
                Unfit::DiskHung
                    .report()
                    .map(|report| Problem::error(report.kind, what, report.advice)),
            );
        }
        for disk in control.disk_watches().iter().filter(|disk| disk.is_hung()) {
            problems.push(Problem::error(
                "volume_hung",
                format!("the disk of {} on node {node} hangs", disk.dir().display()),
                "stop no other node; check that disk; the node uses it again once it answers",
            ));
        }
        for what in control.damage() {
            problems.push(Problem::error(
                "file_damaged",
                format!("node {node} is replacing a damaged file: {what}"),
                "keep the node running; the repair needs free space, and may need a leader",
            ));
        }
        if let Some((what, age)) = control.last_repair()
            && age < REPAIR_WARNING_TIME
        {
            problems.push(Problem::warning(
                "file_repaired",
                format!("node {node} has replaced a damaged file: {what}"),
                "nothing was lost; check the disk; this warning ends after a day, or with a restart",
            ));
        }
        problems
    }
}
