//! Inverse offers ask frameworks to leave the agents of scheduled machines. The answers only inform
//! the operator.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Master;
use crate::{
    AgentId, Event, FrameworkId, InverseOffer, InverseOfferStatus, OfferId, Rules, Unavailability,
};

/// The agents that one framework should leave.
type Downtimes = BTreeMap<AgentId, Unavailability>;

impl<R: Rules> Master<R> {
    /// Rescinds outdated inverse offers and sends the ones that are due.
    pub(super) fn watch_inverse_offers(&mut self) {
        let mut affected = self.affected_frameworks();
        let frameworks = self.cluster.frameworks.iter();
        let involved = frameworks
            .filter(|(id, view)| affected.contains_key(*id) || !view.inverse_offers.is_empty());
        for id in involved.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            let downtimes = affected.remove(&id).unwrap_or_default();
            self.rescind_inverse_offers(&id, &downtimes);
            if self.cluster.frameworks[&id].link.is_some() {
                self.send_inverse_offers(&id, downtimes);
            }
        }
    }

    fn affected_frameworks(&self) -> BTreeMap<FrameworkId, Downtimes> {
        let (cluster, mut affected) = (&self.cluster, BTreeMap::<_, Downtimes>::new());
        if cluster.registry.maintenance.schedule.is_empty() {
            return affected;
        }
        for (id, agent) in &cluster.agents {
            let Some(downtime) = self.announced_downtime(id) else { continue };
            for (_, framework, _) in agent.uses() {
                affected.entry(framework.clone()).or_default().insert(id.clone(), downtime);
            }
        }
        affected
    }

    /// The downtime of an agent whose machine is scheduled but not down yet.
    fn announced_downtime(&self, agent: &AgentId) -> Option<Unavailability> {
        let cluster = &self.cluster;
        let is_up = cluster.agents.contains_key(agent) && !cluster.is_down(agent);
        cluster.unavailability(agent).filter(|_| is_up)
    }

    fn rescind_inverse_offers(&mut self, id: &FrameworkId, downtimes: &Downtimes) {
        for (agent, mut status) in self.cluster.frameworks[id].inverse_offers.clone() {
            let is_current = self.announced_downtime(&agent) == Some(status.offer.unavailability);
            let is_needed = is_current && downtimes.contains_key(&agent);
            if status.is_outstanding && !is_needed {
                self.send_to_scheduler(id, Event::RescindInverseOffer(status.offer.id.clone()));
                status.is_outstanding = false;
                self.framework(id).inverse_offers.insert(agent.clone(), status);
            }
            // An answer stays visible after the framework has left the agent.
            if !is_current {
                self.framework(id).inverse_offers.remove(&agent);
            }
        }
    }

    fn send_inverse_offers(&mut self, id: &FrameworkId, downtimes: Downtimes) {
        let (now_ms, mut offers) = (self.cluster.now_ms, Vec::new());
        for (agent, unavailability) in downtimes {
            let (is_accepted, at_ms) = match self.cluster.frameworks[id].inverse_offers.get(&agent)
            {
                Some(last) if last.is_outstanding || now_ms < last.refused_until_ms => continue,
                Some(last) => (last.is_accepted, last.at_ms),
                None => (None, now_ms),
            };
            self.grants += 1;
            let offer = Arc::new(InverseOffer {
                id: format!("{:016x}-I{}", self.incarnation, self.grants).into(),
                framework: id.clone(),
                agent: agent.clone(),
                unavailability,
            });
            offers.push(offer.clone());
            let status = InverseOfferStatus {
                offer,
                is_outstanding: true,
                is_accepted,
                at_ms,
                refused_until_ms: 0,
            };
            self.framework(id).inverse_offers.insert(agent, status);
        }
        if !offers.is_empty() {
            self.send_to_scheduler(id, Event::InverseOffers(offers));
        }
    }

    /// Records a scheduler's answer. As in Mesos, ids that are no longer valid are skipped.
    pub(super) fn answer_inverse_offers(
        &mut self,
        id: &FrameworkId,
        offers: &[OfferId],
        is_accepted: bool,
        refuse_ms: u64,
    ) {
        let now_ms = self.cluster.now_ms;
        let answered: BTreeSet<_> = offers.iter().collect();
        for status in self.framework(id).inverse_offers.values_mut() {
            if status.is_outstanding && answered.contains(&status.offer.id) {
                status.is_outstanding = false;
                (status.is_accepted, status.at_ms) = (Some(is_accepted), now_ms);
                status.refused_until_ms = now_ms.saturating_add(refuse_ms);
            }
        }
    }

    /// Makes all inverse offers of a framework due again, because a new scheduler has not seen them.
    pub(super) fn renew_inverse_offers(&mut self, id: &FrameworkId) {
        for status in self.framework(id).inverse_offers.values_mut() {
            (status.is_outstanding, status.refused_until_ms) = (false, 0);
        }
    }
}
