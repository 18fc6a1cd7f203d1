//! Finds out through `/proc` whether the thread behind a request holds a lock, or is being killed.
//! The kernel gives the number 0 for a thread outside the mount's PID namespace.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};
use synod_fs_client::InodeId;
use synod_fs_client::fence::Fence;
use synod_fs_client::inode::{Lock, LockFamily, SessionId};
use synod_io::sync::lock;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::errno::Result;
use crate::handles::Handle;
use crate::session::SessionState;

/// Time for which the facts about a thread are used. Its number may later go to another.
const VALID: Duration = Duration::from_secs(1);
/// Interval between the checks whether the caller of a request that waits has been killed.
const KILL_CHECK: Duration = Duration::from_millis(250);
/// The kernel's flag for a thread that exits because its process ends.
const PF_SIGNALED: u64 = 0x400;

/// The numbers of a device and an inode.
type Identity = (u64, u64);

/// The facts about a thread. Each is read when it is first needed, and is `None` if that has failed.
#[derive(Default)]
struct Thread {
    process: OnceCell<Option<u32>>,
    files: OnceCell<Option<HashSet<Identity>>>,
}

/// The fence, and the facts that tie a thread to the locks in it.
///
/// - A thread whose process has lost a lock is refused, until the process closes the lock's file.
/// - A thread about which nothing is known counts as the holder of every lock.
/// - The session is read while the fence is locked, so it is never older than a recorded lock.
#[derive(Default)]
pub(crate) struct Callers(Mutex<State>);

#[derive(Default)]
struct State {
    fence: Fence,
    /// The mount's device number.
    device: Option<u64>,
    threads: HashMap<u32, Thread>,
    cleared_at: Option<Instant>,
}

impl State {
    fn expire(&mut self) {
        if self.cleared_at.is_none_or(|at| at.elapsed() >= VALID) {
            self.threads.clear();
            self.cleared_at = Some(Instant::now());
        }
    }
}

impl Callers {
    pub(crate) fn set_device(&self, device: Option<u64>) {
        lock(&self.0).device = device;
    }

    /// The process of a thread, or the thread itself if that is unknown.
    pub(crate) fn process_of(&self, thread: u32) -> u32 {
        let mut state = lock(&self.0);
        state.expire();
        let facts = state.threads.entry(thread).or_default();
        facts.process.get_or_init(|| read_process(thread)).unwrap_or(thread)
    }

    /// Admits a change by `thread`. Returns the session of its locks, in which the change must be sent.
    /// Fails with `EIO` if these locks are known to be lost.
    pub(crate) fn admit(
        &self,
        session: &impl SessionState,
        thread: u32,
    ) -> Result<Option<SessionId>> {
        let mut state = lock(&self.0);
        state.expire();
        let State { fence, device, threads, .. } = &mut *state;
        let Thread { process, files } = threads.entry(thread).or_default();

        // A thread about which nothing is known may hold any lock.
        let is_caller =
            |holder| process.get_or_init(|| read_process(thread)).is_none_or(|own| own == holder);
        let has_open = |file: InodeId| {
            let files = files.get_or_init(|| read_files(thread)).as_ref();
            files.zip(*device).is_none_or(|(files, device)| files.contains(&(device, file.0)))
        };
        session.unless_lost(fence.session_of(session.id(), is_caller, has_open))
    }

    /// Records that `thread` has closed a descriptor of this lock `owner`.
    pub(crate) fn note_close(
        &self,
        session: &impl SessionState,
        thread: u32,
        file: InodeId,
        owner: u64,
    ) {
        let State { fence, threads, .. } = &mut *lock(&self.0);
        fence.closed(file, owner);

        // Listing a thread's files costs a system call for each, and only those with a `flock` matter.
        let has_flock = fence.session_of(session.id(), |_| false, |id| id == file).is_some();
        if has_flock {
            threads.remove(&thread);
        }
    }

    /// Records that the last descriptor of an open file is closed.
    pub(crate) fn note_release(&self, handle: Handle) {
        lock(&self.0).fence.released(handle.number());
    }

