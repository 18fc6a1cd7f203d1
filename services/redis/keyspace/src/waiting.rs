//! Clients that are blocked on keys, in the order in which they are served.
//!
//! The waiters of a key form one queue for each thing that they want. A change is offered to a queue
//! only while its want is met, so the waiters that cannot succeed cost nothing.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use crate::command::{Command, Id};
use crate::effect::Op;
use crate::entry::Entry;
use crate::keyspace::{Keyspace, Now};
use crate::run::stream_wants;
use crate::store::{Key, Store};
use crate::stream::{ENTRIES, GROUPS, Group, Stream, StreamId, after};
use crate::value::Value;

/// The result of a blocking command that has found nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    /// The time for which the client wants to wait. 0 is no limit.
    pub timeout_ms: u64,
    /// The command for further attempts. It names the ids that `$` has stood for.
    pub args: Vec<Vec<u8>>,
}

/// The condition on a key under which a blocked command ends.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Want {
    List,
    SortedSet,
    EntryAfter(StreamId),
    /// An entry that this consumer group has not delivered.
    Delivery(Box<[u8]>),
}

impl Want {
    fn is_met(&self, value: Option<Value<'_>>) -> bool {
        let has_entry = |stream: &Stream, id| stream.range(ENTRIES, after(id)).next().is_some();
        // A value of another type leaves a client blocked. A group's reader gets an error.
        match (self, value) {
            (Self::EntryAfter(id), Some(Value::Stream(stream))) => has_entry(stream, *id),
            (Self::Delivery(name), Some(Value::Stream(stream))) => {
                stream.group(name).is_none_or(|group| has_entry(stream, group.last_id))
            }
            (Self::List, Some(Value::List(_)))
            | (Self::SortedSet, Some(Value::Sorted(_)))
            | (Self::Delivery(_), _) => true,
            _ => false,
        }
    }
}

/// Whether a change to `old` can meet a want. Deliveries and acknowledgements cannot, and would
/// otherwise each check all groups of their stream.
fn can_meet_want(op: Op, items: &[&[u8]], old: Option<Value<'_>>) -> bool {
    match (op, old) {
        (Op::SetFields, Some(Value::Stream(stream))) => {
            items.as_chunks().0.iter().any(|[path, value]| {
                let group = path.strip_prefix(GROUPS).and_then(|name| stream.group(name));
                path.starts_with(ENTRIES)
                    || group.is_some_and(|old| Group::decode(value).last_id < old.last_id)
            })
        }
        (Op::DeleteFields, Some(Value::Stream(_))) => {
            items.iter().any(|path| path.starts_with(GROUPS))
        }
        (Op::Expire | Op::DeleteFields | Op::PopFront | Op::PopBack, _) => false,
        _ => true,
    }
}

type Name = Box<[u8]>;

#[derive(Default)]
pub(crate) struct Waiters {
    by_key: HashMap<Name, BTreeMap<Want, BTreeSet<u64>>>,
    by_number: BTreeMap<u64, Vec<(Name, Want)>>,
    /// The keys whose changes are still to be offered.
    ready: VecDeque<Name>,
    are_all_ready: bool,
    /// The key that is being offered, and in each of its queues the lowest number that is left.
    offered: Name,
    offers: BTreeSet<(u64, Want)>,
}

impl Waiters {
    /// Call this before an effect changes `key`.
    #[inline]
    pub(crate) fn before_change(&mut self, store: &Store, key: Key<'_>, op: Op, items: &[&[u8]]) {
        if !self.by_key.is_empty()
            && self.by_key.contains_key(key.name)
            && self.ready.back().is_none_or(|last| **last != *key.name)
            && can_meet_want(op, items, store.get(key).map(Entry::value))
        {
            self.ready.push_back(key.name.into());
        }
    }

    /// Notes that any key may have changed.
    pub(crate) fn notify_all(&mut self) {
        self.are_all_ready = !self.by_key.is_empty();
    }

    fn next_ready(&mut self) -> Option<Name> {
        if std::mem::take(&mut self.are_all_ready) {
            // The order of `by_key` would differ between two runs of a simulation.
            let mut seen = BTreeSet::new();
            let keys = self.by_number.values().flatten().map(|(key, _)| key);
            self.ready = keys.filter(|key| seen.insert(*key)).cloned().collect();
        }
        self.ready.pop_front()
    }
}

impl Keyspace {
    /// Makes `number` wait for the keys of a blocking command. Lower numbers are served first.
    pub fn block(&mut self, number: u64, command: &Command, args: &[&[u8]]) {
        let is_move = matches!(command.id, Id::Blmove | Id::Brpoplpush);
        let sources = command.key_positions(args).take(if is_move { 1 } else { usize::MAX });
        let keys = sources.map(|position| Name::from(args[position]));
        let wants: Vec<_> = match command.group {
            "stream" => keys.zip(stream_wants(command, args)).collect(),
            "list" => keys.map(|key| (key, Want::List)).collect(),
            _ => keys.map(|key| (key, Want::SortedSet)).collect(),
        };
        for (key, want) in wants.iter().cloned() {
            self.waiters.by_key.entry(key).or_default().entry(want).or_default().insert(number);
        }
        self.waiters.by_number.insert(number, wants);
    }

    /// Ends the wait of `number`, if it has not ended.
    pub fn unblock(&mut self, number: u64) {
        let Waiters { by_key, by_number, .. } = &mut self.waiters;
        for (key, want) in by_number.remove(&number).into_iter().flatten() {
            let Some(queues) = by_key.get_mut(&key) else { continue };
            if queues.get_mut(&want).is_some_and(|queue| queue.remove(&number) && queue.is_empty())
            {
                queues.remove(&want);
            }
            if queues.is_empty() {
                by_key.remove(&key);
            }
        }
    }

    /// Offers the change that has woken the last waiter to no further one.
    pub fn stop_offer(&mut self) {
        self.waiters.offers.clear();
    }

    /// Offers the keys of `number` to their waiters, as if they had changed.
    pub fn offer_keys_of(&mut self, number: u64) {
        let Waiters { by_number, ready, .. } = &mut self.waiters;
        ready.extend(by_number.get(&number).into_iter().flatten().map(|(key, _)| key.clone()));
    }

    /// The next waiter whose command would end now. It waits on until it is unblocked, but is not
    /// returned again for the same change.
    pub fn next_woken(&mut self, now: Now) -> Option<u64> {
        let (store, waiters) = (&self.store, &mut self.waiters);
        let value_of = |key: &[u8]| {
            let entry = store.get(store.key(key));
            entry.filter(|entry| !entry.is_expired(now.monotonic_ms)).map(Entry::value)
        };
        loop {
            let Some((from, want)) = waiters.offers.pop_first() else {
                waiters.offered = waiters.next_ready()?;
                let value = value_of(&waiters.offered);
                let wants =
                    waiters.by_key.get(&waiters.offered).into_iter().flat_map(BTreeMap::keys);
                let met = wants.filter(|want| want.is_met(value));
                waiters.offers.extend(met.map(|want| (0, want.clone())));
                continue;
            };
            let queue = waiters.by_key.get(&waiters.offered).and_then(|queues| queues.get(&want));
            match queue.and_then(|queue| queue.range(from..).next()) {
                // Another queue may have an earlier waiter.
                Some(&number) if number > from => _ = waiters.offers.insert((number, want)),
                // An earlier waiter may have taken all that there was.
                Some(&number) if want.is_met(value_of(&waiters.offered)) => {
                    waiters.offers.insert((number + 1, want));
                    return Some(number);
                }
                _ => {}
            }
        }
    }
}
