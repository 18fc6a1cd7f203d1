//! The frameworks that are not removed, and the succession of their schedulers.
//!
//! # Invariants
//!
//! 1. A framework has at most one current scheduler, and at most `MAX_STANDBYS` standbys, which
//!    take over in the order of their subscriptions.
//! 2. A framework without a scheduler has no standbys and no offers.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use core::mem::take;

use synod_engine::SmallMap;

use super::{InverseOffers, Offers};
use crate::{FrameworkId, Link, Subscription};

const MAX_FRAMEWORKS: usize = 1_000;
const MAX_STANDBYS: usize = 8;

/// A framework that is not removed.
#[derive(Clone, Debug, Default)]
pub struct FrameworkView {
    /// The stream of the framework's scheduler.
    pub link: Option<Link>,
    /// Standby schedulers, in order of takeover.
    pub standbys: VecDeque<(Link, Subscription)>,
    /// The framework's offers, each with its agent.
    pub offers: Offers,
    /// The time of the first subscription with this master.
    pub subscribed_ms: Option<u64>,
    /// The inverse offers for the agents of scheduled machines.
    pub inverse_offers: InverseOffers,
}

impl FrameworkView {
    /// Whether this master knows the framework only from the registry.
    pub fn is_recovered(&self) -> bool {
        self.subscribed_ms.is_none()
    }
}

/// The result of a scheduler's disconnection.
pub(crate) enum Succession {
    /// The scheduler was a standby.
    Unchanged,
    /// The caller must make this standby the current scheduler.
    Standby(Link, Subscription),
    /// The framework has no scheduler now. The caller must rescind its offers.
    Vacant,
}

/// The view of each framework, without the built-in one.
#[derive(Clone, Debug, Default)]
pub struct Frameworks {
    views: SmallMap<FrameworkId, Arc<FrameworkView>>,
}

read_as_map!(Frameworks, views: SmallMap<FrameworkId, Arc<FrameworkView>>);

impl Frameworks {
    fn change(&mut self, id: &FrameworkId) -> &mut FrameworkView {
        Arc::make_mut(self.views.get_mut(id).expect("the caller knows the framework"))
    }

    /// The reason why there is no room for a subscription.
    pub(crate) fn refusal(&self, id: &FrameworkId, is_standby: bool) -> Option<&'static str> {
        match self.views.get(id) {
            None if self.views.len() >= MAX_FRAMEWORKS => {
                Some("The cluster has too many frameworks")
            }
            Some(known) if is_standby && known.standbys.len() >= MAX_STANDBYS => {
                Some("The framework has too many standbys")
            }
            Some(_) | None => None,
        }
    }

    /// Adds a framework, unless it is known.
    pub(crate) fn add(&mut self, id: &FrameworkId) {
        self.views.entry(id.clone()).or_default();
    }

    pub(crate) fn remove(&mut self, id: &FrameworkId) {
        let view = self.views.remove(id).expect("the caller knows the framework");
        assert!(view.link.is_none() && view.offers.is_empty(), "a framework is emptied first");
    }

    pub(crate) fn scheduler(&self, id: &FrameworkId) -> Option<Link> {
        self.views.get(id)?.link
    }

    pub(crate) fn set_scheduler(&mut self, id: &FrameworkId, link: Link, now_ms: u64) {
        let view = self.change(id);
        assert!(view.link.is_none(), "the old scheduler is dismissed first");
        view.link = Some(link);
        view.subscribed_ms.get_or_insert(now_ms);
        // The new scheduler has ignored no offer, and has not seen the inverse offers.
        view.offers.set_unresponsive(false);
        view.inverse_offers.renew();
    }

    pub(crate) fn take_scheduler(&mut self, id: &FrameworkId) -> Option<Link> {
        self.change(id).link.take()
    }

    pub(crate) fn add_standby(&mut self, id: &FrameworkId, link: Link, subscription: Subscription) {
        self.change(id).standbys.push_back((link, subscription));
    }

    pub(crate) fn take_standbys(&mut self, id: &FrameworkId) -> VecDeque<(Link, Subscription)> {
        take(&mut self.change(id).standbys)
    }

    pub(crate) fn disconnect(&mut self, id: &FrameworkId, link: Link) -> Succession {
        let view = self.change(id);
        view.standbys.retain(|(standby, _)| *standby != link);
        if view.link.take_if(|current| *current == link).is_none() {
            return Succession::Unchanged;
        }
        match view.standbys.pop_front() {
            Some((next, subscription)) => Succession::Standby(next, subscription),
            None => Succession::Vacant,
        }
    }

    pub(crate) fn offers_mut(&mut self, id: &FrameworkId) -> &mut Offers {
        &mut self.change(id).offers
    }

    pub(crate) fn inverse_offers_mut(&mut self, id: &FrameworkId) -> &mut InverseOffers {
        &mut self.change(id).inverse_offers
    }

    pub(super) fn assert_invariants(&self) {
        for (id, view) in &self.views {
            view.inverse_offers.assert_invariants();
            assert!(view.standbys.len() <= MAX_STANDBYS, "{id} has too many standbys");
            let is_empty = view.standbys.is_empty() && view.offers.is_empty();
            assert!(view.link.is_some() || is_empty, "{id} has standbys or offers, but no link");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::framework_info;

    #[test]
    fn standbys_are_limited_and_take_over_in_order() {
        let id = FrameworkId::from("f");
        let info = framework_info();
        let standby = Subscription { id: None, info, is_standby: true, suppressed: [].into() };
        let mut frameworks = Frameworks::default();
        frameworks.add(&id);
        frameworks.set_scheduler(&id, Link(0), 0);
        for number in 1..=MAX_STANDBYS as u64 {
            assert_eq!(frameworks.refusal(&id, true), None);
            frameworks.add_standby(&id, Link(number), standby.clone());
        }
        assert!(frameworks.refusal(&id, true).is_some());
        frameworks.assert_invariants();

        assert!(matches!(frameworks.disconnect(&id, Link(1)), Succession::Unchanged));
        assert!(matches!(frameworks.disconnect(&id, Link(0)), Succession::Standby(Link(2), _)));
    }
}
