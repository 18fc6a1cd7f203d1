//! `etcdctl defrag`: gives the disk space and the memory of deleted keys back to the system.
//!
//! Without it, the log and the last snapshot keep them until the next snapshot is due.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use synod_kv_core::mvcc::{Output, Read, Write};
use synod_kv_server::Consistency;
use synod_rights::KV;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::call::{Api, Call};
use crate::messages::{DefragmentRequest, DefragmentResponse};
use crate::{Code, Status, auth};

/// The size of the history above which its oldest events are worth dropping.
const MIN_HISTORY_BYTES: u64 = 64 << 10;
/// Time for the one write. A member without a majority is defragmented without it.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between requests for a snapshot. One that was under way may have been too old.
const REQUEST_INTERVAL: Duration = Duration::from_secs(2);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
/// Time after which watches have let go of compacted events.
const RELEASE_DELAY: Duration = Duration::from_secs(3);

const NO_SNAPSHOT: Status =
    Status::constant(Code::Unavailable, "synod: no snapshot was written; is the disk full?");

static RELEASE_MEMORY: OnceLock<fn()> = OnceLock::new();

/// Names the function with which the program's allocator returns free memory to the system.
pub fn release_memory_with(release: fn()) {
    RELEASE_MEMORY.get_or_init(|| release);
}

pub(crate) async fn defragment(
    call: Call,
    _: DefragmentRequest,
) -> Result<DefragmentResponse, Status> {
    auth::permissions(&call).await?.check_admin(KV)?;

    // `etcdctl` gives up after five seconds, and the work must go on then.
    let work = tokio::spawn(async move { shrink(&call.api).await });
    work.await.map_err(|_| Status::STOPPED)??;
    Ok(DefragmentResponse { header: None })
}

async fn shrink(api: &Api) -> Result<(), Status> {
    // The runbook for NOSPACE deletes keys and compacts at that very revision. Its events still
    // hold the deleted values, so the alarm would return.
    let stats = api.store.read(Read::Stats, Consistency::Serializable).await?;
    if matches!(stats.output, Output::Stats(stats) if stats.history_bytes > MIN_HISTORY_BYTES) {
        timeout(WRITE_TIMEOUT, api.store.write(&Write::Defragment)).await.ok();
    }

    // All groups share the files of the log, so each must let go of its old entries. The store
    // comes first, because each request also frees the files that are unused by then.
    for (name, freezer) in &api.backups.sources.held {
        let log =
            || api.http.services().find(|(other, _)| other == name).map(|(_, status)| status.log);
        let Some(applied) = log().map(|log| log.applied) else { continue };
        let deadline = Instant::now() + SNAPSHOT_TIMEOUT;
        loop {
            freezer.compact_log();
            let written = async {
                while log().is_some_and(|log| log.snapshot < applied) {
                    sleep(POLL_INTERVAL).await;
                }
            };
            match timeout(REQUEST_INTERVAL, written).await {
                Ok(()) => break,
                Err(_) if Instant::now() >= deadline => return Err(NO_SNAPSHOT),
                Err(_) => {}
            }
        }
    }

    // The last checkpoint has made more files unused. The last group is small, or has not changed.
    let last = api.backups.sources.held.last().map(|(_, freezer)| freezer.clone());
    release_memory().await;
    tokio::spawn(async move {
        sleep(RELEASE_DELAY).await;
        last.inspect(synod_runtime::Freezer::compact_log);
        release_memory().await;
    });
    Ok(())
}

async fn release_memory() {
    if let Some(release) = RELEASE_MEMORY.get() {
        // The task fails only while the node stops.
        spawn_blocking(*release).await.ok();
    }
}
