//! The thread that owns the replica, and does one batch after the other.

use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use synod_engine::TaskId;
use synod_runtime::EngineHandle;
use synod_store::{Batch, Config, Fault, Life, Replica, Store};

use crate::tables::Tables;

/// How soon a disk that was full is tried again.
const AGAIN: Duration = Duration::from_secs(2);

/// Less than a compaction may need.
const SCARCE_BYTES: u64 = 256 << 20;

const ADVICE: &str = "mend that and start the node again; if it cannot be mended, move this directory away, and the node \
                      gets its copies from the others";

/// Works until the engine is gone. A disk that fails takes this node's copies out of service, and nothing else: the node
/// goes on coordinating, and hosting its other services.
pub(crate) fn work(
    dir: &Path,
    config: Config,
    batches: Receiver<(TaskId, Batch)>,
    engine: &EngineHandle<Store>,
) {
    // The standard library seeds it from the system's random source.
    let fresh = || Life(RandomState::new().hash_one(config.node));
    let open = || Replica::open(config, Tables::open(dir)?, fresh());
    let (mut replica, mut open_at) = (None, Some(Instant::now()));
    for (id, batch) in batches {
        let opened = replica
            .take()
            .map(Ok)
            .or_else(|| open_at.take_if(|at| *at <= Instant::now()).map(|_| open()));
        let done = opened.map(|opened| replica.insert(opened?).run(batch));
        let done = done.transpose().unwrap_or_else(|fault| {
            replica = None;
            // What fails in the background does not say that the disk was full.
            let free_bytes = rustix::fs::statvfs(dir).map(|it| it.f_bavail * it.f_frsize);
            let is_full = fault == Fault::Full || free_bytes.is_ok_and(|free| free < SCARCE_BYTES);
            // After any other failure of a sync, the system may show what is not on the disk.
            open_at = is_full.then(|| Instant::now() + AGAIN);
            let advice = if is_full { "it goes on once there is room" } else { ADVICE };
            tracing::error!("the store cannot use {}: {fault}; {advice}", dir.display());
            None
        });
        engine.done(id, done);
    }
}
