//! Lets `open` use the answer to its own lookup, so that it asks the master once.
//!
//! The kernel looks a file's name up in each call, and then sends `open` on the same thread. An answer
//! to that lookup has all writes that were closed before the call began.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use synod_fs_client::inode::{Kind, Name, Opened, Stat};
use synod_fs_client::{Error, InodeId};
use synod_io::sync::lock;

use crate::errno::{Result, errno};
use crate::master::Master;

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

/// The recent answers to lookups of files.
///
/// A thread has at most one answer, that of its last lookup. An answer is used at most once, by that
/// thread, and only while it is fresh.
#[derive(Default)]
pub(crate) struct Lookups {
    answers: Mutex<VecDeque<LookedUp>>,
    /// Whether the user has looked up a name that it may not read.
    is_write_only: AtomicBool,
}

impl Lookups {
    /// Asks for the inode that has this name. `thread` may go on to open it, and is 0 if unknown.
    pub(crate) async fn look_up(
        &self,
        master: &Master,
        name: Name,
        thread: u32,
    ) -> Result<Option<Stat>> {
        let client = master.client()?;
        lock(&self.answers).retain(|earlier| earlier.thread != thread);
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
            self.keep(LookedUp { thread, opened, asked_at, answered_at: Instant::now() });
        }
        Ok(Some(stat))
    }

    fn keep(&self, answer: LookedUp) {
        let mut answers = lock(&self.answers);
        answers.truncate(MAX_ANSWERS - 1);
        answers.push_front(answer);
    }

    /// The answer that `thread` has just got about `file`.
    pub(crate) fn take(&self, file: InodeId, thread: u32) -> Option<LookedUp> {
        let mut answers = lock(&self.answers);
        let index = answers.iter().position(|last| last.thread == thread)?;
        answers.remove(index).filter(|last| {
            last.opened.stat.status.id == file
                && last.answered_at.elapsed() < SAME_CALL
                && last.asked_at.elapsed() < MAX_AGE
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::stat;

    #[test]
    fn an_answer_serves_one_open_of_its_own_thread_and_file_while_it_is_fresh() {
        let lookups = Lookups::default();
        let keep = |thread, at| {
            let opened = Opened { stat: stat(7), chunks: [].into(), contents: None };
            lookups.keep(LookedUp { thread, opened, asked_at: at, answered_at: at });
        };
        // A time in the future stays fresh on a machine that stalls.
        let fresh = Instant::now() + Duration::from_hours(1);
        keep(1, fresh);
        keep(2, fresh);
        keep(3, Instant::now() - SAME_CALL);

        let opens = [(7, 4), (7, 1), (7, 1), (8, 2), (7, 3)];
        let used = opens.map(|(file, thread)| lookups.take(InodeId(file), thread).is_some());
        assert_eq!(used, [false, true, false, false, false]);
    }
}
