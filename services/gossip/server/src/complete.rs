//! Holds back the states of a member whose facts are still arriving. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use crate::Member;

/// Periods after which a new member is reported although its facts are missing.
const MAX_WAIT_PERIODS: u32 = 50;

/// The state of this node's copy of a member's facts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Facts {
    /// The member's current process had exactly these facts.
    Complete,
    /// The member's digest has not arrived, or the facts do not match it.
    Partial,
}

/// The filter of a [complete watch](crate::Mesh::watch_complete).
#[derive(Debug)]
pub(crate) struct Filter {
    period: Duration,
    /// The last reported state of each live member.
    reported: BTreeMap<String, Member>,
    /// The latest state of each member that waits for facts.
    held: BTreeMap<String, Held>,
    /// The deadlines of `held`, earliest first.
    deadlines: BTreeSet<(Instant, String)>,
    pub(crate) ready: VecDeque<Member>,
}

#[derive(Debug)]
struct Held {
    member: Member,
    deadline: Instant,
}

impl Filter {
    pub(crate) fn new(period: Duration) -> Self {
        Self {
            period,
            reported: BTreeMap::new(),
            held: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            ready: VecDeque::new(),
        }
    }

    pub(crate) fn push(&mut self, now: Instant, member: Member, facts: Facts) {
        let earlier = self.release(&member.name);
        if !member.health.is_live() {
            return self.depart(member, facts, earlier);
        }
        if facts == Facts::Complete {
            return self.report(member);
        }

        // The health of a known process does not wait for its facts.
        if let Some(last) = self.last_of(&member) {
            self.report(Member { facts: last.facts.clone(), ..member.clone() });
        }
        // Further changes do not extend the wait, or a busy member would never be reported.
        let deadline = now + self.period * MAX_WAIT_PERIODS;
        let deadline = earlier.map_or(deadline, |earlier| earlier.deadline.min(deadline));
        self.deadlines.insert((deadline, member.name.clone()));
        self.held.insert(member.name.clone(), Held { member, deadline });
    }

    fn depart(&mut self, mut member: Member, facts: Facts, earlier: Option<Held>) {
        if facts == Facts::Partial {
            member.facts = self.last_of(&member).map(|last| last.facts.clone()).unwrap_or_default();
        }

        // A process that ends before its facts have arrived has joined all the same.
        if let Some(held) = earlier.filter(|held| self.last_of(&held.member).is_none()) {
            let is_same = held.member.address == member.address;
            let facts = if is_same { member.facts.clone() } else { BTreeMap::new() };
            self.report(Member { facts, ..held.member });
        }
        self.reported.remove(&member.name);
        self.ready.push_back(member);
    }

    /// The time at which `expire` has work.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Reports the members that have waited long enough.
    pub(crate) fn expire(&mut self, now: Instant) {
        while let Some((_, name)) = self.deadlines.first().filter(|(at, _)| *at <= now).cloned() {
            let Held { member, .. } = self.release(&name).expect("it has a deadline");
            if self.last_of(&member).is_none() {
                // A part of the facts could mislead. All of them follow as a change.
                self.report(Member { facts: BTreeMap::new(), ..member });
            }
        }
    }

    fn release(&mut self, name: &str) -> Option<Held> {
        let (name, held) = self.held.remove_entry(name)?;
        self.deadlines.remove(&(held.deadline, name));
        Some(held)
    }

    /// The last report of a member that has neither departed nor moved since.
    fn last_of(&self, member: &Member) -> Option<&Member> {
        self.reported.get(&member.name).filter(|last| last.address == member.address)
    }

    fn report(&mut self, member: Member) {
        if self.reported.get(&member.name) != Some(&member) {
            self.reported.insert(member.name.clone(), member.clone());
            self.ready.push_back(member);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Facts::{Complete, Partial};
    use super::*;
    use crate::Health::{self, Alive, Dead, Suspect};

    /// The reports for states that are one period apart, until all deadlines have passed. Each
    /// letter of a text is the key of a fact.
    fn reports(states: &[(Health, &str, Facts)]) -> Vec<String> {
        let (mut now, period) = (Instant::now(), Duration::from_secs(1));
        let mut filter = Filter::new(period);
        for &(health, keys, known) in states {
            let facts = keys.chars().map(|key| (key.into(), String::new())).collect();
            let address = ([127, 0, 0, 1], 1).into();
            let member = Member { name: "a".into(), address, health, incarnation: 0, facts };
            filter.expire(now);
            filter.push(now, member, known);
            now += period;
        }
        filter.expire(now + period * MAX_WAIT_PERIODS);
        assert!(filter.held.is_empty() && filter.deadline().is_none());
        let describe = |member: Member| {
            format!("{} {}", member.health, String::from_iter(member.facts.into_keys()))
        };
        filter.ready.into_iter().map(describe).collect()
    }

    #[test]
    fn a_mixture_is_never_reported_and_health_does_not_wait() {
        let states = [
            (Alive, "", Partial),
            (Alive, "a", Partial),
            (Alive, "ab", Complete),
            (Suspect, "abx", Partial),
            (Dead, "bx", Partial),
            (Alive, "bx", Partial),
            (Alive, "xy", Complete),
            (Alive, "y", Partial),
        ];
        assert_eq!(reports(&states), ["alive ab", "suspect ab", "dead ab", "alive xy"]);
    }

    #[test]
    fn a_member_whose_facts_never_arrive_is_reported_without_them() {
        assert_eq!(reports(&[(Alive, "a", Partial), (Dead, "a", Partial)]), ["alive ", "dead "]);
        assert_eq!(reports(&[(Alive, "a", Partial)]), ["alive "]);
    }
}
