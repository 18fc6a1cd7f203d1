//! Handling of updates: precedence between records, refutation, and the expiry of suspicions.

use alloc::vec::Vec;

use synod_engine::{Context, Engine};

use crate::suspicion::Suspicion;
use crate::{Event, Health, Member, Rules, Swim, Update};

impl<R: Rules> Swim<R> {
    pub(super) fn learn(&mut self, context: &mut Context<'_, Self>, update: Update) {
        let Update { member: mut reported, accusers } = update;
        let (node, rules) = (reported.node, self.config.rules);
        if reported.address.len() > Member::MAX_ADDRESS_BYTES {
            return;
        }
        if node == self.own.node {
            return self.refute(context, reported);
        }
        let Some((incarnation, health)) = self.members.get(node).map(Member::rank) else {
            // Accept an unknown member only as alive, or forgotten members would circulate forever.
            if reported.health == Health::Alive
                && self.members.live().len() < self.config.max_members
            {
                self.believe(context, reported);
            }
            return;
        };
        if reported.incarnation < incarnation && rules.old_incarnations_are_ignored() {
            return;
        }
        let reported_dead = reported.health == Health::Dead;
        reported.health = match reported.health {
            Health::Dead if health.is_live() && rules.suspicion_precedes_death() => Health::Suspect,
            // A suspicion or death report does not revive a departed member.
            Health::Suspect | Health::Dead if !health.is_live() => health,
            other => other,
        };
        if reported.incarnation != incarnation || reported.health > health {
            self.believe(context, reported);
        }
        if let Some(suspicion) = self.suspicions.get_mut(&node) {
            suspicion.reported_dead |= reported_dead;
            if suspicion.confirm(&accusers, self.config.confirmations) {
                self.spread(node);
            }
        }
    }

    /// Overrides a wrong record of this node by raising its incarnation. A restarted node finds its
    /// new incarnation this way.
    fn refute(&mut self, context: &mut Context<'_, Self>, reported: Member) {
        if reported.rank() < self.own.rank()
            || reported == self.own
            || !self.config.rules.members_refute()
        {
            return;
        }
        self.own.incarnation = reported.incarnation.saturating_add(1);
        self.spread(self.own.node);
        if reported.health == Health::Suspect {
            self.slow_down();
        }
        if reported.address != self.own.address {
            context.emit_now(Event::Namesake(reported.address));
        }
    }

    pub(super) fn age_suspicions(&mut self, context: &mut Context<'_, Self>) {
        let witnesses = self.view().alive;
        let mut expired = Vec::new();
        for (node, suspicion) in &mut self.suspicions {
            suspicion.age_ms += self.config.gossip_ms;
            if suspicion.age_ms >= suspicion.timeout_ms(&self.config, witnesses) {
                expired.push(self.members.get(*node).expect("suspects are members").clone());
            }
        }
        for suspect in expired {
            self.believe(context, Member { health: Health::Dead, ..suspect });
        }
    }

    /// Stores a new record of another member. No other function changes these records.
    fn believe(&mut self, context: &mut Context<'_, Self>, member: Member) {
        let node = member.node;
        if member.health == Health::Suspect {
            self.suspicions.insert(node, Suspicion::default());
        } else {
            self.suspicions.remove(&node);
        }
        let before = self.members.get(node);
        if before
            .is_none_or(|before| before.health != member.health || before.address != member.address)
        {
            context.emit_now(Event::Changed(member.clone()));
        }
        self.members.insert(member);
        self.spread(node);
        if let Some(forgotten) = self.members.trim(self.config.max_departed) {
            self.news.remove(&forgotten.node);
            context.emit_now(Event::Forgot(forgotten));
        }
    }
}
