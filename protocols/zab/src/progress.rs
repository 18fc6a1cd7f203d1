//! A leader's replication state for one follower or observer.

use synod_consensus::Index;
use synod_engine::TaskId;
use synod_log::{CatchUp, FollowerProgress, Presence, Standing, Window};

use crate::message::Summary;

/// Heartbeats without an expected answer after which a follower is asked for its position. Doubles
/// with each request, since its disk may only be slow.
const PATIENCE_HEARTBEATS: u32 = 2;
/// Maximum number of times that this timeout doubles.
const MAX_DOUBLINGS: u32 = 6;
/// Heartbeats after which a snapshot that was not acknowledged is sent again; a driver that is still
/// streaming it ignores the second one.
const SNAP_PATIENCE_HEARTBEATS: u32 = 20;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Progress {
    /// Whether the follower responds, and is still a member.
    pub(crate) presence: Presence,
    /// The last index at which the follower's history is durable and agrees with the leader's.
    pub(crate) matched: Index,
    /// Whether the follower ever acknowledged NEWLEADER, so that this epoch is durably its current
    /// one.
    pub(crate) synced: bool,
    pub(crate) stage: Stage,
    /// The next entry to send.
    pub(crate) next: Index,
    /// The commit index last sent to the follower, or `None` before UPTODATE.
    pub(crate) sent_commit: Option<Index>,
    /// The last read round that the follower confirmed.
    pub(crate) round: u64,
    /// Whether the follower keeps up with new entries.
    pub(crate) catch_up: CatchUp,
    /// `matched` at the last heartbeat.
    matched_at_heartbeat: Index,
    /// Heartbeats for which an answer has been overdue. `asked` counts the requests sent since.
    silence: u32,
    asked: u32,
    /// The task that is reading the follower's next entries from disk, and their first index.
    pub(crate) reading: Option<(TaskId, Index)>,
    /// Whether that read failed. It is not retried before the next heartbeat.
    pub(crate) is_unread: bool,
    pub(crate) window: Window,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Stage {
    /// No message from the follower since the link opened or the epoch began.
    Away,
    /// The follower was asked to accept the epoch and to send a summary of its history.
    Asked,
    /// The follower sent its summary, and waits for the leader to start the synchronisation.
    Waits(Summary),
    /// The follower receives its missing entries up to this index, then NEWLEADER.
    Syncs(Index),
    /// NEWLEADER was sent, and new proposals follow it.
    Announced,
    /// NEWLEADER was acknowledged, in this synchronisation.
    Follows,
    /// The follower needs compacted entries, so it receives the snapshot.
    Installs {
        /// The last index of the snapshot.
        index: Index,
        /// Heartbeats since the snapshot was sent.
        age: u32,
    },
}

impl Progress {
    /// Creates the state of a follower whose history is unknown. If it already follows, it answers
    /// when asked.
    pub(crate) fn new(presence: Presence) -> Self {
        Self {
            presence,
            matched: Index::ZERO,
            synced: false,
            stage: Stage::Asked,
            next: Index(1),
            sent_commit: None,
            round: 0,
            catch_up: CatchUp::default(),
            matched_at_heartbeat: Index::ZERO,
            silence: 0,
            asked: 0,
            reading: None,
            is_unread: false,
            window: Window::default(),
        }
    }

    /// Enters another stage and forgets the messages in flight.
    pub(crate) fn enter(&mut self, stage: Stage) {
        self.stage = stage;
        self.window.clear();

        // A follower that synchronises again needs UPTODATE again.
        self.sent_commit = None;
    }

    /// Whether entries are sent to the follower in this stage.
    pub(crate) fn is_sent_entries(&self) -> bool {
        matches!(self.stage, Stage::Syncs(_) | Stage::Announced | Stage::Follows)
    }

    /// Whether the follower is installing a snapshot.
    pub(crate) fn installs(&self) -> bool {
        matches!(self.stage, Stage::Installs { .. })
    }

    /// Records a sent message with entries up to `last`.
    pub(crate) fn sent(&mut self, last: Index, size_bytes: usize) {
        self.next = last.next();
        self.window.sent(last, size_bytes);
    }

    /// Records that the follower has everything up to `index`. Returns whether `matched` advanced.
    pub(crate) fn matches(&mut self, index: Index) -> bool {
        self.window.acknowledged(index);
        let is_new = index > self.matched;
        self.matched = self.matched.max(index);
        is_new
    }

    /// Records that the follower acknowledged NEWLEADER with everything up to `index`. Returns
    /// whether that is new.
    pub(crate) fn syncs(&mut self, index: Index) -> bool {
        let is_new = !core::mem::replace(&mut self.synced, true) || self.stage == Stage::Announced;

        // In any other stage, the answer belongs to an earlier synchronisation.
        if self.stage == Stage::Announced {
            self.stage = Stage::Follows;
        }
        self.matches(index) || is_new
    }

    /// Counts a heartbeat. Returns whether to ask the follower for its position, because an
    /// expected answer is overdue. Lost entries are resent once it answers.
    pub(crate) fn is_stuck(&mut self) -> bool {
        let waits = match &mut self.stage {
            Stage::Away | Stage::Waits(_) => false,
            Stage::Asked | Stage::Announced => true,
            Stage::Syncs(_) | Stage::Follows => self.matched.next() < self.next,
            Stage::Installs { age, .. } => {
                *age += 1;
                return *age % SNAP_PATIENCE_HEARTBEATS == 0;
            }
        };

        // A follower that advances is only slow. Asking it would resend all entries in flight.
        let moved = core::mem::replace(&mut self.matched_at_heartbeat, self.matched);
        if !waits || moved != self.matched {
            self.silence = 0;
            self.asked = 0;
            return false;
        }

        self.silence += 1;
        let timeout = PATIENCE_HEARTBEATS << self.asked.min(MAX_DOUBLINGS);
        let is_due = self.silence >= timeout + self.window.transit_heartbeats(0);
        if is_due {
            self.silence = 0;
            self.asked += 1;
        }
        is_due
    }

    /// Counts a heartbeat. Returns whether a removed follower can be dropped: it knows that its
    /// removal is committed, or the grace period is over.
    pub(crate) fn has_left(&mut self, commit: Index) -> bool {
        // A follower commits only entries that it holds, and only up to an index that it was sent.
        let sent_commit = self.sent_commit.unwrap_or_default();
        self.presence.has_left(self.matched.min(sent_commit).min(commit))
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
        let caught_up = self.synced && self.catch_up.has_caught_up();
        Standing { matched: self.matched, caught_up, is_heard }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unresponsive_follower_is_asked_ever_more_rarely() {
        let mut progress = Progress::new(Presence::default());
        progress.enter(Stage::Away);
        assert!((0..10).all(|_| !progress.is_stuck()), "nothing is due of who is away");
        let mut progress = Progress::new(Presence::default());
        let asked: alloc::vec::Vec<_> = (1..=30).filter(|_| progress.is_stuck()).collect();
        assert_eq!(asked, [2, 6, 14, 30]);
        let mut progress = Progress::new(Presence::default());
        progress.enter(Stage::Announced);
        progress.next = Index(5);
        assert!((0..10).any(|_| progress.is_stuck()), "NEWLEADER is not acknowledged");
        progress.syncs(Index(4));
        assert!((0..10).all(|_| !progress.is_stuck()), "it has everything");
    }

    #[test]
    fn large_entries_get_time_to_cross_a_slow_link() {
        let mut progress = Progress::new(Presence::default());
        progress.enter(Stage::Follows);
        progress.sent(Index(1), 1 << 20);
        assert_eq!((1..30).find(|_| progress.is_stuck()), Some(18));
    }

    #[test]
    fn a_snapshot_being_installed_is_resent_after_a_timeout() {
        let mut progress = Progress::new(Presence::default());
        assert!(!progress.installs());
        progress.enter(Stage::Installs { index: Index(9), age: 0 });
        assert!(progress.installs());
        let asked: alloc::vec::Vec<_> = (1..=50).filter(|_| progress.is_stuck()).collect();
        assert_eq!(asked, [20, 40]);
    }

    #[test]
    fn a_follower_is_reported_as_synchronised_once_per_synchronisation() {
        let mut progress = Progress::new(Presence::default());
        progress.enter(Stage::Announced);
        assert!(progress.syncs(Index(4)));
        assert!(!progress.syncs(Index(4)), "a doubled acknowledgement");
        assert!(progress.syncs(Index(5)), "more entries are news");
        progress.enter(Stage::Announced);
        assert!(progress.syncs(Index(5)), "synchronised again");
    }

    /// A removed member should learn of its removal, within a time limit.
    #[test]
    fn a_removed_member_is_dropped_once_it_knows_or_after_a_timeout() {
        let mut progress = Progress::new(Presence::default());
        assert!(!progress.has_left(Index(9)));
        progress.presence.leave(Index(8));
        let mut silent = progress.clone();
        progress.matches(Index(8));
        assert!(!progress.has_left(Index(8)), "the follower was not sent this commit index");
        progress.sent_commit = Some(Index(8));
        assert!(!progress.has_left(Index(7)) && progress.has_left(Index(8)));
        assert!((1..100).any(|_| silent.has_left(Index(8))));
    }
}
