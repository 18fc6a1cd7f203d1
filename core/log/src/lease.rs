//! Leases: reads without a confirmation round, while no other leader can have been elected (Raft's
//! thesis §6.4.1).
//!
//! A node that answers a round promises not to vote for some time, measured by its own clock. The
//! leader holds a lease once a majority has promised. The lease starts when the leader *sent* the
//! round, and lasts as long as the promises do under the worst allowed clock drift. A promise binds
//! the node, not its role: it survives a change of term and a broken link. It also survives a
//! restart, because a restarted node does not vote for the same duration. Only the leader that
//! received a promise can release it, by starting a leadership transfer. From then on that leader
//! holds no lease (Raft's thesis §3.10).
//!
//! The lease is checked in the step that answers the read, with that step's time. A pause before
//! the step lets the lease expire. A pause after it only delays an answer that was correct while
//! the read was pending.

use alloc::collections::VecDeque;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use synod_engine::quorum::Quorum;
use synod_engine::{Instant, NodeId, SmallMap};

use crate::Timing;

/// The assumption about clocks on which leases rely.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Lease {
    /// Maximum rate error of any clock in the group, in percent. No clock may stop, even while its
    /// machine sleeps. If this is violated, reads may be stale.
    pub max_drift_percent: u8,
}

impl Lease {
    /// The guaranteed duration of a promise on a possibly slow clock, if it was made for `promised`
    /// on a possibly fast clock.
    fn certain(self, promised: Duration) -> Duration {
        // In the worst case the promising clock runs at 100 + drift percent, and the leader's at
        // 100 - drift percent.
        let drift = u32::from(self.max_drift_percent);
        promised * 100u32.saturating_sub(drift) / (100 + drift)
    }
}

/// Safety rules for computing a lease. Each protocol has them as named rules, and both are on in
/// production.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LeaseRules {
    /// The lease starts when the round was sent, not when the promise arrived.
    pub counts_from_send: bool,
    /// The lease is shorter than the promise by the allowed clock drift.
    pub allows_for_drift: bool,
}

/// A node's promise not to vote, made in answer to a round.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Promise {
    pub node: NodeId,
    /// The round that is answered.
    pub round: u64,
    /// Duration of the promise, by the promising node's clock.
    pub lasting: Duration,
}

/// The promises that a leader has received. Empty unless leases are enabled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Promises {
    lease: Option<Lease>,
    /// Maximum duration of a promise.
    lasting: Duration,
    /// Send time of each round whose promises may still be valid.
    sent: VecDeque<(u64, Instant)>,
    /// For each node, the time until which it is guaranteed not to vote.
    until: SmallMap<NodeId, Instant>,
    /// Whether the leader released its lease for a leadership transfer.
    given_up: bool,
}

impl Promises {
    /// Creates an empty set. `timing` gives the clock drift and the maximum duration of a promise.
    pub fn new(timing: &Timing) -> Self {
        let lease = timing.lease;
        let lasting = timing.election_timeout_max();
        Self { lease, lasting, sent: VecDeque::new(), until: SmallMap::new(), given_up: false }
    }

    pub(crate) fn are_used(&self) -> bool {
        self.lease.is_some()
    }

    /// Records that a round was sent.
    pub fn asked(&mut self, round: u64, now: Instant) {
        if self.are_used() {
            // A promise for an older round would already have expired.
            while self.sent.pop_front_if(|(_, sent)| now.since(*sent) > self.lasting).is_some() {}
            self.sent.push_back((round, now));
        }
    }

    /// Records a node's promise not to vote.
    pub fn promised(&mut self, rules: LeaseRules, now: Instant, promise: Promise) {
        let Some(lease) = self.lease else { return };
        let Promise { node, round, lasting } = promise;
        let lasting = lasting.min(self.lasting);
        let Ok(position) = self.sent.binary_search_by_key(&round, |(sent, _)| *sent) else {
            return;
        };

        // The promise began at an unknown time between the round and its answer. Only the earliest
        // such time is safe (Raft's thesis §6.4.1).
        let since = if rules.counts_from_send { self.sent[position].1 } else { now };
        let lasting = if rules.allows_for_drift { lease.certain(lasting) } else { lasting };

        let until = self.until.entry(node).or_insert(Instant::START);
        *until = (*until).max(since + lasting);
    }

