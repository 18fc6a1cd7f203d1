//! Inverse offers ask a framework to leave the agents of scheduled machines. The answers only inform
//! the operator.
//!
//! Invariant: a framework has at most one inverse offer for each agent, and is not asked again
//! while that offer is outstanding or its answer's filter lasts.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::{AgentId, InverseOffer, InverseOfferStatus, OfferId, Unavailability};

/// The agents that one framework should leave.
pub(crate) type Downtimes = BTreeMap<AgentId, Unavailability>;

/// The latest inverse offer to one framework for each agent.
#[derive(Clone, Debug, Default)]
pub struct InverseOffers {
    latest: BTreeMap<AgentId, InverseOfferStatus>,
}

read_as_map!(InverseOffers, latest: BTreeMap<AgentId, InverseOfferStatus>);

impl InverseOffers {
    /// Returns the outstanding offers that are no longer `needed`, or whose downtime is no longer the
    /// `announced` one.
    pub(crate) fn rescind(
        &mut self,
        needed: &Downtimes,
        announced: impl Fn(&AgentId) -> Option<Unavailability>,
    ) -> Vec<OfferId> {
        let mut rescinded = Vec::new();
        self.latest.retain(|agent, status| {
            let is_current = announced(agent) == Some(status.offer.unavailability);
            if status.is_outstanding && !(is_current && needed.contains_key(agent)) {
                rescinded.push(status.offer.id.clone());
                status.is_outstanding = false;
            }
            // An answer stays visible after the framework has left the agent.
            is_current
        });
        rescinded
    }

    /// Makes and returns the offers that are due.
    pub(crate) fn ask(
        &mut self,
        needed: Downtimes,
        now_ms: u64,
        mut make: impl FnMut(AgentId, Unavailability) -> InverseOffer,
    ) -> Vec<Arc<InverseOffer>> {
        let mut offers = Vec::new();
        for (agent, unavailability) in needed {
            let (is_accepted, at_ms) = match self.latest.get(&agent) {
                Some(last) if last.is_outstanding || now_ms < last.refused_until_ms => continue,
                Some(last) => (last.is_accepted, last.at_ms),
                None => (None, now_ms),
            };
            let offer = Arc::new(make(agent.clone(), unavailability));
            offers.push(offer.clone());
            let status = InverseOfferStatus {
                offer,
                is_outstanding: true,
                is_accepted,
                at_ms,
                refused_until_ms: 0,
            };
            self.latest.insert(agent, status);
        }
        offers
    }

    /// Records a scheduler's answer. As in Mesos, ids that are no longer valid are skipped.
    pub(crate) fn answer(
        &mut self,
        ids: &[OfferId],
        is_accepted: bool,
        refuse_ms: u64,
        now_ms: u64,
    ) {
        let answered: BTreeSet<_> = ids.iter().collect();
        for status in self.latest.values_mut() {
            if status.is_outstanding && answered.contains(&status.offer.id) {
                status.is_outstanding = false;
                status.is_accepted = Some(is_accepted);
                status.at_ms = now_ms;
                status.refused_until_ms = now_ms.saturating_add(refuse_ms);
            }
        }
    }

    /// Makes all offers due again.
    pub(super) fn renew(&mut self) {
        for status in self.latest.values_mut() {
            status.is_outstanding = false;
            status.refused_until_ms = 0;
        }
    }

    pub(super) fn assert_invariants(&self) {
        for (agent, status) in &self.latest {
            assert_eq!(*agent, status.offer.agent, "an inverse offer is kept under its agent");
            let is_filtered = status.refused_until_ms > 0;
            assert!(!(status.is_outstanding && is_filtered), "only an answer starts a filter");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_framework_is_asked_again_only_after_its_filter() {
        let downtime = Unavailability { start_ns: 1, duration_ns: None };
        let needed = Downtimes::from([("a".into(), downtime)]);
        let ask = |offers: &mut InverseOffers, now_ms| {
            let make = |agent, unavailability| InverseOffer {
                id: "i".into(),
                framework: "f".into(),
                agent,
                unavailability,
            };
            offers.ask(needed.clone(), now_ms, make).len()
        };
        let mut offers = InverseOffers::default();
        assert_eq!([ask(&mut offers, 0), ask(&mut offers, 1)], [1, 0]);
        offers.answer(&["i".into()], false, 10, 5);
        assert_eq!([ask(&mut offers, 14), ask(&mut offers, 15)], [0, 1]);
        offers.assert_invariants();

        assert_eq!(offers.rescind(&needed, |_| Some(downtime)), []);
        assert_eq!(offers.rescind(&needed, |_| None), ["i".into()]);
        assert!(offers.is_empty());
    }
}
