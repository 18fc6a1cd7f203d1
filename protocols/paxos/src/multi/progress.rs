//! A leader's replication state for one follower.

use alloc::vec::Vec;

use synod_consensus::Index;
use synod_log::{CatchUp, FollowerProgress, Presence, Standing, Window};

/// A follower's progress, and the messages in flight to it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Progress {
    /// Whether the follower responds, and is still a member.
    pub(crate) presence: Presence,
    /// The follower durably has all values up to here: accepted in the leader's ballot, or known to
    /// be chosen.
    pub(crate) prefix: Index,
    /// The runs accepted after `prefix`, as first and last instance.
    beyond: Vec<(Index, Index)>,
    /// The last instance that the follower knows to be chosen. It durably knows the membership as
    /// of there.
    pub(crate) chosen: Index,
    /// The next instance to send. The follower itself requests instances before the first one ever
    /// sent to it.
    pub(crate) next: Index,
    floor: Index,
    /// The chosen index last sent to the follower.
    pub(crate) announced_chosen: Index,
    window: Window,
    /// The last instance that left memory before it was sent.
    skipped: Index,
    /// Requests for values in flight since the follower last acknowledged any.
    ignored_requests: u32,
    /// Whether the link broke. No values are sent until the follower responds again.
    is_silent: bool,
    /// The last read round that the follower confirmed.
    pub(crate) round: u64,
    /// Whether the follower keeps up with new entries.
    pub(crate) catch_up: CatchUp,
}

impl Progress {
    /// Creates the state of a follower whose log is unknown. It is sent proposals from `next` on.
    pub(crate) fn new(next: Index, presence: Presence) -> Self {
        Self {
            presence,
            prefix: Index::ZERO,
            beyond: Vec::new(),
            chosen: Index::ZERO,
            next,
            floor: next,
            announced_chosen: Index::ZERO,
            window: Window::default(),
            skipped: Index::ZERO,
            ignored_requests: 0,
            is_silent: false,
            round: 0,
            catch_up: CatchUp::default(),
        }
    }

    pub(crate) fn record_response(&mut self) {
        self.presence.record_response();
        self.is_silent = false;
    }

    /// Whether one more message may be sent within these bounds.
    pub(crate) fn has_room(&self, max_messages: usize, max_bytes: usize) -> bool {
        !self.is_silent && self.window.has_room(max_messages, max_bytes)
    }

    /// Records that values up to `last` were sent.
    pub(crate) fn sent(&mut self, last: Index, size_bytes: usize) {
        self.next = last.next();
        self.window.sent(last, size_bytes);
    }

    /// Records that the follower has everything up to `prefix`, and the run `beyond`. Returns
    /// whether that is new.
    pub(crate) fn accepted(&mut self, prefix: Index, beyond: Option<(Index, Index)>) -> bool {
        let mut is_news = prefix > self.prefix;
        self.prefix = self.prefix.max(prefix);
        self.ignored_requests = 0;

        // Each instance is chosen on its own (§3), so acceptances after a gap count too.
        if let Some((first, last)) = beyond.filter(|(_, last)| *last > self.prefix) {
            match self.beyond.last_mut() {
                Some((_, end)) if end.next() == first => *end = last,
                Some(_) | None => self.beyond.push((first, last)),
            }
            is_news = true;
        }

        if !self.beyond.is_empty() {
            let prefix = self.prefix;
            self.beyond.retain(|(_, last)| *last > prefix);
        }

        // Only the prefix frees the window, which bounds what is sent after a gap.
        self.window.acknowledged(self.prefix);
        self.next = self.next.max(self.prefix.next());
        is_news
    }

    /// Whether the follower accepted everything from `first` to `last`.
    pub(crate) fn has(&self, first: Index, last: Index) -> bool {
        let covers = |(from, to): &(Index, Index)| *from <= first && last <= *to;
        last <= self.prefix || self.beyond.iter().any(covers)
    }

    /// Whether the follower accepted values after a gap.
    pub(crate) fn has_gap(&self) -> bool {
        !self.beyond.is_empty()
    }

    /// Leaves the unsent values up to `last` for the follower to request.
    pub(crate) fn skip(&mut self, last: Index) {
        if self.next <= last {
            self.next = last.next();
            self.skipped = last;
        }
    }

