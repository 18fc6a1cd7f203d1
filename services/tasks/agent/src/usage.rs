//! Measures the processor time and memory of containers, when the master asks.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use synod_sandbox::memory::used_bytes;
use synod_sandbox::process::{Stat, Table};

use crate::container::Monitor;

/// Time between the two samples. The kernel counts in hundredths of a second, so the result is exact to 0.02 cores.
const WINDOW: Duration = Duration::from_millis(500);
/// The unit of times in `/proc`, `USER_HZ`, which is the same on all current architectures.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns `{"CONTAINER": {"cpus": CORES, "mem": MIB}}`. Memory is counted as for its limit. Blocks for the time between two samples.
pub(crate) fn measure(monitors: &[Arc<Monitor>]) -> Value {
    let sample = || {
        let table = Table::read();
        let use_of = |monitor: &Arc<Monitor>| {
            let processes = monitor.observe(&table)?;
            let bytes: u64 = processes.iter().map(used_bytes).sum();
            Some((processes.iter().filter_map(ticks).sum::<u64>(), bytes))
        };
        (monitors.iter().map(use_of).collect::<Vec<_>>(), Instant::now())
    };
    let (before, begin) = sample();
    std::thread::sleep(WINDOW);
    let (after, end) = sample();

    let uses = monitors.iter().zip(before).zip(after).filter_map(|((monitor, before), after)| {
        let ((ticks_before, _), (ticks_after, bytes)) = before.zip(after)?;
        let seconds = ticks_after.saturating_sub(ticks_before) as f64 / TICKS_PER_SECOND;
        let cpus = (100.0 * seconds / (end - begin).as_secs_f64()).round() / 100.0;
        Some((
            monitor.container.id.to_string(),
            json!({ "cpus": cpus, "mem": bytes.div_ceil(1 << 20) }),
        ))
    });
    uses.collect()
}

/// The processor time of a process and of the children that it has reaped: fields 14 to 17 of proc_pid_stat(5).
fn ticks(process: &Stat) -> Option<u64> {
    let stat = fs::read(format!("/proc/{}/stat", process.pid)).ok()?;
    let after_name = stat.rsplit(|byte| *byte == b')').next()?;
    let fields = str::from_utf8(after_name).ok()?.split_whitespace().skip(11).take(4);
    fields.map(|field| field.parse::<u64>().ok()).sum()
}
