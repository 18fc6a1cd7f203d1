//! Decides whether a write may be buffered.
//!
//! Shells and many programs do not check the result of `close`. A write that may be refused is
//! therefore sent at once, so that `write` itself fails.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use synod_fs_client::quotas::Room;
use synod_io::sync::lock;

/// Time for which an answer about the space is used.
const VALID: Duration = Duration::from_secs(1);
/// With room for fewer files, the creation of a file is not put off.
const MIN_FILES: u64 = 10_000;

/// The bytes that may be buffered without another question.
#[derive(Clone, Copy, Default)]
pub(super) struct Allowance {
    bytes: u64,
    has_names: bool,
    asked_at: Option<Instant>,
}

impl Allowance {
    /// The `room` that the master has just reported, which does not count the `buffered_bytes`.
    pub(super) fn new(room: Room, buffered_bytes: usize) -> Self {
        Self {
            bytes: room.safe_bytes.saturating_sub(buffered_bytes as u64),
            has_names: room.safe_files >= MIN_FILES,
            asked_at: Some(Instant::now()),
        }
    }

    pub(super) fn is_current(self) -> bool {
        self.asked_at.is_some_and(|at| at.elapsed() < VALID)
    }

    fn take(&mut self, bytes: u64) -> bool {
        let fits = self.is_current() && bytes <= self.bytes;
        self.bytes -= if fits { bytes } else { 0 };
        fits
    }
}

/// The room of the whole mount.
///
/// No byte is granted beyond a recent answer of the master, after a refusal until a write succeeds, or
/// once the mount stops.
#[derive(Default)]
pub(super) struct Space {
    /// The allowance of the tightest directory.
    allowance: Mutex<Allowance>,
    is_refused: AtomicBool,
    is_stopping: AtomicBool,
}

impl Space {
    /// Books the room to buffer this many bytes, from the mount's allowance or from the file's `own`.
    pub(super) fn take(&self, own: &mut Allowance, bytes: u64) -> bool {
        !self.is_refused.load(Relaxed)
            && !self.is_stopping.load(Relaxed)
            && (lock(&self.allowance).take(bytes) || own.take(bytes))
    }

    /// Whether every directory has room for many more files.
    pub(super) fn has_names(&self) -> bool {
        lock(&self.allowance).has_names && !self.is_refused.load(Relaxed)
    }

    pub(super) fn is_current(&self) -> bool {
        lock(&self.allowance).is_current()
    }

    pub(super) fn renew(&self, allowance: Allowance) {
        *lock(&self.allowance) = allowance;
    }

    /// Records that a write was refused. Returns whether the one before was refused too.
    pub(super) fn note_refusal(&self) -> bool {
        self.is_refused.swap(true, Relaxed)
    }

    pub(super) fn note_success(&self) {
        self.is_refused.store(false, Relaxed);
    }

    pub(super) fn stop(&self) {
        self.is_stopping.store(true, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_granted_within_the_answer_and_not_after_a_refusal_or_a_stop() {
        let space = Space::default();
        let take = |bytes| space.take(&mut Allowance::default(), bytes);
        assert!(!take(1));
        // A time in the future stays current on a machine that stalls.
        let asked_at = Some(Instant::now() + Duration::from_hours(1));
        space.renew(Allowance { bytes: 10, has_names: true, asked_at });
        assert!(take(6) && !take(6));

        space.note_refusal();
        assert!(!take(1) && !space.has_names());
        space.note_success();
        assert!(take(1) && space.has_names());
        space.stop();
        assert!(!take(1));
    }
}
