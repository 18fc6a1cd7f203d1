//! Commands without keys. They cover all shards that this host leads, which clients see as one node.

use std::sync::{Arc, MutexGuard};

use synod_redis_core::ShardId;
use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Protocol, Reply, SLOTS, parse_i64};
use synod_redis_scripts::NON_LOCAL_KEY;

use super::data::{Operation, may_write};
use super::script::OnShard;
use super::{Refusal, Session};
use crate::host::View;
use crate::shard::{Shard, ShardState};

/// Locked copies, in ascending order of their ids.
pub(super) type Locked<'a> = Vec<(&'a Arc<Shard>, MutexGuard<'a, ShardState>)>;

impl View {
    /// Whether this host is the primary of a shard that has slots.
    pub(super) fn leads(&self, shard: ShardId) -> bool {
        self.picture.primary(shard) == Some(self.picture.me)
            && self.picture.map.slots_of(shard).next().is_some()
    }

    /// Locks the copies that are `wanted`.
    pub(super) fn lock(&self, wanted: impl Fn(&Arc<Shard>) -> bool) -> Locked<'_> {
        self.shards
            .iter()
            .filter(|shard| wanted(shard))
            .map(|shard| (shard, shard.lock()))
            .collect()
    }

    /// Checks that all shards which this host leads are in `locked` and admit a command.
    pub(super) fn admit_all(&self, locked: &Locked<'_>, is_write: bool) -> Result<(), Refusal> {
        for id in self.picture.map.shards.keys().filter(|id| self.leads(**id)) {
            let (_, state) =
                locked.iter().find(|(shard, _)| shard.id == *id).ok_or(Refusal::TryAgain)?;
            state.replication.admit(None, is_write).map_err(|why| self.refusal(None, why))?;
        }
        Ok(())
    }
}

impl Session {
    #[inline(never)]
    pub(super) fn run_keyless(
        &mut self,
        view: &View,
        command: &'static Command,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        let reply = &mut Reply::new(out, self.protocol);
        if matches!(command.id, Id::Script | Id::Function) {
            self.host.scripts.execute(command, args, reply);
            return Ok(());
        }
        self.check_layout(view)?;
        let mut locked = view.lock(|shard| view.leads(shard.id));
        view.admit_all(&locked, may_write(command))?;
        self.execute_keyless(view, &mut locked, command, args, reply);
        for (shard, state) in &mut locked {
            self.commit(shard, state, view.now, Operation::of(command, args));
        }
        self.was_slow = true;
        Ok(())
    }

    /// Refuses to cover "all keys" before the host has a map, or under another layout than the required one.
    pub(super) fn check_layout(&self, view: &View) -> Result<(), Refusal> {
        if view.picture.map.ranges.is_empty() {
            return Err(Refusal::Down);
        }
        // A shard can change hands between the hosts' agreement on a layout and the command. It
        // would then be covered twice or not at all.
        let has_changed = |required| required != crate::plain::layout(&view.picture);
        if self.required_layout.is_some_and(has_changed) { Err(Refusal::TryAgain) } else { Ok(()) }
    }

    /// Runs a command without keys on those of `locked` that this host leads.
    pub(super) fn execute_keyless(
        &mut self,
        view: &View,
        locked: &mut Locked<'_>,
        command: &'static Command,
        args: &[&[u8]],
        reply: &mut Reply<'_>,
    ) {
        let led = locked.iter_mut().filter(|(shard, _)| view.leads(shard.id));
        let mut led: Vec<_> = led.map(|(shard, state)| (shard.id, &mut **state)).collect();
        match (command.id, led.as_mut_slice()) {
            (_, []) => self.execute_without_shard(view, command, args, reply),
            (Id::Dbsize, led) => {
                reply.integer(led.iter().map(|(_, state)| state.keyspace.len() as i64).sum());
            }
            (Id::Flushall | Id::Flushdb, [(_, first), others @ ..]) => {
                for (_, state) in others {
                    self.capture(view, state, command, args);
                }
                self.execute(first, None, command, args, view.now, reply);
            }
            (Id::Keys, led @ [_, _, ..]) => {
                let parts: Vec<_> = led
                    .iter_mut()
                    .map(|(_, state)| self.capture(view, state, command, args))
                    .collect();
                join_arrays(&parts, reply);
            }
            (Id::Randomkey, led) => {
                led.sort_by_key(|(_, state)| state.keyspace.is_empty());
                self.execute(led[0].1, None, command, args, view.now, reply);
            }
            (Id::Scan, led) => self.scan(view, led, command, args, reply),
            (_, [(_, first), ..]) => self.execute(first, None, command, args, view.now, reply),
        }
    }

