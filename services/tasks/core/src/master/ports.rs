//! Keeps resting ports out of offers and placements. The agents own the rests, and report them to
//! each master.

use alloc::vec::Vec;

use super::Master;
use crate::agent::{AFTER_ANOTHER, START_RESTING};
use crate::routes::REST_MS;
use crate::{Admission, AgentId, AgentInfo, Rules, ToAgent};

impl<R: Rules> Master<R> {
    /// Makes the freed ports of an agent rest from now on.
    pub(super) fn start_resting(&mut self, id: &AgentId) {
        let data = if self.has_predecessor(id) { AFTER_ANOTHER } else { "" }.into();
        self.send_to_agent(id, ToAgent::Message { container: START_RESTING, data });
    }

    /// Whether this agent has just taken over addresses from another one.
    fn has_predecessor(&self, id: &AgentId) -> bool {
        let Admission { info, since_ms, .. } = &**self.cluster.admission(id);
        if self.cluster.now_ms >= since_ms + REST_MS {
            return false;
        }

        // An agent that still answers has its directory, and its own rests.
        let answers = |other| {
            self.cluster
                .agents
                .get(other)
                .is_some_and(|view| view.link.is_some() && !view.is_silent)
        };
        let shares_port = |other: &AgentInfo| {
            info.resources.without(&other.resources).ports().ne(info.resources.ports())
        };
        self.cluster.registry.agents.iter().any(|(other, admission)| {
            admission.info.hostname == info.hostname
                && other != id
                && !answers(other)
                && shares_port(&admission.info)
        })
    }

    /// Handles an agent's list of the ports that rest for `app`.
    pub(super) fn note_rests(&mut self, id: &AgentId, app: &str, words: &str) {
        let now_ms = self.cluster.now_ms;
        let rest = |word: &str| {
            let (port, left_ms) = word.split_once(':')?;
            Some((port.parse().ok()?, (app.into(), now_ms.saturating_add(left_ms.parse().ok()?))))
        };
        let agent = self.agent(id);
        agent.resting.extend(words.split(' ').filter_map(rest));

        // The list follows the registration, and an offer may have been made between them.
        let mut offered = agent.offers.values().flat_map(|offer| offer.resources.ports());
        let is_offered = offered.any(|port| agent.resting.contains_key(&port));
        drop(offered);
        if is_offered {
            self.rescind_at(id);
        }
    }

    pub(super) fn watch_rests(&mut self) {
        let now_ms = self.cluster.now_ms;
        let agents = self.cluster.agents.iter();
        let due =
            agents.filter(|(_, agent)| agent.resting.values().any(|(_, end_ms)| *end_ms <= now_ms));
        for id in due.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.agent(&id).resting.retain(|_, (_, end_ms)| *end_ms > now_ms);
        }
    }
}
