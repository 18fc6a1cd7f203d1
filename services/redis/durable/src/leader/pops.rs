//! The keys that a request pops from or pushes to, and the last push to each key.
//!
//! Time is counted in *arrivals*: the leader numbers the requests as it receives them. Keys are
//! tracked by their slots, whatever their database. Keys that share a slot only cause further probes.

use std::collections::BTreeMap;

use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Flags, SLOTS, key_slot};

use crate::message::{Commands, Request};

/// Whether the command pops from its first key, and pushes to its second.
fn is_move(command: &Command) -> bool {
    matches!(command.id, Id::Lmove | Id::Rpoplpush | Id::Blmove | Id::Brpoplpush | Id::Smove)
}

/// Whether the command hands items or a value to one client only.
fn is_pop(command: &Command, args: &[&[u8]]) -> bool {
    match command.id {
        Id::Lpop | Id::Rpop | Id::Lmpop | Id::Zpopmin | Id::Zpopmax | Id::Zmpop | Id::Spop => true,
        Id::Getdel | Id::Getset | Id::Xclaim | Id::Xautoclaim => true,
        Id::Set => args.iter().skip(3).any(|option| option.eq_ignore_ascii_case(b"get")),
        _ => is_move(command) || (command.is_write() && command.flags.contains(Flags::BLOCKING)),
    }
}

/// Whether the command removes items without returning them. After a read, that amounts to a pop.
fn is_removal(command: &Command) -> bool {
    use Id::{Del, Hdel, Lrem, Ltrim, Srem, Unlink, Xdel, Xtrim, Zrem};
    matches!(command.id, Del | Unlink | Hdel | Lrem | Ltrim | Srem | Xdel | Xtrim | Zrem)
        || matches!(command.id, Id::Zremrangebylex | Id::Zremrangebyrank | Id::Zremrangebyscore)
}

/// Whether the command may give one of its keys something to pop. It must add data or move some.
#[inline]
fn is_push(command: &Command) -> bool {
    command.flags.contains(Flags::DENYOOM)
        || is_move(command)
        || matches!(command.id, Id::Rename | Id::Renamenx | Id::Move)
}

/// Whether the command may push to a key for which clients are blocked.
fn may_wake(command: &Command) -> bool {
    command.is_eval()
        || (is_push(command)
            && matches!(command.group, "list" | "sorted-set" | "stream" | "generic"))
}

impl Commands {
    /// Whether the replies may have an item that no other client will get.
    pub fn may_pop(&self) -> bool {
        let (mut pops, mut reads, mut removes) = (false, false, false);
        self.for_each(&mut |args| {
            let Some(command) = Command::find(args[0]) else { return };
            pops |= is_pop(command, args) || matches!(command.id, Id::Eval | Id::Evalsha);
            reads |= command.is_readonly();
            removes |= is_removal(command);
        });
        pops || (reads && removes)
    }
}

/// The slots from which a command takes items.
fn sources(command: &Command, args: &[&[u8]]) -> impl Iterator<Item = u16> {
    slots(command, args).take(if is_move(command) { 1 } else { usize::MAX })
}

/// The slots from which a script or a transaction has taken items that are newer than its gateway's
/// last answer. Only running a script shows whether it pops, and from which keys.
#[derive(Debug, Default)]
pub(super) struct UnprovenPops {
    pub(super) slots: Vec<u16>,
    /// Whether a command was a pop, and not only a [removal](is_removal).
    has_pop: bool,
}

impl UnprovenPops {
    /// The slots that a command is about to take from, and that were pushed to after `proven`.
    pub(super) fn of(command: &Command, args: &[&[u8]], pushes: &Pushes, proven: u64) -> Self {
        let has_pop = is_pop(command, args);
        if proven >= pushes.last_arrival || !(has_pop || is_removal(command)) {
            return Self::default();
        }
        let is_newer = |slot: &u16| pushes.latest([*slot].into_iter()) > proven;
        let slots = Vec::from_iter(sources(command, args).filter(is_newer));
        Self { has_pop: has_pop && !slots.is_empty(), slots }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.slots.extend(other.slots);
        self.has_pop |= other.has_pop;
    }

    /// Whether the client gets an item. A script that releases a lock or trims a rate limit returns
    /// only numbers, and so stays as fast as any other.
    pub(super) fn hands_out_items(&self, reply: &[u8]) -> bool {
        let is_string = |line: &[u8]| line.starts_with(b"$") && !line.starts_with(b"$-");
        self.has_pop
            || (!self.slots.is_empty() && reply.split(|byte| *byte == b'\n').any(is_string))
    }
}

pub(super) fn slots(command: &Command, args: &[&[u8]]) -> impl Iterator<Item = u16> {
    command.key_positions(args).map(|position| key_slot(args[position]))
}

/// The slots of a request's pops and pushes.
#[derive(Clone, Debug, Default)]
pub(super) struct Slots {
    pub(super) popped: Vec<u16>,
    /// A script is expected to push to the keys that it declares.
    pub(super) pushed: Vec<u16>,
}

impl Slots {
    pub(super) fn of(request: &Request) -> Self {
        let mut found = Self::default();
        if !request.may_write {
            return found;
        }
        request.commands.for_each(&mut |args| {
            let Some(command) = Command::find(args[0]) else { return };
            if is_pop(command, args) {
                found.popped.extend(sources(command, args));
            }
            if may_wake(command) {
                found.pushed.extend(slots(command, args).skip(is_move(command).into()));
            }
        });
        found
    }
}

/// A multiset of slots.
#[derive(Debug, Default)]
pub(super) struct SlotCounts(BTreeMap<u16, usize>);

impl SlotCounts {
    pub(super) fn add(&mut self, slots: &[u16]) {
        slots.iter().for_each(|slot| *self.0.entry(*slot).or_default() += 1);
    }

    pub(super) fn remove(&mut self, slots: &[u16]) {
        for slot in slots {
            let count = self.0.get_mut(slot).expect("the slot was added");
            *count -= 1;
            if *count == 0 {
                self.0.remove(slot);
            }
        }
    }

    pub(super) fn contains(&self, slot: u16) -> bool {
        self.0.contains_key(&slot)
    }
}

/// The arrival of the last push to each slot. Those of earlier leaders count as 0.
#[derive(Debug)]
pub(super) struct Pushes {
    pub(super) last_arrival: u64,
    /// The arrival of the request that runs.
    pub(super) running: u64,
    by_slot: Vec<u64>,
    /// The arrival of the last `SWAPDB`, which may give items to any key.
    everywhere: u64,
}

impl Default for Pushes {
    fn default() -> Self {
        Self { last_arrival: 0, running: 0, by_slot: vec![0; SLOTS], everywhere: 0 }
    }
}

impl Pushes {
    /// The arrival of the last push to any of the slots.
    pub(super) fn latest(&self, slots: impl Iterator<Item = u16>) -> u64 {
        slots.map(|slot| self.by_slot[usize::from(slot)].max(self.everywhere)).max().unwrap_or(0)
    }

    /// Records a command that is about to run. Scripts' calls get here too, so no push is missed.
    #[inline]
    pub(super) fn note(&mut self, command: &Command, args: &[&[u8]]) {
        if command.id == Id::Swapdb {
            self.everywhere = self.everywhere.max(self.running);
        } else if is_push(command) {
            // An item that moves keeps the arrival of its push, which may be later than this request's.
            let arrival = self.latest(slots(command, args)).max(self.running);
            for slot in slots(command, args).skip(is_move(command).into()) {
                self.by_slot[usize::from(slot)] = arrival;
            }
        }
    }
}
