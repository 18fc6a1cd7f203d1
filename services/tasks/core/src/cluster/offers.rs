//! The offers that one framework holds, and the conditions under which it gets more.
//!
//! Invariant: a framework gets no offer for a role that it has suppressed, none beyond
//! `MAX_OFFERS`, and no second one while it is unresponsive. `Offers::add` asserts this.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_engine::SmallSet;

use crate::{
    AgentId, AgentInfo, ExecutorId, FrameworkId, Obstacle, OfferId, Resources, Role, Unavailability,
};

/// Maximum outstanding offers per framework.
const MAX_OFFERS: usize = 50;

/// Resources of one agent that one framework may use until they are taken back.
#[derive(Clone, Debug)]
pub struct Offer {
    pub id: OfferId,
    pub framework: FrameworkId,
    pub role: Role,
    pub agent: AgentId,
    pub agent_info: Arc<AgentInfo>,
    pub resources: Resources,
    pub since_ms: u64,
    /// The framework's executors on the agent.
    pub executors: Vec<ExecutorId>,
    /// The agent's scheduled downtime.
    pub unavailability: Option<Unavailability>,
}

/// The outstanding offers of one framework, each with its agent.
#[derive(Clone, Debug, Default)]
pub struct Offers {
    outstanding: BTreeMap<OfferId, AgentId>,
    /// Roles for which the framework wants no offers.
    suppressed: SmallSet<Role>,
    /// Declined resources, each with the expiry time of the filter.
    filters: BTreeMap<(AgentId, Role), (u64, Resources)>,
    /// Whether the framework let an offer expire and has answered none since. If so, it is served
    /// last, one offer at a time.
    is_unresponsive: bool,
    last_grant: u64,
}

read_as_map!(Offers, outstanding: BTreeMap<OfferId, AgentId>);

/// Whether a call that names `roles` applies to `role`. An empty list means all roles.
fn is_among(roles: &[Role], role: &Role) -> bool {
    roles.is_empty() || roles.contains(role)
}

impl Offers {
    /// Checks that the framework may get another offer for `role`.
    pub(crate) fn check_open(&self, role: &Role) -> Result<(), Obstacle> {
        if self.suppressed.contains(role) {
            Err(Obstacle::Suppressed)
        } else if self.is_unresponsive && !self.outstanding.is_empty() {
            Err(Obstacle::Sluggish)
        } else if self.outstanding.len() >= MAX_OFFERS {
            Err(Obstacle::TooManyOffers)
        } else {
            Ok(())
        }
    }

    pub(super) fn add(&mut self, offer: &Offer, grant: u64) {
        assert_eq!(self.check_open(&offer.role), Ok(()), "the framework wants the offer");
        self.last_grant = grant;
        self.outstanding.insert(offer.id.clone(), offer.agent.clone());
    }

    pub(super) fn remove(&mut self, offer: &OfferId) -> Option<AgentId> {
        self.outstanding.remove(offer)
    }

    /// Orders frameworks with equal shares: the least recently served comes first.
    pub(crate) fn last_grant(&self) -> u64 {
        self.last_grant
    }

    pub(crate) fn is_unresponsive(&self) -> bool {
        self.is_unresponsive
    }

    pub(crate) fn set_unresponsive(&mut self, is_unresponsive: bool) {
        self.is_unresponsive = is_unresponsive;
    }

    /// Declines `resources`, or less, of the offer's agent.
    pub(crate) fn filter(&mut self, offer: &Offer, resources: Resources, until_ms: u64) {
        self.filters.insert((offer.agent.clone(), offer.role.clone()), (until_ms, resources));
    }

    pub(crate) fn is_filtered(
        &self,
        agent: &AgentId,
        role: &Role,
        resources: &Resources,
        now_ms: u64,
    ) -> bool {
        let filter = self.filters.get(&(agent.clone(), role.clone()));
        filter
            .is_some_and(|(until_ms, declined)| *until_ms > now_ms && declined.contains(resources))
    }

    pub(crate) fn has_expired_filter(&self, now_ms: u64) -> bool {
        self.filters.values().any(|(until_ms, _)| *until_ms <= now_ms)
    }

    pub(crate) fn expire_filters(&mut self, now_ms: u64) {
        self.filters.retain(|_, (until_ms, _)| *until_ms > now_ms);
    }

    /// Drops all filters, and suppresses exactly these roles.
    pub(crate) fn reset(&mut self, suppressed: &[Role]) {
        self.filters.clear();
        self.suppressed = suppressed.iter().cloned().collect();
    }

    /// Suppresses those of the framework's `own` roles that the call has `named`.
    pub(crate) fn suppress(&mut self, own: &[Role], named: &[Role]) {
        self.suppressed.extend(own.iter().filter(|role| is_among(named, role)).cloned());
    }

    pub(crate) fn revive(&mut self, named: &[Role]) {
        self.suppressed.retain(|role| !is_among(named, role));
        // A framework that ignores its offers must not get the same resources back at once.
        if !self.is_unresponsive {
            self.filters.retain(|(_, role), _| !is_among(named, role));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{cpus, offer};

    #[test]
    fn an_unresponsive_framework_gets_one_offer_and_cannot_lift_its_filters() {
        let offer = offer("o", cpus(2));
        let is_filtered = |offers: &Offers, count, now_ms| {
            offers.is_filtered(&offer.agent, &offer.role, &cpus(count), now_ms)
        };
        let mut offers = Offers::default();
        offers.add(&offer, 1);
        offers.filter(&offer, cpus(2), 100);
        assert!(is_filtered(&offers, 1, 99));
        assert!(!is_filtered(&offers, 3, 99) && !is_filtered(&offers, 1, 100));

        offers.set_unresponsive(true);
        offers.revive(&[]);
        assert_eq!(offers.check_open(&offer.role), Err(Obstacle::Sluggish));
        assert!(is_filtered(&offers, 1, 99));

        offers.set_unresponsive(false);
        offers.revive(&[]);
        assert_eq!(offers.check_open(&offer.role), Ok(()));
        assert!(!is_filtered(&offers, 1, 99));
    }
}