    /// Records a lock that a program has got or freed.
    pub(crate) fn note_lock(
        &self,
        session: &impl SessionState,
        file: InodeId,
        handle: Handle,
        set: Lock,
    ) {
        let mut state = lock(&self.0);
        state.fence.set(file, handle.number(), set, session.certain_id());
        if set.family == LockFamily::Flock {
            // After `exec 9>file; flock 9`, a shell holds a lock that another process has taken.
            state.cleared_at = None;
        }
    }
}

fn read_process(thread: u32) -> Option<u32> {
    let status = read_text(&format!("/proc/{thread}/status"))?;
    status.lines().find_map(|line| line.strip_prefix("Tgid:")?.trim().parse().ok())
}

fn read_files(thread: u32) -> Option<HashSet<Identity>> {
    let descriptors = fs::read_dir(format!("/proc/{thread}/fd")).ok()?.flatten();
    let files: HashSet<_> = descriptors.filter_map(|entry| identify(&entry.path())).collect();
    // A mount without the right to trace the thread may list its descriptors, and follow none.
    (!files.is_empty()).then_some(files)
}

/// Uses the kernel's cached attributes. A request to this mount would wait for its own sender.
pub(crate) fn identify(path: &Path) -> Option<Identity> {
    let stat = statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok()?;
    Some((makedev(stat.stx_dev_major, stat.stx_dev_minor), stat.stx_ino))
}

/// Waits until a signal ends the thread's process, so that no result of a request can reach it.
///
/// The kernel interrupts a request once, for any signal (`request_wait_answer` in Linux's
/// `fs/fuse/dev.c`). It reports no later SIGKILL, and nothing while a killed thread exits.
pub(crate) async fn killed(thread: u32) {
    loop {
        sleep(KILL_CHECK).await;
        // Some kernels block this read during an `exec`, which may be waiting for our answer to a `close`.
        if spawn_blocking(move || is_killed(thread)).await.unwrap_or(false) {
            return;
        }
    }
}

fn is_killed(thread: u32) -> bool {
    let stat = read_text(&format!("/proc/{thread}/stat")).unwrap_or_default();
    // The fields are numbered as in proc_pid_stat(5). The second is a name, which may have spaces.
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields).split_whitespace();
    let field = |number: usize| fields.clone().nth(number - 3)?.parse::<u64>().ok();
    let [flags, pending, exit_status] = [9, 31, 52].map(|number| field(number).unwrap_or(0));

    // The kernel adds SIGKILL to the pending signals of each thread that is to end. That signal is
    // gone when the thread closes its files. After a plain `exit`, their writes must be waited for.
    pending & (1 << (libc::SIGKILL - 1)) != 0
        || flags & PF_SIGNALED != 0 && libc::WIFSIGNALED(exit_status as i32)
}

/// These files include the program's name, which need not be UTF-8.
fn read_text(path: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(path).ok()?).into())
}

#[cfg(test)]
mod tests {
    use fuser::{Errno, FileHandle};
    use synod_fs_client::inode::LockMode;

    use super::*;

    #[test]
    fn a_process_that_has_lost_a_lock_is_refused_until_it_closes_the_file() {
        let (callers, file) = (Callers::default(), InodeId(7));
        let [old, new] = [10, 11].map(SessionId);
        let pid = std::process::id();
        let (family, mode) = (LockFamily::Posix, LockMode::Exclusive);
        let held = Lock { session: old, owner: 1, family, mode, first: 0, last: 9, pid };
        let handle = Handle(FileHandle(2));
        callers.note_lock(&old, file, handle, held);
        assert_eq!(callers.admit(&old, pid), Ok(Some(old)));

        callers.note_lock(&new, file, handle, Lock { mode: LockMode::Free, ..held });
        assert_eq!(callers.admit(&new, pid), Err(Errno::EIO), "unlocking lifts no fence");
        assert_eq!(callers.admit(&new, 0), Err(Errno::EIO), "an unknown thread may be the holder");

        callers.note_close(&new, pid, file, held.owner);
        assert_eq!(callers.admit(&new, pid), Ok(None));
    }
}
