//! Checks of the machines: their disks, limits and clocks.

use indicatif::HumanBytes;
use synod_error::ErrorMessage;

use super::report::DISK_SCARCE;
use super::{Examined, Host};
use crate::finding::Finding;

/// Threshold for a slow sync, in seconds, matching a histogram bucket. Every write waits for a
/// sync.
const SLOW_SYNC_SECONDS: f64 = 0.08;
/// Minimum number of syncs for a meaningful 99th percentile.
const MIN_SYNCS: f64 = 100.0;
/// Threshold for low disk space: four times a node's default reserve.
const SCARCE_BYTES: f64 = (1u64 << 30) as f64;
/// Threshold for a low limit of open files. A node requests far more, so a lower limit is an
/// oversight.
const FEW_FILES: u64 = 4_096;
/// Maximum clock skew. Clocks under NTP differ far less.
const MAX_SKEW_MS: i64 = 500;

/// Every node has reported on its machine. The other checks here skip a node that has not.
pub(super) fn answer(examined: &Examined) -> Vec<Finding> {
    let unreported = |(node, why): &(u64, ErrorMessage)| {
        let what = format!("node {node} did not report on its machine: {why}");
        Finding::warning(what, "its disk, limits and clock were not checked")
    };
    examined.unreported.iter().map(unreported).collect()
}

/// 99 of 100 syncs are quick.
pub(super) fn sync_time(examined: &Examined) -> Vec<Finding> {
    let slow = |host: &Host| {
        let all = host.metric("synod_log_sync_seconds_count").filter(|all| *all >= MIN_SYNCS)?;
        let buckets = host.metrics.lines().filter_map(|line| {
            let (bound, count) =
                line.strip_prefix("synod_log_sync_seconds_bucket{le=\"")?.split_once("\"} ")?;
            Some((bound.parse::<f64>().ok()?, count.parse::<f64>().ok()?))
        });
        let (bound, quick) = buckets.into_iter().find(|(bound, _)| *bound >= SLOW_SYNC_SECONDS)?;
        let (node, percent, bound_ms) = (host.node, 100.0 * (all - quick) / all, 1e3 * bound);
        (percent > 1.0).then(|| {
            let what =
                format!("node {node}: {percent:.0} % of its syncs took more than {bound_ms:.0} ms");
            Finding::warning(what, "give it a faster disk, or one that no other program writes to")
        })
    };
    examined.hosts.iter().filter_map(slow).collect()
}

/// There is room on every disk.
pub(super) fn free_disk(examined: &Examined) -> Vec<Finding> {
    let scarce = |host: &Host| {
        let free = host.metric("synod_disk_free_bytes")?;
        let what = format!("node {} has {} free", host.node, HumanBytes(free as u64));
        match examined.survey.node(host.node)?.disk == "low" {
            true => Some(Finding::problem(
                what + ", and refuses writes",
                "free disk space; writes resume automatically",
            )),
            false if free < SCARCE_BYTES => {
                Some(Finding::warning(what, "free disk space before the node refuses writes"))
            }
            false => None,
        }
    };
    examined.hosts.iter().filter_map(scarce).map(|finding| finding.of_kind(DISK_SCARCE)).collect()
}

/// No node is about to run out of files.
pub(super) fn open_files(examined: &Examined) -> Vec<Finding> {
    let scarce = |Host { node, machine, .. }: &Host| {
        let (open, max) = (machine.open_files.unwrap_or(0), machine.max_open_files?);
        (max < FEW_FILES || open > max - max / 5).then(|| {
            let what = format!("node {node} has {open} files open, and may have {max}");
            Finding::warning(what, "raise LimitNOFILE in its unit, or `ulimit -n`, and restart it")
        })
    };
    examined.hosts.iter().filter_map(scarce).collect()
}

/// The clocks agree, within the uncertainty of the response times.
pub(super) fn clocks(Examined { hosts, .. }: &Examined) -> Vec<Finding> {
    let fast = hosts.iter().max_by_key(|host| host.ahead_ms.0);
    let slow = hosts.iter().min_by_key(|host| host.ahead_ms.1);
    let skewed = fast.zip(slow).and_then(|(fast, slow)| {
        let (skew_ms, fast, slow) =
            (fast.ahead_ms.0.saturating_sub(slow.ahead_ms.1), fast.node, slow.node);
        (skew_ms > MAX_SKEW_MS).then(|| {
            let what =
                format!("the clock of node {fast} is {skew_ms} ms ahead of that of node {slow}");
            Finding::warning(
                what,
                "run NTP on both: last-writer-wins and the order of logs depend on clocks",
            )
        })
    });
    skewed.into_iter().collect()
}

impl Host {
    fn metric(&self, name: &str) -> Option<f64> {
        let mut lines = self.metrics.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }
}
