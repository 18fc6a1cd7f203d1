//! Turns the states that a watch reports into the events for a handler, and queues them.

use std::collections::{BTreeMap, VecDeque};

use crate::{Health, Member};
use serde::Serialize;

/// Beyond this length of the queue, a member's new event replaces its last waiting one.
const MAX_QUEUED: usize = 4_096;
/// Number of departed members whose last event is remembered. The list of members has fewer.
const MAX_DEPARTED: usize = 1_024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// The member is new, or has returned.
    Joined,
    /// The address or the facts of a live member have changed.
    Changed,
    Died,
    Left,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Changed => "changed",
            Self::Died => "died",
            Self::Left => "left",
        }
    }
}

#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) kind: Kind,
    pub(crate) member: Member,
}

impl Event {
    /// The line for the handler's standard input.
    pub(crate) fn to_line(&self) -> Vec<u8> {
        #[derive(Serialize)]
        struct Line<'a> {
            event: &'static str,
            #[serde(flatten)]
            member: &'a Member,
        }
        crate::cli::control::PROTOCOL
            .encode(&Line { event: self.kind.name(), member: &self.member })
    }
}

#[derive(Default)]
pub(crate) struct Events {
    /// The last state of each member.
    known: BTreeMap<String, Member>,
    /// The departed members of `known`, oldest first.
    departed: VecDeque<String>,
    queue: VecDeque<Event>,
    /// Number of events that have left the queue, which is also the number of its first one.
    popped: usize,
    /// The number of each member's last waiting event. At the start, the whole group is in the queue.
    last_waiting: BTreeMap<String, usize>,
}

impl Events {
    pub(crate) fn push(&mut self, member: Member) {
        let before = self.known.insert(member.name.clone(), member.clone());
        let Some(kind) = classify(before.as_ref(), &member) else { return };
        self.departed.retain(|name| *name != member.name);
        if !member.health.is_live() {
            self.departed.push_back(member.name.clone());
        }
        if self.departed.len() > MAX_DEPARTED {
            self.known.remove(&self.departed.pop_front().expect("the list is long"));
        }

        let is_full = self.queue.len() >= MAX_QUEUED;
        let number = self.last_waiting.get(&member.name);
        match number.map(|number| &mut self.queue[number - self.popped]) {
            // A handler that has not yet started gets only the latest facts.
            Some(waiting) if kind == Kind::Changed => waiting.member = member,
            Some(waiting) if is_full => *waiting = Event { kind, member },
            _ => {
                self.last_waiting.insert(member.name.clone(), self.popped + self.queue.len());
                self.queue.push_back(Event { kind, member });
            }
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Event> {
        let event = self.queue.pop_front()?;
        if self.last_waiting[&event.member.name] == self.popped {
            self.last_waiting.remove(&event.member.name);
        }
        self.popped += 1;
        Some(event)
    }
}

/// A suspicion is no event, because most are refuted.
fn classify(before: Option<&Member>, after: &Member) -> Option<Kind> {
    match after.health {
        Health::Alive | Health::Suspect => match before.filter(|before| before.health.is_live()) {
            None => Some(Kind::Joined),
            Some(before) if before.address == after.address && before.facts == after.facts => None,
            Some(_) => Some(Kind::Changed),
        },
        health if before.is_some_and(|before| before.health == health) => None,
        Health::Dead => Some(Kind::Died),
        Health::Left => Some(Kind::Left),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn member(name: &str, health: &str, role: &str) -> Member {
        let facts = json!({ "role": role });
        let fields = json!({ "name": name, "address": "127.0.0.1:1", "health": health, "incarnation": 0, "facts": facts });
        serde_json::from_value(fields).unwrap()
    }

    fn drain(events: &mut Events) -> Vec<String> {
        let describe = |Event { kind, member }| {
            format!("{} {} {}", member.name, kind.name(), member.facts["role"])
        };
        std::iter::from_fn(|| events.pop()).map(describe).collect()
    }

    #[test]
    fn every_departure_and_return_is_an_event_and_waiting_facts_are_merged() {
        let mut events = Events::default();
        let states = [("alive", "1"), ("alive", "2"), ("suspect", "2"), ("dead", "2")];
        for (health, role) in states.into_iter().chain([("dead", "3"), ("alive", "4")]) {
            events.push(member("a", health, role));
        }
        assert_eq!(drain(&mut events), ["a joined 2", "a died 2", "a joined 4"]);

        for (health, role) in [("alive", "4"), ("alive", "5"), ("dead", "5"), ("left", "5")] {
            events.push(member("a", health, role));
        }
        assert_eq!(drain(&mut events), ["a changed 5", "a died 5", "a left 5"]);
    }

    #[test]
    fn a_change_is_merged_only_into_an_event_that_still_waits() {
        let mut events = Events::default();
        for (name, health) in [("a", "alive"), ("b", "alive"), ("b", "dead"), ("b", "alive")] {
            events.push(member(name, health, "1"));
        }
        let started = [(); 2].map(|()| events.pop().unwrap().member.name);
        assert_eq!(started, ["a", "b"]);

        events.push(member("a", "alive", "2"));
        events.push(member("b", "alive", "2"));
        assert_eq!(drain(&mut events), ["b died 1", "b joined 2", "a changed 2"]);
        assert!(events.last_waiting.is_empty());
    }

    #[test]
    fn a_stuck_handler_costs_bounded_memory_and_gets_the_last_state() {
        let mut events = Events::default();
        for _ in 0..MAX_QUEUED {
            events.push(member("a", "alive", "1"));
            events.push(member("a", "dead", "1"));
        }
        events.push(member("a", "alive", "2"));
        let all = drain(&mut events);
        assert_eq!((all.len(), &*all[MAX_QUEUED - 1]), (MAX_QUEUED, "a joined 2"));
    }
}
