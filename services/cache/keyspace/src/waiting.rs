//! Clients that are blocked on keys, in the order in which they are served.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use crate::command::{Command, Id};
use crate::keyspace::{Keyspace, Now};
use crate::slot::key_slot;

/// The result of a blocking command that has found nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    /// The time for which the client wants to wait. 0 is no limit.
    pub timeout_ms: u64,
    /// The command for further attempts. It names the ids that `$` has stood for.
    pub args: Vec<Vec<u8>>,
}

struct Waiter {
    command: Id,
    group: &'static str,
    keys: Vec<Box<[u8]>>,
}

#[derive(Default)]
pub(crate) struct Waiters {
    by_key: HashMap<Box<[u8]>, BTreeSet<u64>>,
    by_number: BTreeMap<u64, Waiter>,
    /// The keys that have changed, each with the lowest waiter that was not offered it yet.
    ready: VecDeque<(Box<[u8]>, u64)>,
}

impl Waiters {
    #[inline]
    pub(crate) fn notify(&mut self, key: &[u8]) {
        if !self.by_key.is_empty()
            && self.by_key.contains_key(key)
            && self.ready.back().is_none_or(|(last, from)| **last != *key || *from != 0)
        {
            self.ready.push_back((key.into(), 0));
        }
    }

    pub(crate) fn notify_slot(&mut self, slot: u16) {
        // Only the readers of a group notice a deletion.
        let readers = self.by_number.values().filter(|waiter| waiter.command == Id::Xreadgroup);
        let keys = readers.flat_map(|waiter| &waiter.keys).filter(|key| key_slot(key) == slot);
        self.ready.extend(keys.map(|key| (key.clone(), 0)));
    }
}

impl Keyspace {
    /// Makes `number` wait for the keys of a blocking command. Lower numbers are served first.
    pub fn block(&mut self, number: u64, command: &Command, args: &[&[u8]]) {
        let is_move = matches!(command.id, Id::Blmove | Id::Brpoplpush);
        let sources = command.key_positions(args).take(if is_move { 1 } else { usize::MAX });
        let keys: Vec<Box<[u8]>> = sources.map(|position| args[position].into()).collect();
        for key in &keys {
            self.waiters.by_key.entry(key.clone()).or_default().insert(number);
        }
        let waiter = Waiter { command: command.id, group: command.group, keys };
        self.waiters.by_number.insert(number, waiter);
    }

    /// Ends the wait of `number`, if it has not ended.
    pub fn unblock(&mut self, number: u64) {
        let Waiters { by_key, by_number, .. } = &mut self.waiters;
        for key in by_number.remove(&number).into_iter().flat_map(|waiter| waiter.keys) {
            if by_key.get_mut(&key).is_some_and(|all| all.remove(&number) && all.is_empty()) {
                by_key.remove(&key);
            }
        }
    }

    /// The next waiter whose command may succeed now. It waits on until it is unblocked.
    pub fn next_woken(&mut self, now: Now) -> Option<u64> {
        while let Some((key, from)) = self.waiters.ready.pop_front() {
            let entry = self.store.get(self.store.key(&key));
            let entry = entry.filter(|entry| !entry.is_expired(now.monotonic_ms));
            let group = entry.map(|entry| match entry.value().type_name() {
                "zset" => "sorted-set",
                name => name,
            });
            let Waiters { by_key, by_number, ready } = &mut self.waiters;
            let mut numbers = by_key.get(&key).into_iter().flat_map(|all| all.range(from..));

            // A value of another type leaves a client blocked. A group's reader gets an error.
            let is_woken = |number: &&u64| {
                let waiter = &by_number[number];
                Some(waiter.group) == group || waiter.command == Id::Xreadgroup
            };
            if let Some(number) = numbers.find(is_woken).copied() {
                ready.push_front((key, number + 1));
                return Some(number);
            }
        }
        None
    }
}
