//! Catch-up: recent messages for members that join late or return, and a count of those that come too late for it.
//!
//! When a view joins members from different views, the first member of each side sends two messages numbered 0: the
//! recent messages of its side, and a [`Summary`] of how many messages each sender has sent. A member delivers the recent
//! messages that it lacks. Whatever it still lacks after the summaries of all sides is *missed*.
//!
//! A view can end before the catch-up does. Every member that still awaited a summary then sends its own in the next view.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_engine::{NodeId, SmallMap, SmallSet};

use crate::received::Received;
use crate::{Event, Member, Rules};

/// Maximum number of senders that are tracked. The least recently active ones are forgotten.
const MAX_SENDERS: usize = 1024;

/// Maximum number of senders in a summary. Far below [`MAX_SENDERS`], so that a forgotten sender does not reappear as new.
const MAX_SUMMARY_SENDERS: usize = 256;

/// The messages that this member has received, across views.
#[derive(Clone, Default, Hash)]
pub(crate) struct Past {
    recent: VecDeque<Recorded>,
    /// For each sender, the value of `clock` at its last activity, and its messages.
    senders: SmallMap<Member, (u64, Received)>,
    clock: u64,
    /// Members whose summary has not arrived in this view yet.
    awaited: SmallSet<NodeId>,
    missed: SmallMap<NodeId, u64>,
}

#[derive(Clone, Hash, Serialize, Deserialize)]
struct Recorded {
    sender: Member,
    number: u64,
    payload: Bytes,
}

/// The number of messages of each sender, least recently active sender first.
#[derive(Serialize, Deserialize)]
struct Summary {
    /// Always 0. Older versions read this as an empty list of messages with trailing bytes, and ignore the summary.
    tag: u8,
    marks: Vec<Mark>,
}

#[derive(Serialize, Deserialize)]
struct Mark {
    sender: Member,
    /// Messages up to this number were sent before the author of the summary joined.
    baseline: u64,
    highest: u64,
}

impl Past {
    /// Records a delivered message. The last `capacity` messages are kept.
    pub(crate) fn remember(
        &mut self,
        capacity: usize,
        sender: Member,
        number: u64,
        payload: Bytes,
    ) {
        self.touch(sender).deliver(number);
        self.keep(capacity, Recorded { sender, number, payload });
    }

    fn keep(&mut self, capacity: usize, recorded: Recorded) {
        if self.recent.len() >= capacity {
            self.recent.pop_front();
        }
        self.recent.push_back(recorded);
    }

    /// Marks a sender as active and returns its record.
    fn touch(&mut self, sender: Member) -> &mut Received {
        self.clock += 1;
        let (active_at, received) = self.senders.entry(sender).or_default();
        *active_at = self.clock;
        received
    }

    /// The number of missed messages of each sender.
    pub(crate) fn missed(&self) -> &SmallMap<NodeId, u64> {
        &self.missed
    }

    /// Begins a view in which `reporters` speak for their sides. Returns the messages that this member sends first.
    pub(crate) fn begin(
        &mut self,
        rules: impl Rules,
        me: Member,
        members: &[Member],
        reporters: SmallSet<NodeId>,
        max_bytes: usize,
    ) -> Vec<Bytes> {
        let was_interrupted = !self.awaited.is_empty() && rules.catch_up_is_repeated();
        self.awaited = reporters;
        if was_interrupted {
            self.awaited.insert(me.node);
        }
        for member in members {
            if *member == me || self.senders.contains_key(member) {
                self.touch(*member);
            }
        }
        self.touch(me).report(0, 0);
        let mut senders: Vec<_> = self.senders.iter().map(|(key, (at, _))| (*at, *key)).collect();
        senders.sort_unstable();
        for (_, sender) in senders.drain(..senders.len().saturating_sub(MAX_SENDERS)) {
            self.senders.remove(&sender);
        }
        if !self.awaited.contains(&me.node) {
            return Vec::new();
        }
        let active = &senders[senders.len().saturating_sub(MAX_SUMMARY_SENDERS)..];
        let marks = active.iter().map(|&(_, sender)| {
            let (_, received) = &self.senders[&sender];
            Mark { sender, baseline: received.baseline(), highest: received.highest() }
        });
        let summary = encode(&Summary { tag: 0, marks: marks.collect() });
        self.encode_recent(max_bytes).into_iter().chain([summary]).collect()
    }

