//! Sends the writes of `O_APPEND`. They go to the end that the file has then, whatever the kernel believes.
//!
//! A write to a vacant range fails if another client got there first, and is then repeated at the new end.

use std::time::{Duration, Instant};

use bytes::Bytes;
use fuser::Errno;
use synod_fs_client::inode::{LockFamily, LockMode, Op};
use synod_fs_client::{Error, File};
use tokio::time::sleep;

use crate::errno::{Result, errno};
use crate::master::Master;
use crate::node::Node;

/// Buffered appends beyond this are sent. With one more write, they still fit in one atomic piece.
pub(super) const MAX_APPEND_BYTES: usize = 4 << 20;
/// Time after which an append goes on without the lock, and the interval between the attempts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// Adds `bytes` to the end of a file. Returns the file's length after them.
pub(super) async fn append(
    master: &Master,
    node: &Node,
    file: &File,
    mut bytes: Bytes,
) -> Result<u64> {
    let chunk_bytes = u64::from(file.layout().chunk_bytes);
    let mut is_locked = false;
    let attempts = async {
        loop {
            let start = master.client()?.stat(node.id).await.map_err(errno)?.status.size;
            let end = start + bytes.len() as u64;
            // The two parts around a chunk's end are not atomic, so others must not write between them.
            if !is_locked && start.saturating_sub(1) / chunk_bytes != (end - 1) / chunk_bytes {
                is_locked = true;
                lock_end(master, node, LockMode::Exclusive).await?;
                continue;
            }

            let mut writer = file.extender_from(start);
            let write = async {
                writer.write_unbuffered(bytes.clone()).await?;
                writer.finish().await
            };
            match write.await {
                Ok(()) => return Ok(end),
                Err(Error::Conflict) => {}
                Err(Error::Partial(done, cause)) if *cause == Error::Conflict => {
                    bytes = bytes.slice(done as usize..);
                }
                Err(error) => return Err(errno(error)),
            }
        }
    };
    let appended = attempts.await;
    if is_locked {
        // A lock that stays behind only delays the appends at later chunks' ends.
        lock_end(master, node, LockMode::Free).await.ok();
    }
    appended
}

async fn lock_end(master: &Master, node: &Node, mode: LockMode) -> Result<()> {
    let started_at = Instant::now();
    loop {
        let lock = master.session().lock(LockFamily::Upload, 0, mode);
        match master.perform(None, Op::Lock(node.id.into(), lock)).await {
            Err(Errno::EAGAIN) if started_at.elapsed() < LOCK_TIMEOUT => {
                sleep(LOCK_PAUSE).await;
            }
            // Without the lock, a write can be split by another, and still overwrites nothing.
            Ok(_) | Err(Errno::EAGAIN) => return Ok(()),
            Err(errno) => return Err(errno),
        }
    }
}
