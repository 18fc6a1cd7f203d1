//! A leader's replication state for one follower.
//!
//! **Arbiters** vote and respond, but receive only heartbeats. To the other nodes an arbiter is a
//! voter that has missed every append so far, which Raft allows indefinitely:
//!
//! * *Committed entries stay.* A majority of the voters holds them, and none of these is an
//!   arbiter, by the rule [`Rules::arbiters_hold_nothing`](crate::Rules::arbiters_hold_nothing).
//!   Any later leader has the vote of one of them, which compares logs (§5.4.1). The arbiter also
//!   compares logs. Its own is empty, or holds entries from an earlier member role, before it was
//!   removed. Its past acknowledgements stay binding.
//! * *A read confirmation or a lease promise* states only that no other leader was or will be
//!   elected. Votes decide that, and an arbiter votes. It therefore counts for these (§8; thesis
//!   §6.4), and for the leader's quorum check (thesis §6.2).
//!
//! An arbiter does not know that it is one, because the membership is a log entry. Like any node
//! whose log does not list it as a voter, it does not campaign.

use synod_consensus::Index;
use synod_engine::TaskId;
use synod_log::{CatchUp, FollowerProgress, Presence, Standing, Window};

/// Heartbeat replies that overtake the answer to a probe before the probe counts as accepted.
const OVERTAKING_REPLIES: u8 = 2;

/// A follower's progress: `nextIndex` and `matchIndex` of figure 2, and the appends in flight.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Progress {
    /// Whether the follower responds, and is still a member.
    pub(crate) presence: Presence,
    /// The last index at which the follower's log is durable and agrees with the leader's.
    pub(crate) matched: Index,
    /// The next entry to send.
    pub(crate) next: Index,
    /// The commit index last sent to the follower.
    pub(crate) sent_commit: Index,
    pub(crate) mode: Mode,
    /// The last read round that the follower confirmed (thesis §6.4).
    pub(crate) round: u64,
    /// Whether the follower keeps up with new entries.
    pub(crate) catch_up: CatchUp,
    /// `matched` at the last heartbeat. No change by the next heartbeat means a lost message or a
    /// slow disk.
    pub(crate) matched_at_heartbeat: Index,
    /// The index that was probed while appends were in flight. Conflicts at other indices come from
    /// reordered appends, and do not justify resending the window.
    pub(crate) asked: Option<Index>,
    /// The task that is reading the follower's next entries from disk, and their first index.
    pub(crate) reading: Option<(TaskId, Index)>,
    /// Whether that read failed. It is not retried before the next heartbeat.
    pub(crate) is_unread: bool,
    /// Heartbeat replies since the current probe was first sent.
    overtaking_replies: u8,
    /// Whether a probe has counted as accepted, with no acknowledgement since.
    is_assumed: bool,
    window: Window,
}

/// The leader's replication mode for a follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Mode {
    /// The point where the logs agree is unknown, so one append is sent at a time.
    Probe {
        /// Whether that append is in flight.
        asked: bool,
    },
    /// The logs agree up to what was sent: a window of appends.
    Replicate,
    /// The follower needs compacted entries, so it receives the snapshot.
    Install {
        /// The last index of the snapshot.
        index: Index,
        /// Heartbeats since the snapshot was sent.
        age: u32,
    },
    /// The follower is an arbiter: no entries are sent, and its acknowledgements are ignored.
    Arbiter,
}

impl Progress {
    /// Creates the state of a follower whose log is unknown. `next` is a guess.
    pub(crate) fn new(next: Index, presence: Presence) -> Self {
        Self {
            presence,
            matched: Index::ZERO,
            next,
            sent_commit: Index::ZERO,
            mode: Mode::Probe { asked: false },
            round: 0,
            catch_up: CatchUp::default(),
            matched_at_heartbeat: Index::ZERO,
            asked: None,
            reading: None,
            is_unread: false,
            overtaking_replies: 0,
            is_assumed: false,
            window: Window::default(),
        }
    }

    /// An arbiter, which has no log.
    pub(crate) fn arbiter(presence: Presence) -> Self {
        Self { mode: Mode::Arbiter, ..Self::new(Index(1), presence) }
    }

    /// Whether the follower is an arbiter, which votes but has no log.
    pub(crate) fn is_arbiter(&self) -> bool {
        self.mode == Mode::Arbiter
    }

    /// Whether `commit` should be sent to the follower before the next heartbeat.
    pub(crate) fn waits_for(&self, commit: Index) -> bool {
        self.sent_commit < commit && !self.is_arbiter()
    }

    /// Whether one more append may be sent within these bounds.
    pub(crate) fn has_room(&self, max_appends: usize, max_bytes: usize) -> bool {
        match self.mode {
            Mode::Probe { asked } => !asked,
            Mode::Replicate => self.window.has_room(max_appends, max_bytes),
            Mode::Install { .. } | Mode::Arbiter => false,
        }
    }

    /// Records a sent append that ends with `last`.
    pub(crate) fn sent(&mut self, last: Index, size_bytes: usize) {
        match &mut self.mode {
            // A probe may be rejected, so `next` stays until the answer.
            Mode::Probe { asked } => *asked = true,
            // Appends are pipelined: `next` advances without waiting for the acknowledgement.
            Mode::Replicate => {
                self.next = last.next();
                self.window.sent(last, size_bytes);
            }
            Mode::Install { .. } | Mode::Arbiter => {}
        }
    }

