//! The public operations on the data of one shard.

use std::cell::{Cell, RefCell};
use std::fmt;

use crate::command::{Command, Flags};
use crate::config::{Config, Policy};
use crate::digest::Digest;
use crate::effect::Op;
use crate::entry::Entry;
use crate::events::EventClasses;
use crate::eviction::{Average, OOM_ERROR, Usage};
use crate::expiry::Position;
use crate::journal::Journal;
use crate::reply::Reply;
use crate::run::Run;
use crate::store::Store;
use crate::table::Hasher;
use crate::waiting::{Blocked, Waiters};
use crate::watch::Watches;

/// Items of garbage that one call of [`Keyspace::maintain`] frees.
const FREE_BUDGET: usize = 2000;
/// Smaller changes of the difference between the clocks are ignored as rounding. `EXPIRETIME`
/// then returns exactly what `EXPIREAT` was given.
const CLOCK_JITTER_MS: u64 = 20;

/// The current time. Read it after receiving the request or the effects that it is passed with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// A clock that never jumps, with any origin. Keys expire by this clock.
    pub monotonic_ms: u64,
    /// The wall clock, for `TIME` and for the commands that take or return a date.
    pub unix_ms: u64,
}

/// Totals of a keyspace, including its hidden slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Keys, including expired keys that are not yet removed.
    pub keys: u64,
    pub expiring_keys: u64,
    /// Memory that counts toward the limit.
    pub used_bytes: u64,
    /// Reads that found their key.
    pub hits: u64,
    /// Reads that did not find their key.
    pub misses: u64,
    /// Keys that this copy removed because they had expired.
    pub expired: u64,
    /// Keys that this copy removed at the memory limit.
    pub evicted: u64,
}

/// The data of one copy of a shard.
pub struct Keyspace {
    pub(crate) config: Config,
    pub(crate) store: Store,
    pub(crate) watches: Watches,
    pub(crate) waiters: Waiters,
    pub(crate) journal: Option<Journal>,
    pub(crate) digest: Option<Box<Digest>>,
    pub(crate) event_classes: EventClasses,
    /// The names of the events that have not been taken, each with its key.
    pub(crate) events: RefCell<Vec<(&'static str, Vec<u8>)>>,
    /// Approximate trimming removes whole blocks of this many entries.
    pub(crate) stream_block: usize,
    /// Whether each effect must concern a single slot.
    pub(crate) is_sharded: bool,
    random: Cell<u64>,
    pub(crate) usage: Usage,
    pub(crate) is_primary: bool,
    /// The date of the first command in the current role.
    pub(crate) role_since_ms: Option<u64>,
    /// Position of the search for expired keys.
    pub(crate) sweep: Position,
    /// Position of the next eviction sample.
    pub(crate) hand: Position,
    pub(crate) average: Average,
    /// The wall clock minus the monotonic clock.
    clock_offset_ms: i64,
    pub(crate) hits: Cell<u64>,
    pub(crate) misses: Cell<u64>,
    pub(crate) expired: u64,
    pub(crate) evicted: u64,
}

impl fmt::Debug for Keyspace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Keyspace").field(&self.stats()).finish()
    }
}

impl Keyspace {
    pub fn new(config: Config) -> Self {
        Self {
            store: Store::new(config.seed),
            watches: Watches::default(),
            waiters: Waiters::default(),
            journal: None,
            digest: None,
            event_classes: EventClasses::default(),
            events: RefCell::default(),
            stream_block: 100,
            is_sharded: false,
            // Clients see the numbers, which must not reveal the key of the hash function.
            random: Cell::new(Hasher::new(config.seed).hash(b"random").into()),
            usage: Usage::new(config.policy),
            is_primary: true,
            role_since_ms: None,
            sweep: Position::default(),
            hand: Position::default(),
            average: Average::default(),
            clock_offset_ms: 0,
            hits: Cell::new(0),
            misses: Cell::new(0),
            expired: 0,
            evicted: 0,
            config,
        }
    }

    /// Runs a command of [`Kind::Data`](crate::Kind::Data), writes one reply, and appends the
    /// effects. Reads can have effects too, because they remove expired keys. The caller checks
    /// that this shard serves the keys.
    pub fn execute(
        &mut self,
        command: &Command,
        args: &[&[u8]],
        now: Now,
        reply: &mut Reply<'_>,
        effects: &mut Vec<u8>,
    ) {
        self.attempt(command, args, now, reply, effects);
    }

    /// Like [`Self::execute`]. A blocking command that finds nothing writes the reply that it has
    /// in a transaction, and returns what its client waits for.
    #[inline]
    pub fn attempt(
        &mut self,
        command: &Command,
        args: &[&[u8]],
        now: Now,
        reply: &mut Reply<'_>,
        effects: &mut Vec<u8>,
    ) -> Option<Blocked> {
        if command.flags.contains(Flags::DENYOOM)
            && command.accepts(args.len())
            && !self.admit(now, effects)
        {
            reply.error(OOM_ERROR);
            return None;
        }
        self.run(command, args, now, reply, effects)
    }

    /// Like [`Self::execute`], but neither evicts nor refuses at the memory limit. A script or a
    /// transaction calls [`Self::admit`] once, so that it does not fail halfway.
    pub fn execute_admitted(
        &mut self,
        command: &Command,
        args: &[&[u8]],
        now: Now,
        reply: &mut Reply<'_>,
        effects: &mut Vec<u8>,
    ) {
        self.run(command, args, now, reply, effects);
    }

