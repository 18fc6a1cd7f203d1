//! Makes Linux kill this process at a deadline, even if the process is stopped or never scheduled.
//!
//! The watchdog's death closes its files, which kills the command and removes the floating
//! addresses. See timer_create(2).

use std::time::{Duration, Instant};
use std::{io, mem, ptr};

use rustix::time::{ClockId, clock_gettime};

/// A timer that sends SIGKILL to this process, unless it is dropped first.
pub(super) struct KillTimer {
    /// The `timer_t`, which is an opaque pointer. As an integer, it may move between threads.
    id: usize,
}

#[expect(unsafe_code, reason = "POSIX timers have no wrapper in std, rustix or our part of nix")]
impl KillTimer {
    /// Creates a timer without a deadline.
    pub(super) fn create() -> io::Result<Self> {
        // SAFETY: the struct holds integers and optional pointers, for which zero is valid.
        let mut event: libc::sigevent = unsafe { mem::zeroed() };
        event.sigev_notify = libc::SIGEV_SIGNAL;
        event.sigev_signo = libc::SIGKILL;

        // Unlike the clock of the lease, this one goes on while the machine is suspended.
        let clock = libc::CLOCK_BOOTTIME;
        let mut id = ptr::null_mut();
        // SAFETY: both pointers refer to local values of the expected types.
        let code = unsafe { libc::timer_create(clock, &raw mut event, &raw mut id) };
        if code < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { id: id.expose_provenance() })
    }

    /// Replaces the deadline. One that has passed kills the process at once.
    pub(super) fn set(&self, deadline: Instant) {
        // The time is absolute and its clock is read first, so a stall here cannot delay it.
        let now = Duration::try_from(clock_gettime(ClockId::Boottime)).expect("it is positive");
        let at = now + deadline.saturating_duration_since(Instant::now());

        // SAFETY: the struct holds only integers.
        let mut setting: libc::itimerspec = unsafe { mem::zeroed() };
        setting.it_value.tv_sec = at.as_secs() as _;
        setting.it_value.tv_nsec = at.subsec_nanos() as _;
        // SAFETY: the timer exists until `drop`, and the old setting is not asked for.
        let code = unsafe {
            libc::timer_settime(
                self.raw(),
                libc::TIMER_ABSTIME,
                &raw const setting,
                ptr::null_mut(),
            )
        };
        assert_eq!(code, 0, "a valid timer accepts any valid time");
    }

    fn raw(&self) -> libc::timer_t {
        ptr::with_exposed_provenance_mut(self.id)
    }
}

impl Drop for KillTimer {
    #[expect(unsafe_code, reason = "see above")]
    fn drop(&mut self) {
        // SAFETY: the timer exists, and is not used again.
        unsafe { libc::timer_delete(self.raw()) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The process tests cover a timer that fires.
    #[test]
    fn a_timer_that_is_dropped_spares_the_process() {
        let timer = KillTimer::create().unwrap();
        timer.set(Instant::now() + Duration::from_secs(3_600));
        let timers = || std::fs::read_to_string("/proc/self/timers").ok();
        assert!(timers().is_none_or(|listed| listed.contains("signal: 9/")));
        drop(timer);
        assert!(timers().is_none_or(|listed| listed.is_empty()));
    }
}