    /// Records that the follower has everything up to `index`. Returns whether `matched` advanced.
    pub(crate) fn matches(&mut self, index: Index) -> bool {
        self.window.acknowledged(index);

        // Replies may be reordered, and `matchIndex` never decreases (figure 2).
        let is_new = index > self.matched;
        self.is_assumed &= !is_new;
        self.matched = self.matched.max(index);
        self.next = self.next.max(self.matched.next());
        match self.mode {
            // The point of agreement is found, and replaces the guess.
            Mode::Probe { .. } => {
                self.mode = Mode::Replicate;
                self.overtaking_replies = 0;
                self.next = self.matched.max(index).next();
            }
            // A lower index answers an earlier append, not the snapshot.
            Mode::Install { index: awaited, .. } if self.matched >= awaited => {
                self.mode = Mode::Replicate;
            }
            Mode::Replicate | Mode::Install { .. } | Mode::Arbiter => {}
        }
        is_new
    }

    /// Looks for the point of agreement again, from `next` on.
    pub(crate) fn probe(&mut self, next: Index) {
        self.mode = Mode::Probe { asked: false };

        // A follower keeps acknowledged entries for the whole term, so the search stops above them.
        self.next = next.max(self.matched.next());
        self.asked = None;
        self.overtaking_replies = 0;
        self.window.clear();
    }

    /// Records a heartbeat reply.
    pub(crate) fn confirmed(&mut self) {
        if self.mode == (Mode::Probe { asked: true }) {
            self.overtaking_replies = OVERTAKING_REPLIES.min(self.overtaking_replies + 1);
        }
    }

    /// Counts a heartbeat during a probe. Sends the probe again, or opens the window.
    pub(crate) fn probe_is_unanswered(&mut self) {
        // A rejection does not wait for the follower's disk, but an acknowledgement does. A follower
        // that answers only heartbeats has thus accepted the probe, and needs the later entries for
        // its reads. A wrong guess ends in a conflict. It is not repeated, because a follower with a
        // full disk drops all entries.
        if self.overtaking_replies == OVERTAKING_REPLIES && !self.is_assumed {
            self.mode = Mode::Replicate;
            self.overtaking_replies = 0;
            self.is_assumed = true;
        } else {
            self.mode = Mode::Probe { asked: false };
        }
    }

    /// Handles the possible loss of all appends in flight. A probe keeps its guess: restarting from
    /// `matched` would send the whole log to a follower whose log is still unknown.
    pub(crate) fn lost(&mut self) {
        let is_assumed = core::mem::take(&mut self.is_assumed);
        self.overtaking_replies = 0;
        match &mut self.mode {
            Mode::Probe { asked } => *asked = false,
            Mode::Replicate if is_assumed => self.probe(self.next),
            Mode::Replicate | Mode::Install { .. } => self.probe(self.matched.next()),
            Mode::Arbiter => {}
        }
    }

    /// Counts a heartbeat. Returns whether a removed follower can be dropped: it knows that its
    /// removal is committed, or the grace period is over.
    pub(crate) fn has_left(&mut self, commit: Index) -> bool {
        // A follower commits only entries that it holds, and only up to an index that it was sent.
        self.presence.has_left(self.matched.min(self.sent_commit).min(commit))
    }

    /// Records that the snapshot up to `index` was sent.
    pub(crate) fn installing(&mut self, index: Index) {
        self.mode = Mode::Install { index, age: 0 };
        self.window.clear();
    }
}

impl FollowerProgress for Progress {
    fn presence(&self) -> &Presence {
        &self.presence
    }

    fn presence_mut(&mut self) -> &mut Presence {
        &mut self.presence
    }

    fn round(&self) -> u64 {
        self.round
    }

    fn standing(&self) -> Standing {
        let is_heard = self.presence.is_responsive();
        Standing { matched: self.matched, caught_up: self.catch_up.has_caught_up(), is_heard }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_that_is_answered_opens_the_window() {
        let mut progress = Progress::new(Index(8), Presence::default());
        assert!(progress.has_room(2, 100));
        progress.sent(Index(7), 0);
        assert!(!progress.has_room(2, 100));
        assert!(progress.matches(Index(7)));
        assert_eq!((progress.mode, progress.next), (Mode::Replicate, Index(8)));
    }

    #[test]
    fn the_window_is_bounded_in_messages_and_bytes() {
        let mut progress = Progress::new(Index(1), Presence::default());
        progress.matches(Index(0));
        progress.sent(Index(1), 60);
        progress.sent(Index(2), 60);
        assert!(!progress.has_room(2, 1000) && !progress.has_room(10, 100));
        progress.matches(Index(1));
        assert!(progress.has_room(2, 100));
        assert_eq!(progress.next, Index(3));
    }

    #[test]
    fn matched_entries_are_never_resent() {
        let mut progress = Progress::new(Index(9), Presence::default());
        progress.matches(Index(5));
        progress.probe(Index(2));
        assert_eq!(progress.next, Index(6));
    }

    /// Thesis §4.2.2 lets the leader stop sending to a removed member. The member should learn of
    /// its removal first, within a time limit.
    #[test]
    fn a_removed_member_is_dropped_once_it_knows_or_after_a_timeout() {
        let mut progress = Progress::new(Index(9), Presence::default());
        assert!(!progress.has_left(Index(9)));
        progress.presence.leave(Index(8));
        let mut silent = progress.clone();
        progress.matches(Index(8));
        assert!(!progress.has_left(Index(8)), "the follower was not sent this commit index");
        progress.sent_commit = Index(8);
        assert!(!progress.has_left(Index(7)) && progress.has_left(Index(8)));
        assert!((1..100).any(|_| silent.has_left(Index(8))));
    }
}