    /// Whether the lease holds: no other leader can have been elected by `now`.
    pub fn hold(&self, me: NodeId, quorum: &Quorum, now: Instant) -> bool {
        self.end(me, quorum).is_some_and(|end| now < end)
    }

    /// The end of the lease, if a quorum has promised. The time may be in the past.
    pub fn end(&self, me: NodeId, quorum: &Quorum) -> Option<Instant> {
        // The leader needs no promise from itself: it steps down before it votes for another node.
        let until = |node| {
            if node == me {
                Some(Instant::from_nanos(u64::MAX))
            } else {
                self.until.get(&node).copied()
            }
        };
        if !self.are_used() || self.given_up {
            return None;
        }

        // Every election needs a vote from this quorum, so none succeeds before the first of its
        // promises ends.
        quorum.reached(until).flatten()
    }

    /// Discards all promises after a membership change.
    pub fn members_changed(&mut self) {
        self.sent.clear();
        self.until.clear();
    }

    /// Releases the lease for a leadership transfer, since the successor may be elected at any
    /// time.
    pub fn give_up(&mut self) {
        self.given_up = true;
    }

    /// Adds the ages of the rounds and the remaining durations of the promises to the node's
    /// fingerprint.
    pub fn hash_ages<H: Hasher>(&self, now: Instant, hasher: &mut H) {
        self.sent.iter().for_each(|(round, sent)| (round, now.since(*sent)).hash(hasher));
        self.until.iter().for_each(|(node, until)| (node, until.since(now)).hash(hasher));
    }
}

/// Omits instants: the node's fingerprint hashes their ages instead.
impl Hash for Promises {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self { lease: _, lasting: _, sent: _, until: _, given_up } = self;
        given_up.hash(hasher);
    }
}

#[cfg(test)]
mod tests {
    use synod_engine::quorum::Voters;

    use super::*;

    const LEASE: Lease = Lease { max_drift_percent: 10 };
    const SOUND: LeaseRules = LeaseRules { counts_from_send: true, allows_for_drift: true };

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    #[test]
    fn a_lease_needs_a_majority_and_ends_with_its_earliest_promise() {
        let me = NodeId(1);
        let quorum = Quorum::of(Voters::new((1..=5).map(NodeId)));
        let timing =
            Timing { election_timeout_max_ms: 110, lease: Some(LEASE), ..Timing::default() };
        let lasting = timing.election_timeout_max();
        let mut promises = Promises::new(&timing);
        for (round, sent) in [(1, 1000), (2, 1050)] {
            promises.asked(round, at(sent));
        }
        let promised = |promises: &mut Promises, node, round| {
            let promise = Promise { node: NodeId(node), round, lasting: 2 * lasting };
            promises.promised(SOUND, at(1060), promise);
        };
        promised(&mut promises, 2, 2);
        assert!(!promises.hold(me, &quorum, at(1060)));
        promised(&mut promises, 3, 1);
        assert!(promises.hold(me, &quorum, at(1089)) && !promises.hold(me, &quorum, at(1090)));
        promised(&mut promises, 3, 2);
        assert!(promises.hold(me, &quorum, at(1139)) && !promises.hold(me, &quorum, at(1140)));
        promised(&mut promises, 3, 7);
        promises.asked(3, at(1500));
        assert_eq!(promises.sent.len(), 1);
        promises.give_up();
        assert!(!promises.hold(me, &quorum, at(1060)));
    }

    #[test]
    fn without_leases_even_a_single_voter_holds_none() {
        let (me, now) = (NodeId(1), at(1000));
        let alone = Quorum::of(Voters::new([me]));
        let holds =
            |lease| Promises::new(&Timing { lease, ..Timing::default() }).hold(me, &alone, now);
        assert!(holds(Some(LEASE)) && !holds(None));
    }
}