    fn run(
        &mut self,
        command: &Command,
        args: &[&[u8]],
        now: Now,
        reply: &mut Reply<'_>,
        effects: &mut Vec<u8>,
    ) -> Option<Blocked> {
        if !command.accepts(args.len()) {
            reply.wrong_arity(command.name);
            return None;
        }
        self.role_since_ms.get_or_insert(now.unix_ms);
        let start = reply.position();
        let mut run = Run { keyspace: self, command, now, effects, blocked: None };
        if let Err(error) = run.dispatch(args, reply) {
            reply.rewind(start);
            reply.error(&error);
        }
        run.blocked
    }

    /// Runs one bounded step of expiry, eviction and freeing. Returns whether another step should
    /// follow soon. Replicas need these calls too.
    pub fn maintain(&mut self, now: Now, effects: &mut Vec<u8>) -> bool {
        self.store.garbage.free(FREE_BUDGET);
        let has_expired = self.is_primary && self.sweep(now.monotonic_ms, effects);
        let is_evicting = self.evict(now.monotonic_ms, effects);
        has_expired || is_evicting || !self.store.garbage.is_empty()
    }

    /// Changes the memory limit, where 0 means none, and the eviction policy.
    pub fn set_memory_limit(&mut self, max_memory_bytes: usize, policy: Policy) {
        self.config.max_memory_bytes = max_memory_bytes;
        if std::mem::replace(&mut self.config.policy, policy) != policy {
            self.usage = Usage::new(policy);
            self.average = Average::default();
        }
    }

    /// Sets the number of entries that `XADD` and `XTRIM` remove together if they may be approximate.
    pub fn set_stream_block(&mut self, entries: usize) {
        self.stream_block = entries.max(1);
    }

    /// Keeps each effect within one slot, as [`filter_effects`](crate::filter_effects) requires. A
    /// rename to another slot then copies its value.
    pub fn set_sharded(&mut self) {
        self.is_sharded = true;
    }

    /// Sets the role. Only a primary removes expired keys and evicts. A change fails all watches.
    pub fn set_primary(&mut self, is_primary: bool) {
        if std::mem::replace(&mut self.is_primary, is_primary) != is_primary {
            self.watches = Watches::default();
            self.role_since_ms = None;
        }
    }

    /// Hides a slot that is being imported from `KEYS`, `SCAN`, `DBSIZE`, `FLUSHALL`, expiry and
    /// eviction, or shows it again.
    pub fn set_hidden(&mut self, slot: u16, is_hidden: bool) {
        self.store.hidden.set(slot, is_hidden);
    }

    /// Deletes the keys of a slot in constant time. [`Self::maintain`] frees their memory.
    pub fn drop_slot(&mut self, slot: u16, effects: &mut Vec<u8>) {
        self.commit((Op::DropSlot, self.store.key_in(slot, &[]), 0), &[], 0, effects);
    }

    /// Deletes all keys without effects, and fails all watches. Hidden slots stay hidden.
    pub fn clear(&mut self) {
        let mut from = 0;
        while let Some(slot) = self.next_slot(from) {
            self.drop_slot(slot, &mut Vec::new());
            from = slot;
        }
        self.watches = Watches::default();
    }

    /// Whether `key` exists and has not expired.
    pub fn contains(&self, key: &[u8], now: Now) -> bool {
        self.store.get(self.store.key(key)).is_some_and(|entry| !entry.is_expired(now.monotonic_ms))
    }

    /// The memory of `key` and its value, or 0.
    pub fn key_bytes(&self, key: &[u8]) -> usize {
        self.store.get(self.store.key(key)).map_or(0, Entry::bytes)
    }

    /// Number of keys outside hidden slots, including expired keys that are not yet removed.
    pub fn len(&self) -> usize {
        self.store.keys - self.store.hidden.iter().map(|slot| self.slot_len(slot)).sum::<usize>()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn slot_len(&self, slot: u16) -> usize {
        self.store.slot(slot).map_or(0, |slot| slot.table.len())
    }

    /// The first slot from `from` on that has keys.
    pub fn next_slot(&self, from: u16) -> Option<u16> {
        self.store.occupied.next(from, None)
    }

    /// Up to `max` keys of `slot`.
    pub fn keys_in_slot(&self, slot: u16, max: usize) -> Vec<Vec<u8>> {
        let entries = self.store.slot(slot).into_iter().flat_map(|slot| slot.table.iter());
        entries.take(max).map(|entry| entry.key().to_vec()).collect()
    }

    pub fn stats(&self) -> Stats {
        Stats {
            keys: self.store.keys as u64,
            expiring_keys: self.store.expiring_keys as u64,
            used_bytes: self.store.bytes as u64,
            hits: self.hits.get(),
            misses: self.misses.get(),
            expired: self.expired,
            evicted: self.evicted,
        }
    }

    /// A pseudo-random number below `bound`, by `SplitMix64`.
    pub(crate) fn below(&self, bound: usize) -> usize {
        self.random.set(self.random.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
        let mut bits = self.random.get();
        bits = (bits ^ bits >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((bits ^ bits >> 31) % bound as u64) as usize
    }

    /// The wall clock, without the jitter that comes from rounding two clocks.
    pub(crate) fn steady_unix_ms(&mut self, now: Now) -> i64 {
        let offset_ms = now.unix_ms as i64 - now.monotonic_ms as i64;
        if offset_ms.abs_diff(self.clock_offset_ms) > CLOCK_JITTER_MS {
            self.clock_offset_ms = offset_ms;
        }
        now.monotonic_ms as i64 + self.clock_offset_ms
    }
}
