//! Decides when a follower requests missing entries. After each fruitless request it waits twice as
//! many pings, because its disk may be full and its driver may be dropping the entries.

use crate::Phase;

/// Maximum number of times that the wait doubles.
const MAX_DOUBLINGS: u32 = 6;
/// Number of pings without progress after which a running synchronisation is assumed to have lost a
/// message.
const QUIET_PINGS: u32 = 20;

/// Tracks whether a follower needs entries to be resent.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Resync {
    is_due: bool,
    /// Whether a request was sent and the leader has not restarted the synchronisation.
    has_asked: bool,
    /// Requests sent since entries were last accepted.
    vain: u32,
    /// Pings to wait before the next request.
    pings: u32,
    /// Pings since the leader's last message about the history.
    quiet: u32,
}

impl Resync {
    /// Records that a message does not fit the history, or cannot be accepted now.
    pub(super) fn lacks(&mut self) {
        // After one loss, all messages in flight fail to fit. One request covers them.
        self.is_due |= !self.has_asked;
    }

    /// Records that the leader restarted the synchronisation.
    pub(super) fn begins(&mut self) {
        self.is_due = false;
        self.has_asked = false;
        self.quiet = 0;
    }

    /// Records that the summary was sent to the leader.
    pub(super) fn asked(&mut self) {
        self.is_due = false;
        self.has_asked = true;
    }

    /// Records that entries were accepted.
    pub(super) fn took_in(&mut self) {
        self.vain = 0;
        self.pings = 0;
        self.quiet = 0;
    }

    /// Counts a ping. During a synchronisation, pings alone suggest that a request or its answer
    /// was lost.
    pub(super) fn pinged(&mut self, phase: Phase) {
        self.pings = self.pings.saturating_sub(1);
        self.quiet = if phase == Phase::Synchronisation { self.quiet + 1 } else { 0 };
        if self.quiet >= QUIET_PINGS {
            self.is_due = true;
            self.has_asked = false;
            self.quiet = 0;
        }
    }

    /// Whether to ask now.
    pub(super) fn ask(&mut self) -> bool {
        let asks = self.is_due && self.pings == 0;
        if asks {
            self.asked();
            self.pings = 1 << self.vain.min(MAX_DOUBLINGS);
            self.vain += 1;
        }
        asks
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn unanswered_resync_requests_back_off_until_entries_arrive() {
        let mut resync = Resync::default();
        assert!(!resync.ask(), "nothing is missing");
        let mut asked_at = Vec::new();
        for ping in 0..200 {
            resync.lacks();
            if resync.ask() {
                asked_at.push(ping);
                resync.lacks();
                assert!(!resync.ask(), "not before the leader begins again");
                resync.begins();
            }
            resync.pinged(Phase::Broadcast);
        }
        assert_eq!(asked_at, [0, 1, 3, 7, 15, 31, 63, 127, 191]);
        resync.took_in();
        resync.lacks();
        assert!(resync.ask());
    }

    #[test]
    fn a_silent_synchronisation_is_requested_again() {
        let mut resync = Resync::default();
        resync.asked();
        let asked_at: Vec<_> = (1..=60)
            .filter(|ping| {
                resync.pinged(Phase::Synchronisation);
                if *ping == 30 {
                    resync.begins();
                }
                resync.ask()
            })
            .collect();
        assert_eq!(asked_at, [20, 50]);
    }
}
