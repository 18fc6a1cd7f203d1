//! Distinguishes the restart of an agent from a second process with a copy of its directory.
//!
//! Both register under an id that may still have a link. The master closes the new link, and the
//! process tries again. It is admitted once the old link has ended or fallen silent. If that link goes
//! on bringing pings instead, the process is refused for good.

use alloc::format;

use super::{Master, Output};
use crate::agent::PING_MS;
use crate::{AgentId, Link, Registration, Rules, ToAgent};

/// Time for which the holder of an id must be silent to lose it, or must send to prove a duplicate.
const TAKEOVER_MS: u64 = 3 * PING_MS;

/// The attempts to register under an id that another process may hold.
pub(super) struct Contest {
    first_attempt_ms: u64,
    last_attempt_ms: u64,
    /// The time of the holder's last message. `last_received_ms` also advances in a planned restart.
    holder_seen_ms: u64,
}

impl<R: Rules> Master<R> {
    /// Notes a message on the link of an agent.
    pub(super) fn note_holder(&mut self, id: &AgentId) {
        if let Some(contest) = self.contests.get_mut(id) {
            contest.holder_seen_ms = self.cluster.now_ms;
        }
    }

    /// Whether another process may hold the id of a registration. A proven duplicate gets a refusal.
    pub(super) fn is_held(&mut self, link: Link, registration: &Registration) -> bool {
        let Registration { id, info, .. } = registration;
        let Some(agent) = self.cluster.agents.get(id) else { return false };
        let host = self.cluster.admission(id).info.hostname.clone();
        // A copy on another machine must not win the race for a new master.
        let is_expected_elsewhere = self.cluster.awaits(id) && host != info.hostname;
        if agent.link.is_none() && !is_expected_elsewhere {
            return false;
        }

        let now_ms = self.cluster.now_ms;
        let contest = self.contests.entry(id.clone()).or_insert(Contest {
            first_attempt_ms: now_ms,
            last_attempt_ms: now_ms,
            holder_seen_ms: self.last_received_ms[id],
        });
        if now_ms >= contest.holder_seen_ms + TAKEOVER_MS {
            return false;
        }

        // An attempt long ago may have been a delayed registration of the holder itself.
        if now_ms > contest.last_attempt_ms + TAKEOVER_MS {
            contest.first_attempt_ms = now_ms;
        }
        contest.last_attempt_ms = now_ms;
        if contest.holder_seen_ms >= contest.first_attempt_ms + TAKEOVER_MS {
            self.agent(id).duplicate_refused_ms = Some(now_ms);
            let why = format!("another process runs as agent {id} at {host}");
            self.send(link, Output::Agent(ToAgent::Duplicate(why.into())));
        }
        true
    }
}
