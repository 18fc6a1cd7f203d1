//! Tracks whether a follower keeps up with new entries (Raft's thesis §4.2.1). A follower is not
//! made a voter or a leader until it does.
//!
//! The thesis counts rounds. In each, the follower receives the entries that existed when the round
//! began. It keeps up if the round takes less than an election timeout. One heartbeat would be too
//! short a limit: a follower with a longer round trip could never keep up under load.

use synod_consensus::Index;

/// Maximum length of a round, in heartbeats, for the follower to count as caught up.
const SWIFT_HEARTBEATS: u32 = 5;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct CatchUp {
    /// The leader's last index when the round began.
    goal: Index,
    /// Heartbeats since the round began, capped just above the limit.
    age: u32,
    has_caught_up: bool,
}

impl Default for CatchUp {
    /// The state of a follower before its first round.
    fn default() -> Self {
        Self { goal: Index::ZERO, age: SWIFT_HEARTBEATS + 1, has_caught_up: false }
    }
}

impl CatchUp {
    /// Updates the state at a heartbeat. The follower has everything up to `matched`. The log ended
    /// at `before` at the previous heartbeat and ends at `last` now.
    pub fn heartbeat(&mut self, matched: Index, before: Index, last: Index) {
        let was_swift = self.age <= SWIFT_HEARTBEATS;

        // The round is complete. The next one covers the entries that were appended meanwhile.
        if matched >= self.goal {
            self.has_caught_up = was_swift;
            self.goal = last;
            self.age = 0;
        }

        // A follower that lags by at most one heartbeat is up to date. Any other keeps the result
        // of its last round only until the current round takes too long.
        let is_close = matched >= before;
        self.has_caught_up = is_close || (self.has_caught_up && was_swift);
        self.age = (self.age + 1).min(SWIFT_HEARTBEATS + 1);
    }

    /// Whether the follower keeps up.
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    /// Returns, for each heartbeat, whether a follower that lags `by` heartbeats keeps up. The log
    /// starts with 100 entries and grows by 10 per heartbeat.
    fn late(by: u64) -> Vec<bool> {
        let mut catch_up = CatchUp::default();
        let heartbeat = |now: u64| {
            let matched = Index(10 * now.saturating_sub(by));
            catch_up.heartbeat(matched, Index(10 * (now - 1)), Index(10 * now));
            catch_up.has_caught_up()
        };
        (11..=40).map(heartbeat).collect()
    }

    #[test]
    fn a_distant_follower_is_caught_up_despite_entries_in_flight() {
        assert!(late(1).iter().all(|keeps_up| *keeps_up));
        for by in 2..=4 {
            let keeps_up = late(by);
            assert!(
                !keeps_up[0] && keeps_up[10..].iter().all(|keeps_up| *keeps_up),
                "{by}: {keeps_up:?}"
            );
        }
        assert!(!late(9).iter().any(|keeps_up| *keeps_up), "a round takes it too long");
    }

    #[test]
    fn a_stalled_follower_is_caught_up_only_briefly() {
        let mut catch_up = CatchUp::default();
        let mut keeps_up = |matched, before, last| {
            catch_up.heartbeat(Index(matched), Index(before), Index(last));
            catch_up.has_caught_up()
        };
        assert!(!keeps_up(3, 9, 9), "it has a whole log to get");
        assert!(keeps_up(9, 9, 9));
        let count = (0..99).take_while(|_| keeps_up(9, 10, 20)).count();
        assert!((1..=SWIFT_HEARTBEATS as usize + 1).contains(&count), "{count}");
        assert!(keeps_up(20, 20, 20), "as soon as it has all there is");
    }
}
