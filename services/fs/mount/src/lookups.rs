//! Lets `open` use the answer to its own lookup, so that it asks the master once.
//!
//! The kernel looks a file's name up in each call, and then sends `open` on the same thread. An answer
//! to that lookup has all writes that were closed before the call began.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use synod_fs_client::inode::{Kind, Name, Opened, Stat};
use synod_fs_client::{Error, InodeId};
use synod_io::sync::lock;

use crate::errno::{Result, errno};
use crate::mount::Mount;

/// Maximum number of answers that are kept. Each can have 64 KiB of contents.
const MAX_ANSWERS: usize = 64;
/// Time after an answer within which an `open` counts as part of the same call.
const SAME_CALL: Duration = Duration::from_millis(5);
/// The longest time from the question to the `open`. A deleted file is kept for longer, until each
/// session has been renewed twice, and this mount's next renewal lists it.
const MAX_AGE: Duration = Duration::from_millis(200);

/// The last file that a thread has looked up.
pub(crate) struct LookedUp {
    thread: u32,
    pub(crate) opened: Opened,
    pub(crate) asked_at: Instant,
    answered_at: Instant,
}

pub(crate) type Lookups = VecDeque<LookedUp>;

impl Mount {
    /// Asks for the inode that has this name. `thread` may go on to open it, and is 0 if unknown.
    pub(crate) async fn look_up(&self, name: Name, thread: u32) -> Result<Option<Stat>> {
        let client = self.client()?;
        lock(&self.lookups).retain(|earlier| earlier.thread != thread);
        if thread == 0 || self.is_write_only.load(Relaxed) {
            return client.lookup(name).await.map_err(errno);
        }

        let asked_at = Instant::now();
        let opened = match client.open_name(name.clone()).await {
            Ok(Some(opened)) => opened,
            Ok(None) => return Ok(None),
            Err(Error::Denied(_)) => {
                // A user may look up a name that it may only write. Each denial is audited.
                let stat = client.lookup(name).await.map_err(errno)?;
                self.is_write_only.store(true, Relaxed);
                return Ok(stat);
            }
            Err(error) => return Err(errno(error)),
        };

        let stat = opened.stat.clone();
        if stat.kind == Kind::File {
            let mut lookups = lock(&self.lookups);
            lookups.truncate(MAX_ANSWERS - 1);
            lookups.push_front(LookedUp { thread, opened, asked_at, answered_at: Instant::now() });
        }
        Ok(Some(stat))
    }

    /// The answer that `thread` has just got about `file`.
    pub(crate) fn take_lookup(&self, file: InodeId, thread: u32) -> Option<LookedUp> {
        let mut lookups = lock(&self.lookups);
        let index = lookups.iter().position(|last| last.thread == thread)?;
        lookups.remove(index).filter(|last| {
            last.opened.stat.status.id == file
                && last.answered_at.elapsed() < SAME_CALL
                && last.asked_at.elapsed() < MAX_AGE
        })
    }
}
