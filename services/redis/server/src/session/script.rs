//! Scripts on a shard, and the commands that the sharded mode cannot run.

use synod_error::{ErrorMessage, bail};
use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Keyspace, Now, Reply, key_slot, parse_i64};
use synod_redis_scripts::{NON_LOCAL_KEY, Target};

use super::{Forwarding, Session};
use crate::connection::PortKind;
use crate::host::Host;
use crate::shard::ShardState;

type Check<'a> = dyn Fn(&Command, &[&[u8]]) -> Result<(), ErrorMessage> + 'a;

/// The shard on which a script runs, with the way to the subscribers.
pub(super) struct OnShard<'a> {
    pub host: &'a Host,
    pub keyspace: &'a mut Keyspace,
    pub now: Now,
    pub effects: &'a mut Vec<u8>,
    pub check: &'a Check<'a>,
}

impl OnShard<'_> {
    pub(super) fn run_script(mut self, command: &Command, args: &[&[u8]], reply: &mut Reply<'_>) {
        self.host.with_scripts(|scripts| scripts.execute(command, args, &mut self, reply));
    }
}

impl Target for OnShard<'_> {
    fn has_slots(&self) -> bool {
        true
    }

    fn check(&self, command: &Command, args: &[&[u8]]) -> Result<(), String> {
        self.host.check_support(command, args)?;
        (self.check)(command, args).map_err(String::from)
    }

    fn admit(&mut self) -> bool {
        self.keyspace.admit(self.now, self.effects)
    }

    fn sizes(&self) -> (usize, u64) {
        (self.effects.len(), self.keyspace.stats().used_bytes)
    }

    fn run(&mut self, command: &'static Command, args: &[&[u8]], reply: &mut Reply<'_>) {
        match command.id {
            Id::Publish | Id::Spublish => reply.integer(self.host.publish(command, args) as i64),
            Id::Select if parse_i64(args[1]) == Some(0) => reply.ok(),
            Id::Select => reply.error("ERR SELECT is not allowed in cluster mode"),
            _ => self.keyspace.execute_admitted(command, args, self.now, reply, self.effects),
        }
    }
}

impl Host {
    /// Refuses a command that would give a wrong result on a shard.
    #[inline]
    pub(crate) fn check_support(
        &self,
        command: &Command,
        args: &[&[u8]],
    ) -> Result<(), ErrorMessage> {
        if command.reads_unnamed_keys(args) {
            let advice = self.durable_advice();
            bail!("ERR BY and GET of SORT could name keys of other shards; {advice}");
        }
        Ok(())
    }
}

impl Session {
    /// Runs a script on a copy that has admitted it for `slot`.
    pub(super) fn execute_script(
        &mut self,
        state: &mut ShardState,
        slot: Option<u16>,
        command: &'static Command,
        args: &[&[u8]],
        now: Now,
        reply: &mut Reply<'_>,
    ) {
        let ShardState { keyspace, replication, .. } = state;
        let mut effects = std::mem::take(&mut replication.effects);
        let is_plain = self.port == PortKind::Plain || self.forwarding != Forwarding::No;
        let is_strict = is_plain && !self.host.splits_transactions();
        let check = |called: &Command, args: &[&[u8]]| {
            self.access.check(called, args)?;
            self.show_script_call(0, args);
            // A client of the plain port would take one shard's keys for all keys.
            if is_plain
                && matches!(
                    called.id,
                    Id::Keys | Id::Scan | Id::Dbsize | Id::Flushall | Id::Flushdb
                )
            {
                let advice = self.host.durable_advice();
                bail!("ERR a script sees one shard, and cannot call {}; {advice}", called.name);
            }
            // Whether another slot is on this shard is chance, so a script would fail for some keys only.
            let mut slots = called.key_positions(args).map(|position| key_slot(args[position]));
            if is_strict && !slots.all(|other| Some(other) == slot) {
                let advice = self.host.durable_advice();
                bail!(
                    "ERR a script may use only keys in the slot of those that it declares; {advice}"
                );
            }
            let is_served = |other: Option<u16>| {
                (other.is_some() && other == slot)
                    || replication.admit(other, called.is_write()).is_ok()
            };
            let is_flush = matches!(called.id, Id::Flushall | Id::Flushdb);
            let is_local =
                slots.all(|slot| is_served(Some(slot))) && (!is_flush || is_served(None));
            if is_local { Ok(()) } else { Err(NON_LOCAL_KEY.into()) }
        };
        OnShard { host: &self.host, keyspace, now, effects: &mut effects, check: &check }
            .run_script(command, args, reply);
        replication.effects = effects;
        self.was_slow |= crate::clock::now_ms() > now.monotonic_ms + 1;
    }
}
