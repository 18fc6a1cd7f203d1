//! Limits memory without cgroups, by sampling what the processes of each container use.
//!
//! One pass over `/proc` serves all containers. The sum of a container's resident sizes is cheap
//! to read, and is an upper bound. Only a container whose sum exceeds its limit is measured exactly.

use std::sync::Arc;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use synod_io::task::spawn_blocking;
use synod_sandbox::memory::used_bytes;
use synod_sandbox::process::Table;
use synod_sandbox::system;
use synod_tasks_core::agent::Input;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::access::Containers;
use crate::container::Monitor;

const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// The pause is this multiple of a sample's processor time, so sampling takes 2% of one core.
const PAUSE_FACTOR: u32 = 50;
/// Delay before an excess is confirmed. Pages count twice while a `vfork` child shares them.
const CONFIRM_PAUSE: Duration = Duration::from_millis(20);

/// Notifies the agent of each container that exceeds its limit. Never returns.
pub(crate) async fn enforce(containers: Arc<Containers>, inputs: mpsc::Sender<Input>) {
    let mut pause = MIN_PAUSE;
    loop {
        containers.wait_for_any().await;
        sleep(pause).await;
        let monitors = containers.all();
        let sampled = spawn_blocking(move || {
            let begin = processor_time();
            let mut exceeding = sample(monitors);
            if !exceeding.is_empty() {
                std::thread::sleep(CONFIRM_PAUSE);
                exceeding = sample(exceeding.into_iter().map(|(monitor, _)| monitor).collect());
            }
            (exceeding, processor_time().saturating_sub(begin))
        });
        let Ok((exceeding, cost)) = sampled.await else { return };
        for (monitor, used_bytes) in exceeding {
            let cause = monitor.exceed_memory(Some(used_bytes));
            inputs.send(Input::Exceeded(monitor.container.id, cause)).await.ok();
        }
        pause = (cost * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE);
    }
}

fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// The containers that exceed their limit, each with its use in bytes.
fn sample(monitors: Vec<Arc<Monitor>>) -> Vec<(Arc<Monitor>, u64)> {
    if monitors.is_empty() {
        return Vec::new();
    }
    let table = Table::read();
    let excess = |monitor: Arc<Monitor>| {
        let (processes, max_bytes) = (monitor.observe(&table)?, monitor.sampled_limit_bytes()?);
        let resident_pages: u64 = processes.iter().map(|stat| stat.resident_pages).sum();
        if resident_pages * system::page_bytes() <= max_bytes {
            return None;
        }
        let used_bytes: u64 = processes.iter().map(used_bytes).sum();
        (used_bytes > max_bytes).then_some((monitor, used_bytes))
    };
    monitors.into_iter().filter_map(excess).collect()
}