    /// Whether a request for the values from `from` on is premature, because they are still in flight.
    /// `served_bytes` is the size of an earlier answer to the same request.
    ///
    /// A follower repeats its request at every heartbeat. On a slow link, each answer would delay the
    /// next values, and so cause further requests.
    pub(crate) fn ignores_request(&mut self, from: Index, served_bytes: Option<usize>) -> bool {
        let was_proposed = self.floor <= from && self.skipped < from && from < self.next;
        if !was_proposed && served_bytes.is_none() {
            return false;
        }

        if self.ignored_requests < self.window.transit_heartbeats(served_bytes.unwrap_or(0)) {
            self.ignored_requests += 1;
            return true;
        }

        // The follower has dropped the values. Its requests for the next ones must not wait as well.
        if core::mem::take(&mut self.ignored_requests) > 0 && was_proposed {
            self.lacks(from);
        }
        false
    }

    /// Records that the follower lacks the values from `from` on.
    pub(crate) fn lacks(&mut self, from: Index) {
        if from < self.next {
            // Values before `floor` were chosen before this follower was tracked, and are learned
            // instead.
            self.next = from.max(self.floor);
            self.window.clear();
        }
    }

    /// Handles a closed or reopened link. Messages in flight may be lost.
    pub(crate) fn lost(&mut self) {
        self.is_silent = true;
        self.window.clear();
        self.next = self.next.min(self.prefix.next().max(self.floor));
    }

    /// Counts a heartbeat. Returns whether a removed follower can be dropped: it knows of its
    /// removal, or the grace period is over.
    pub(crate) fn has_left(&mut self) -> bool {
        self.presence.has_left(self.chosen)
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
        Standing { matched: self.prefix, caught_up: self.catch_up.has_caught_up(), is_heard }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_accepted_after_a_gap_count_until_the_gap_is_filled() {
        let mut progress = Progress::new(Index(1), Presence::default());
        assert!(progress.accepted(Index(0), Some((Index(5), Index(7)))));
        assert!(progress.accepted(Index(0), Some((Index(8), Index(9)))));
        assert!(progress.has(Index(5), Index(9)) && !progress.has(Index(4), Index(9)));
        assert!(progress.accepted(Index(9), None) && !progress.has_gap());
        assert!(!progress.accepted(Index(9), Some((Index(5), Index(9)))), "no news");
        assert_eq!(progress.next, Index(10));
    }

    #[test]
    fn lost_values_are_resent_from_the_first_missing_one() {
        let mut progress = Progress::new(Index(5), Presence::default());
        (5..=9).for_each(|index| progress.sent(Index(index), 10));
        assert!(!progress.has_room(5, 1000) && !progress.has_room(9, 50));
        progress.lost();
        assert!(!progress.has_room(5, 1000));
        progress.record_response();
        assert!(progress.has_room(5, 50) && progress.next == Index(5));
        progress.accepted(Index(7), None);
        assert_eq!(progress.next, Index(8));
        progress.sent(Index(9), 10);
        progress.lacks(Index(9));
        assert_eq!(progress.next, Index(9));
        progress.lacks(Index(2));
        assert_eq!(progress.next, Index(5));
    }

    #[test]
    fn a_removed_member_is_dropped_once_it_knows_or_after_a_timeout() {
        let mut progress = Progress::new(Index(9), Presence::default());
        assert!(!progress.has_left());
        progress.presence.leave(Index(8));
        let mut silent = progress.clone();
        assert!(!progress.has_left());
        progress.chosen = Index(8);
        assert!(progress.has_left());
        assert!((1..100).any(|_| silent.has_left()));
    }

    #[test]
    fn runs_behind_a_gap_that_do_not_touch_stay_apart() {
        let mut progress = Progress::new(Index(1), Presence::default());
        progress.accepted(Index(0), Some((Index(3), Index(4))));
        progress.accepted(Index(0), Some((Index(6), Index(7))));
        assert!(progress.has(Index(3), Index(4)) && progress.has(Index(6), Index(7)));
        assert!(!progress.has(Index(3), Index(6)));
    }

    #[test]
    fn a_request_for_unsent_values_keeps_the_rest_in_flight() {
        let mut progress = Progress::new(Index(1), Presence::default());
        progress.record_response();
        progress.sent(Index(3), 10);
        progress.lacks(Index(4));
        assert!(!progress.has_room(1, 1000), "the first message is not answered");
        progress.lacks(Index(2));
        assert!(progress.has_room(1, 1000));
    }
}
