//! Reports a disk that hangs, or that has damaged the log or a snapshot.

use std::time::Duration;

use synod_engine::NodeId;
use synod_lifecycle::Problem;
use synod_runtime::{Health, NodeControl, Unfit};

/// Time for which a repair is reported. A disk that has damaged one file may damage more.
const REPAIR_WARNING_TIME: Duration = Duration::from_hours(24);

/// `first` is the verdict on the first service, whose log is on the node's own disk.
pub(crate) fn problems(
    control: &NodeControl,
    NodeId(node): NodeId,
    first: &Health,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    if first.is_disk_hung() {
        let what = format!("the disk of node {node} hangs, so that node counts in no majority");
        problems.extend(
            Unfit::DiskHung.report().map(|report| Problem::error(report.kind, what, report.advice)),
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