    /// Runs a command on a host that leads no shard, and therefore has no keys.
    fn execute_without_shard(
        &self,
        view: &View,
        command: &'static Command,
        args: &[&[u8]],
        reply: &mut Reply<'_>,
    ) {
        let (keyspace, effects) = (&mut self.host.new_keyspace(), &mut Vec::new());
        if !command.is_eval() {
            return keyspace.execute(command, args, view.now, reply, effects);
        }
        let check = |called: &Command, args: &[&[u8]]| match called.key_positions(args).next() {
            Some(_) => Err(NON_LOCAL_KEY.into()),
            None => self.access.check(called, args),
        };
        let shard = OnShard { host: &self.host, keyspace, now: view.now, effects, check: &check };
        shard.run_script(command, args, reply);
    }

    /// Runs a command on one copy, and returns its reply.
    fn capture(
        &mut self,
        view: &View,
        state: &mut ShardState,
        command: &'static Command,
        args: &[&[u8]],
    ) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.execute(
            state,
            None,
            command,
            args,
            view.now,
            &mut Reply::new(&mut bytes, Protocol::Resp2),
        );
        bytes
    }

    /// Continues a scan over the shards of this host.
    ///
    /// A cursor has its slot in the low bits. A keyspace with another order begins that slot again.
    fn scan(
        &mut self,
        view: &View,
        led: &mut [(ShardId, &mut ShardState)],
        command: &'static Command,
        args: &[&[u8]],
        reply: &mut Reply<'_>,
    ) {
        let parse = |text: &[u8]| str::from_utf8(text).ok()?.parse::<u64>().ok();
        let slot_of = |cursor: u64| (cursor % SLOTS as u64) as u16;
        let Some(cursor) = parse(args[1]) else { return reply.error("ERR invalid cursor") };
        let slot = slot_of(cursor);

        let ranges = view.picture.map.ranges.iter();
        let mut ahead = ranges.filter(|range| range.slots.end > slot && view.leads(range.shard));
        // Past the last range, any shard's scan ends at once.
        let shard = ahead.next().map_or(led[0].0, |range| range.shard);
        let other = ahead.find(|range| range.shard != shard).map(|range| range.slots.start);
        let (_, state) =
            led.iter_mut().find(|(id, _)| *id == shard).expect("led shards are locked");
        let answer = self.capture(view, state, command, args);

        let mut lines = answer.splitn(4, |byte| *byte == b'\n').skip(2);
        let next = lines.next().and_then(|line| parse(line.trim_ascii()));
        let Some((next, keys)) = next.zip(lines.next()) else { return reply.raw(&answer) };
        let next = match other {
            // The shard's scan has passed slots of another shard on this host.
            Some(other) if next == 0 || slot_of(next) >= other => other.into(),
            _ => next,
        };
        reply.array(2);
        reply.bulk(next.to_string().as_bytes());
        reply.raw(keys);
    }
}

/// Writes the elements of several array replies as one array, or the first error among them.
fn join_arrays(parts: &[Vec<u8>], reply: &mut Reply<'_>) {
    let mut arrays = Vec::new();
    for part in parts {
        let mut lines = part.splitn(2, |byte| *byte == b'\n');
        let count = lines.next().and_then(|line| parse_i64(line.strip_prefix(b"*")?.trim_ascii()));
        let Some(array) = count.zip(lines.next()) else { return reply.raw(part) };
        arrays.push(array);
    }
    reply.array(arrays.iter().map(|(count, _)| *count as usize).sum());
    for (_, elements) in arrays {
        reply.raw(elements);
    }
}
