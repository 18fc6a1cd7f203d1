//! The time of each agent's last message. It shows which agents are silent, and distinguishes the
//! restart of an agent from a second process with a copy of its directory.
//!
//! Both register under an id that may still have a link. The master closes the new link, and the
//! process tries again. It is admitted once the old link has ended or fallen silent. If that link goes
//! on bringing pings instead, the process is refused for good.
//!
//! # Invariants
//!
//! 1. Exactly the agents that are not gone have a time.
//! 2. A contest is for such an agent, and counts only messages that its holder has really sent.

use alloc::collections::BTreeMap;

use crate::AgentId;
use crate::agent::PING_MS;

/// Time without a message after which an agent has missed a ping.
const SILENT_MS: u64 = 2 * PING_MS;
/// Time for which the holder of an id must be silent to lose it, or must send to prove a duplicate.
const TAKEOVER_MS: u64 = 3 * PING_MS;

/// The attempts to register under an id that another process may hold.
struct Contest {
    first_attempt_ms: u64,
    last_attempt_ms: u64,
    /// The time of the holder's last message. `last_received_ms` also advances in a planned restart.
    holder_seen_ms: u64,
}

/// The answer to a registration under an id that another process may hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Takeover {
    Allowed,
    Undecided,
    Duplicate,
}

pub(super) struct Liveness {
    last_received_ms: BTreeMap<AgentId, u64>,
    contests: BTreeMap<AgentId, Contest>,
}

impl Liveness {
    /// The silence of these agents counts from `now_ms`.
    pub(super) fn new<'a>(agents: impl Iterator<Item = &'a AgentId>, now_ms: u64) -> Self {
        let mut liveness = Self { last_received_ms: BTreeMap::new(), contests: BTreeMap::new() };
        agents.for_each(|id| liveness.restart_silence(id, now_ms));
        liveness
    }

    /// Notes a message on the link of an agent.
    pub(super) fn receive(&mut self, id: &AgentId, now_ms: u64) {
        self.restart_silence(id, now_ms);
        if let Some(contest) = self.contests.get_mut(id) {
            contest.holder_seen_ms = now_ms;
        }
    }

    pub(super) fn restart_silence(&mut self, id: &AgentId, now_ms: u64) {
        self.last_received_ms.insert(id.clone(), now_ms);
    }

    /// Ends the contest for an id whose link has ended.
    pub(super) fn disconnect(&mut self, id: &AgentId) {
        self.contests.remove(id);
    }

    pub(super) fn remove(&mut self, id: &AgentId) {
        self.contests.remove(id);
        self.last_received_ms.remove(id);
    }

    pub(super) fn last_received_ms(&self) -> &BTreeMap<AgentId, u64> {
        &self.last_received_ms
    }

    /// Whether each agent has missed a ping, in the order of their ids.
    pub(super) fn silences(&self, now_ms: u64) -> impl ExactSizeIterator<Item = bool> {
        self.last_received_ms.values().map(move |at_ms| now_ms >= at_ms + SILENT_MS)
    }

    /// Notes an attempt to register under an id that may have a holder.
    pub(super) fn contest(&mut self, id: &AgentId, now_ms: u64) -> Takeover {
        let contest = self.contests.entry(id.clone()).or_insert(Contest {
            first_attempt_ms: now_ms,
            last_attempt_ms: now_ms,
            holder_seen_ms: self.last_received_ms[id],
        });
        if now_ms >= contest.holder_seen_ms + TAKEOVER_MS {
            return Takeover::Allowed;
        }

        // An attempt long ago may have been a delayed registration of the holder itself.
        if now_ms > contest.last_attempt_ms + TAKEOVER_MS {
            contest.first_attempt_ms = now_ms;
        }
        contest.last_attempt_ms = now_ms;
        if contest.holder_seen_ms >= contest.first_attempt_ms + TAKEOVER_MS {
            return Takeover::Duplicate;
        }
        Takeover::Undecided
    }

    pub(super) fn assert_invariants<'a>(&'a self, agents: impl Iterator<Item = &'a AgentId>) {
        assert!(self.last_received_ms.keys().eq(agents), "each agent has a time");
        for (id, contest) in &self.contests {
            let received_ms = self.last_received_ms.get(id);
            assert!(
                Some(&contest.holder_seen_ms) <= received_ms,
                "{id} was seen without a message"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_of_the_holder_prove_a_duplicate() {
        let ids = ["restarted", "running"].map(AgentId::from);
        let mut liveness = Liveness::new(ids.iter(), 0);
        for now_ms in [0, PING_MS, 2 * PING_MS, TAKEOVER_MS] {
            liveness.restart_silence(&ids[0], now_ms);
            liveness.receive(&ids[1], now_ms);
            let expected = match now_ms {
                TAKEOVER_MS => [Takeover::Allowed, Takeover::Duplicate],
                _ => [Takeover::Undecided; 2],
            };
            assert_eq!(ids.each_ref().map(|id| liveness.contest(id, now_ms)), expected);
        }
        liveness.assert_invariants(ids.iter());
    }
}
