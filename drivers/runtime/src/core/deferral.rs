//! Decides whether the announcement of a commit waits for the next message of its link.
//!
//! An announcement of its own costs the leader a system call, and wakes the follower. If writes follow
//! each other closely, the next append can carry it. But a client may be waiting for the follower
//! before it writes again. An announcement that has waited in vain therefore makes many later ones
//! leave at once.

use std::time::Duration;

use synod_engine::Instant;

/// Maximum wait for another message. The timer may add one millisecond.
const MAX_WAIT: Duration = Duration::from_millis(2);

/// Number of announcements that leave at once on a new link, and after a forwarded proposal.
const PROMPT: u32 = 64;

/// Maximum number of announcements that leave at once after a wait in vain.
const MAX_BACKOFF: u32 = 1024;

/// The state of one link.
#[derive(Debug)]
pub(crate) struct Deferral {
    /// The time at which the waiting messages must leave.
    due: Option<Instant>,
    /// Number of further announcements that leave at once.
    prompt: u32,
    /// Grows with each wait in vain, and shrinks with each wait that saved a write.
    backoff: u32,
}

/// The messages that were queued for a link since the last decision.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Queued {
    Nothing,
    /// Only [deferrable](synod_engine::Message::is_deferrable) messages.
    Deferrable,
    Urgent,
}

impl Deferral {
    pub(crate) fn new() -> Self {
        Self { due: None, prompt: PROMPT, backoff: 0 }
    }

    /// Returns whether the link must write its messages now.
    pub(crate) fn must_write(&mut self, now: Instant, queued: Queued) -> bool {
        if self.due.take_if(|due| *due <= now).is_some() {
            self.backoff = (4 * self.backoff + 4).min(MAX_BACKOFF);
            self.prompt = self.prompt.max(self.backoff);
            return true;
        }

        match queued {
            Queued::Nothing => false,
            Queued::Deferrable if self.prompt == 0 => {
                self.due.get_or_insert(now + MAX_WAIT);
                false
            }
            Queued::Deferrable => {
                self.prompt -= 1;
                self.due = None;
                true
            }
            Queued::Urgent => {
                if self.due.take().is_some() {
                    self.backoff /= 2;
                }
                true
            }
        }
    }

    /// Records that the peer has forwarded a proposal, whose client waits for the announcement.
    pub(crate) fn note_proposal(&mut self) {
        self.prompt = self.prompt.max(PROMPT);
    }

    /// The time at which [`must_write`](Self::must_write) has to be called again.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::START;

    /// A link on which the next announcement waits.
    fn busy() -> Deferral {
        let mut deferral = Deferral::new();
        assert!((0..PROMPT).all(|_| deferral.must_write(NOW, Queued::Deferrable)));
        deferral
    }

    #[test]
    fn the_next_append_carries_the_announcement() {
        let mut deferral = busy();
        for _ in 0..100 {
            assert!(!deferral.must_write(NOW, Queued::Deferrable));
            assert!(!deferral.must_write(NOW, Queued::Nothing));
            assert!(deferral.must_write(NOW, Queued::Urgent));
            assert_eq!(deferral.deadline(), None, "an idle link needs no timer");
        }
    }

    #[test]
    fn later_announcements_do_not_prolong_the_wait() {
        let mut deferral = busy();
        assert!(!deferral.must_write(NOW, Queued::Deferrable));
        assert!(!deferral.must_write(NOW + MAX_WAIT / 2, Queued::Deferrable));
        assert_eq!(deferral.deadline(), Some(NOW + MAX_WAIT));
        assert!(deferral.must_write(NOW + MAX_WAIT, Queued::Nothing));
        assert_eq!(deferral.deadline(), None);
    }

    #[test]
    fn a_client_that_waits_for_the_follower_is_rarely_delayed() {
        let mut deferral = busy();
        let mut now = NOW;
        let mut waits = 0;
        for _ in 0..10_000 {
            assert!(deferral.must_write(now, Queued::Urgent));
            if !deferral.must_write(now, Queued::Deferrable) {
                waits += 1;
                now = deferral.deadline().unwrap();
                assert!(deferral.must_write(now, Queued::Nothing));
            }
        }
        assert_eq!(waits, 14);
    }

    #[test]
    fn a_writer_that_pauses_now_and_then_keeps_most_of_the_gain() {
        let mut deferral = busy();
        let mut now = NOW;
        let mut saved = 0;
        for round in 0..1000 {
            let waits = !deferral.must_write(now, Queued::Deferrable);
            if round % 50 == 0 {
                now = now + MAX_WAIT;
            } else if waits {
                saved += 1;
            }
            assert!(deferral.must_write(now, Queued::Urgent));
        }
        assert_eq!(saved, 900);
    }

    #[test]
    fn a_follower_that_forwards_proposals_never_waits() {
        let mut deferral = busy();
        for _ in 0..1000 {
            deferral.note_proposal();
            assert!(deferral.must_write(NOW, Queued::Deferrable));
        }
    }
}