    /// The recent messages as bytes; fewer if they are too long together.
    fn encode_recent(&self, max_bytes: usize) -> Option<Bytes> {
        let mut recorded: Vec<_> = self.recent.iter().collect();
        while !recorded.is_empty() {
            let bytes = encode(&recorded);
            if bytes.len() <= max_bytes {
                return Some(bytes);
            }
            recorded.drain(..recorded.len().div_ceil(2));
        }
        None
    }

    /// Handles a catch-up message from `reporter`.
    pub(crate) fn receive(
        &mut self,
        rules: impl Rules,
        capacity: usize,
        reporter: Member,
        payload: &Bytes,
    ) -> Vec<Event> {
        if let Ok(Summary { tag: 0, marks }) = synod_codec::decode(payload) {
            return self.receive_summary(reporter, marks);
        }
        let mut events = Vec::new();
        for recorded in synod_codec::decode::<Vec<Recorded>>(payload).unwrap_or_default() {
            let (_, received) = self.senders.entry(recorded.sender).or_default();
            let is_wanted = recorded.number > received.highest() || rules.catch_up_fills_gaps();
            if is_wanted && received.insert(recorded.number) {
                let Recorded { sender, number, payload } = recorded.clone();
                events.push(Event::Earlier { sender: sender.node, number, payload });
                self.touch(sender);
                self.keep(capacity, recorded);
            }
        }
        events
    }

    fn receive_summary(&mut self, reporter: Member, marks: Vec<Mark>) -> Vec<Event> {
        // The first summary from a side describes the time before this member joined it. In a later summary, an unknown
        // sender is one that came while this member was away.
        let has_met = self.senders.get(&reporter).is_some_and(|(_, known)| known.is_reported());
        for Mark { sender, baseline, highest } in marks.into_iter().take(MAX_SUMMARY_SENDERS) {
            if self.senders.get(&sender).is_none_or(|(_, known)| known.highest() < highest) {
                self.touch(sender);
            }
            let (_, received) = self.senders.entry(sender).or_default();
            received.report(if has_met { baseline } else { highest }, highest);
        }
        self.awaited.remove(&reporter.node);
        if self.awaited.is_empty() { self.count_missed() } else { Vec::new() }
    }

    /// Updates the counts of missed messages. Returns an event for each sender whose count grew.
    fn count_missed(&mut self) -> Vec<Event> {
        let (mut missed, mut latest) = (SmallMap::<NodeId, u64>::new(), SmallMap::new());
        for (sender, (_, received)) in &self.senders {
            for gap in received.missed() {
                let count = missed.entry(sender.node).or_default();
                *count = count.saturating_add(gap.end() - gap.start() + 1);
                latest.insert(sender.node, *gap.start());
            }
        }
        latest.retain(|sender, _| missed.get(sender) > self.missed.get(sender));
        self.missed = missed;
        latest.into_iter().map(|(sender, from)| Event::Lost { sender, from }).collect()
    }
}

fn encode(value: &impl Serialize) -> Bytes {
    let mut bytes = Vec::new();
    synod_codec::encode(value, &mut bytes);
    bytes.into()
}

#[cfg(test)]
mod tests {
    use synod_engine::{Incarnation, Sound};

    use super::*;

    const ME: Member = Member { node: NodeId(1), life: Incarnation(1) };

    #[test]
    fn recent_messages_are_cut_to_the_size_limit() {
        let mut past = Past::default();
        (1..=20).for_each(|number| past.remember(10, ME, number, alloc::vec![0; 10].into()));
        assert!(past.encode_recent(100).is_some_and(|bytes| bytes.len() <= 100));
        assert!(past.encode_recent(5).is_none());
    }

    #[test]
    fn an_older_version_does_not_mistake_a_summary_for_messages() {
        let sent = Past::default().begin(Sound, ME, &[ME], [ME.node].into(), 1000);
        assert!(synod_codec::decode::<Summary>(&sent[0]).is_ok());
        assert!(synod_codec::decode::<Vec<Recorded>>(&sent[0]).is_err());
    }
}
