//! Runs a command on the leader's state, and records its effects in the open batch.
//!
//! A plain command passes `bounded`, `alone`, `run` and `on`. Next: [`Keyspace::execute_admitted`],
//! which finds the command in `keyspace/src/run/dispatch.rs`, and then `Leader::conclude` in
//! `requests.rs`.

use synod_engine::NodeId;
use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Blocked, Flags, Keyspace, Kind, Now, OOM_ERROR, Reply, Watch};
use synod_redis_scripts::{Ending, Scripts, Target};

use super::admission::Bounds;
use super::peers::Peers;
use super::pops::{Pushes, UnprovenPops};
use crate::coding::Reader;
use crate::config::{Check, Pressure, RunRead};
use crate::crossing::Marks;
use crate::driver::LinkId;
use crate::listeners::Listeners;
use crate::message::{Channel, Commands, Request};
use crate::record::Record;
use crate::state::State;

/// Redis has this code for writes that it cannot persist.
pub(super) const DISK_FULL: &str = "MISCONF the leader's disk is full, so writes are refused; nothing was changed. See `synod doctor`";
const DISK_LOW: &str = "MISCONF the disk is nearly full, so writes that add data are refused; nothing was changed. Deleting still works. See `synod doctor`";
const NO_SNAPSHOT_ROOM: &str = "OOM command not allowed: the disk has no room for the snapshots of more data. Deleting still works. See `synod doctor`";

/// A response lists no further calls of scripts once they have this size.
const SCRIPT_CALLS_BYTES: usize = 1 << 20;

fn is_logged(command: &Command) -> bool {
    command.is_write() || matches!(command.id, Id::Publish | Id::Spublish)
}

/// Whether a command puts data into the log. Moving a key copies its value.
fn adds_data(command: &Command) -> bool {
    use Id::{Move, Publish, Rename, Renamenx, Spublish, Swapdb};
    command.flags.contains(Flags::DENYOOM)
        || matches!(command.id, Publish | Spublish | Move | Rename | Renamenx | Swapdb)
}

pub(super) struct Run<'a> {
    pub(super) state: &'a mut State,
    pub(super) peers: &'a mut Peers,
    pub(super) pushes: &'a mut Pushes,
    /// The arrival after which the client's gateway is known to have run.
    pub(super) proven: u64,
    /// Whether a script or a transaction is running. The pops of other commands are checked beforehand.
    pub(super) is_compound: bool,
    pub(super) unproven: UnprovenPops,
    pub(super) script_calls: &'a mut Commands,
    /// Whether a script is running whose calls belong into `script_calls`.
    pub(super) lists_calls: bool,
    /// The number that the open batch will get, and its records.
    pub(super) batch: u64,
    pub(super) records: &'a mut Vec<u8>,
    pub(super) scratch: &'a mut Vec<u8>,
    pub(super) now: Now,
    pub(super) allowance_bytes: u64,
    /// Whether the log takes no entries at all.
    pub(super) is_disk_full: bool,
    pub(super) pressure: Pressure,
    /// The nodes whose subscribers must be known before a message is dropped, if those are known.
    pub(super) members: Option<&'a [NodeId]>,
    /// Whether the current script has run a command that [adds data](adds_data).
    pub(super) has_added: bool,
    /// Whether a write has had an effect.
    pub(super) has_written: bool,
    pub(super) check: Check,
    pub(super) run_read: RunRead,
    /// `None` for the leader's own work.
    pub(super) client: Option<(LinkId, &'a Request)>,
    pub(super) database: u8,
}

/// The reason why a command was undone, and must run again.
pub(super) enum Need {
    /// The reply needs this much room.
    Room(usize),
    /// The gateway must answer a probe before it pops from these slots.
    Proof(Vec<u16>),
}

/// A point to which a script or a transaction is undone if it exceeds a limit.
pub(super) struct Checkpoint {
    marks: Marks,
    pub(super) records: usize,
    database: u8,
}

impl Run<'_> {
    /// Lets `change` work on a database, and records its effects and events.
    #[inline]
    pub(super) fn on<T>(
        &mut self,
        database: u8,
        change: impl FnOnce(&mut Keyspace, Now, &mut Vec<u8>) -> T,
    ) -> T {
        let keyspace = self.state.database(database);
        let result = change(keyspace, self.now, self.scratch);

        // The log gets the effects, and not the command, whose result may depend on time or chance.
        // A read has none, unless it removes an expired key.
        if !self.scratch.is_empty() {
            Record::Effects { database, clock_ms: self.now.monotonic_ms, effects: self.scratch }
                .write(self.records);
            self.scratch.clear();
        }

        // Events go through the log too, so they reach every node, and only once committed.
        keyspace.take_events(database, |channel, message| {
            // A read that misses its key must succeed although its event cannot be stored.
            if !self.is_disk_full {
                self.peers.publish(self.members, Channel::Plain, channel, message, self.records);
            }
        });
        result
    }

    pub(super) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            marks: self.state.marks(),
            records: self.records.len(),
            database: self.database,
        }
    }

    pub(super) fn undo(&mut self, checkpoint: &Checkpoint) {
        // No snapshot has got the effects yet, so none needs their inverse.
        self.state.take_back(&checkpoint.marks);
        self.database = checkpoint.database;

        // The cache of scripts has no undo, so the other nodes must still get its changes.
        let mut undone = Reader(&self.records[checkpoint.records..]);
        while let Ok(record) = Record::read(&mut undone) {
            if matches!(record, Record::Script { .. } | Record::ForgetScripts) {
                record.write(self.scratch);
            }
        }
        self.records.truncate(checkpoint.records);
        self.records.append(self.scratch);
    }

    /// Whether a message or a keyspace event was recorded after `checkpoint`.
    fn has_published(&self, checkpoint: &Checkpoint) -> bool {
        let mut records = Reader(&self.records[checkpoint.records..]);
        while let Ok(record) = Record::read(&mut records) {
            if matches!(record, Record::Publish { .. }) {
                return true;
            }
        }
        false
    }

    /// Runs `step`, and undoes it if its reply exceeds the room, or has items that its gateway may
    /// not pop yet. A reply that can never fit becomes an error reply instead.
    #[inline]
    pub(super) fn bounded<T: Default>(
        &mut self,
        bounds: Bounds,
        reply: &mut Reply<'_>,
        step: impl FnOnce(&mut Self, &mut Reply<'_>) -> T,
    ) -> Result<T, Need> {
        // The size of a reply is known only after its command has run (invariant 6).
        let checkpoint = self.checkpoint();
        let start = reply.position();
        let listed_bytes = self.script_calls.bytes();
        let built_bytes = bounds.room_bytes.max(bounds.keep_bytes);
        let built = reply.within(built_bytes, |reply| step(self, reply));
        let reply_bytes = reply.position() - start;
        let need = match built {
            // A kept reply can be lost, and its command then runs again. A script must not write twice,
            // and even `EVAL_RO` can publish (invariant 4).
            Ok(_)
                if reply_bytes > bounds.room_bytes
                    && (self.has_written || self.has_published(&checkpoint)) =>
            {
                reply.rewind(start);
                Need::Room(reply_bytes)
            }
            Ok(_) if self.unproven.hands_out_items(reply.since(start)) => {
                reply.rewind(start);
                Need::Proof(std::mem::take(&mut self.unproven).slots)
            }
            Ok(result) => return Ok(result),
            Err(needed_bytes) => Need::Room(needed_bytes),
        };

        self.undo(&checkpoint);
        self.script_calls.truncate(listed_bytes);
        if matches!(need, Need::Room(bytes) if bytes > bounds.max_bytes) {
            reply.too_long(bounds.max_bytes);
            return Ok(T::default());
        }
        Err(need)
    }

    /// The command, unless it is refused. A gateway of a later version may know more of them.
    fn find(&self, args: &[&[u8]], reply: &mut Reply<'_>) -> Option<&'static Command> {
        match Command::find(args[0]) {
            None => reply.unknown_command(args),
            Some(command) if !command.accepts(args.len()) => reply.wrong_arity(command.name),
            Some(command) => match self.disk_refusal(command) {
                Some(error) => reply.error(error),
                None => return Some(command),
            },
        }
        None
    }

    /// The error for a command outside a script, if the disk has no room for it.
    pub(super) fn disk_refusal(&self, command: &Command) -> Option<&'static str> {
        if self.is_disk_full && is_logged(command) {
            return Some(DISK_FULL);
        }
        (self.pressure.is_disk_low && adds_data(command)).then_some(DISK_LOW)
    }

    /// Runs a command outside a transaction.
    #[inline]
    pub(super) fn alone(
        &mut self,
        args: &[&[u8]],
        scripts: Option<&mut Scripts>,
        reply: &mut Reply<'_>,
    ) -> Option<Blocked> {
        let command = self.find(args, reply)?;
        match scripts {
            _ if command.flags.contains(Flags::DENYOOM) && !self.admit() => {
                reply.error(self.refusal());
            }
            _ if command.flags.contains(Flags::BLOCKING) => {
                self.pushes.note(command, args);
                return self.on(self.database, |keyspace, now, effects| {
                    keyspace.attempt(command, args, now, reply, effects)
                });
            }
            Some(scripts) if command.kind == Kind::Script => {
                let checkpoint = self.checkpoint();
                if self.script(command, args, scripts, reply) == Ending::Stopped {
                    self.undo(&checkpoint);
                }
            }
            _ => self.run(command, args, reply),
        }
        None
    }

    /// Returns false if the command was a script that a limit has stopped halfway.
    pub(super) fn within_transaction(
        &mut self,
        args: &[&[u8]],
        scripts: &mut Scripts,
        reply: &mut Reply<'_>,
    ) -> bool {
        self.is_compound = true;
        match self.find(args, reply) {
            Some(command) if command.kind == Kind::Script => {
                return self.script(command, args, scripts, reply) == Ending::Finished;
            }
            Some(command) => self.run(command, args, reply),
            None => {}
        }
        true
    }

    fn script(
        &mut self,
        command: &'static Command,
        args: &[&[u8]],
        scripts: &mut Scripts,
        reply: &mut Reply<'_>,
    ) -> Ending {
        let is = |subcommand: &str| {
            command.id == Id::Script && args[1].eq_ignore_ascii_case(subcommand.as_bytes())
        };
        let source = match command.id {
            Id::Eval | Id::EvalRo => {
                Some(args[1]).filter(|source| !self.state.scripts.contains(source))
            }
            _ => args.get(2).copied().filter(|_| is("load")),
        };

        // A script's `SELECT` ends with it.
        let database = self.database;
        let had_scripts = !self.state.scripts.is_empty();
        let start = reply.position();
        let used_bytes = self.state.used_bytes();
        self.has_added = false;
        self.is_compound = true;
        self.lists_calls = self.client.is_some_and(|(_, request)| request.is_monitored);
        let mut ending = scripts.execute(command, args, self, reply);
        self.lists_calls = false;
        self.database = database;

        // As in Redis, a script that has begun with a pop may go on above the limit, so that workers
        // can empty their queues. That must not let memory grow without end.
        let is_over =
            used_bytes / 9 * 8 > self.limit_bytes() && self.state.used_bytes() > used_bytes;
        // Scripts that release a lock also count down or publish, so they are judged by their result.
        let fills_disk =
            self.pressure.is_disk_low && self.has_added && self.state.used_bytes() >= used_bytes;
        if is_over || fills_disk {
            reply.rewind(start);
            reply.error(if fills_disk { DISK_LOW } else { self.refusal() });
            ending = Ending::Stopped;
        }

        // Other nodes need the scripts for `EVALSHA` after a failover. A client that gets
        // `NOSCRIPT` sends the text again, so a full disk need not stop a script.
        match source.filter(|source| self.state.scripts.contains(source)) {
            _ if self.is_disk_full => {}
            Some(source) => {
                Record::Script { source, is_evaluated: command.is_eval() }.write(self.records);
            }
            None if had_scripts && self.state.scripts.is_empty() => {
                Record::ForgetScripts.write(self.records);
            }
            None => {}
        }
        ending
    }

    fn limit_bytes(&self) -> u64 {
        match self.state.max_memory_bytes {
            0 => self.allowance_bytes,
            max_bytes => max_bytes.min(self.allowance_bytes),
        }
    }

    pub(super) fn watch(&mut self, database: u8, keys: &[&[u8]]) {
        if let Some((link, request)) = self.client
            && let Some(peer) = self.peers.0.get_mut(&link)
        {
            let keyspace = self.state.database(database);
            let watches = keys.iter().map(|key| (database, keyspace.watch(key, self.now)));
            let all = peer.watches.entry(request.connection).or_default();
            all.keys.extend(watches);
            all.batch = self.batch;
        }
    }

    fn take_watches(&mut self) -> Vec<(u8, Watch)> {
        let watches = self.client.and_then(|(link, request)| {
            self.peers.0.get_mut(&link)?.watches.remove(&request.connection)
        });
        watches.unwrap_or_default().keys
    }

    /// Ends the client's watches. It has begun `count`, of which an earlier link may have taken some.
    pub(super) fn take_unchanged_watches(&mut self, count: u64) -> Option<Vec<(u8, Watch)>> {
        let watches = self.take_watches();
        let is_unchanged = watches.len() as u64 == count
            && watches.iter().all(|(database, watch)| {
                self.state.database(*database).is_unchanged(watch, self.now)
            });
        is_unchanged.then_some(watches)
    }
}

impl Target for Run<'_> {
    fn has_slots(&self) -> bool {
        false
    }

    fn check(&self, command: &Command, args: &[&[u8]]) -> Result<(), String> {
        if self.is_disk_full && is_logged(command) {
            return Err(DISK_FULL.into());
        }
        let rights = self.client.and_then(|(_, request)| request.rights.as_deref());
        rights.map_or(Ok(()), |rights| (self.check)(rights, command, args))
    }

    fn admit(&mut self) -> bool {
        // On a low disk only scripts get here, and those that do not free memory are undone.
        self.pressure.is_disk_low || self.state.used_bytes() < self.limit_bytes()
    }

    fn refusal(&self) -> &'static str {
        let is_disk =
            self.pressure.is_limited_by_disk && self.limit_bytes() == self.allowance_bytes;
        if is_disk { NO_SNAPSHOT_ROOM } else { OOM_ERROR }
    }

    fn sizes(&self) -> (usize, u64) {
        (self.records.len(), self.state.used_bytes())
    }

    #[inline]
    fn run(&mut self, command: &'static Command, args: &[&[u8]], reply: &mut Reply<'_>) {
        self.has_added |= adds_data(command);
        let start = self.records.len();
        let unproven =
            self.is_compound.then(|| UnprovenPops::of(command, args, self.pushes, self.proven));
        self.pushes.note(command, args);
        if self.lists_calls && self.script_calls.bytes() < SCRIPT_CALLS_BYTES {
            self.script_calls.push(&[&[&[self.database][..]], args].concat());
        }
        match command.id {
            Id::Select | Id::Flushall | Id::Move | Id::Copy | Id::Swapdb => {
                if let Err(error) = self.across_databases(command, args, reply) {
                    reply.error(error);
                }
            }
            Id::Publish | Id::Spublish => {
                let kind = if command.id == Id::Publish { Channel::Plain } else { Channel::Shard };
                let receivers =
                    self.peers.publish(self.members, kind, args[1], args[2], self.records);
                reply.integer(receivers as i64);
            }
            Id::Pubsub => Listeners::describe(&Vec::from_iter(self.peers.listeners()), args, reply),
            Id::Watch => {
                self.watch(self.database, &args[1..]);
                reply.ok();
            }
            Id::Unwatch => {
                self.take_watches();
                reply.ok();
            }
            _ if !command.is_write() => {
                let run_read = self.run_read;
                self.on(self.database, |keyspace, now, effects| {
                    run_read(reply, &mut |reply| {
                        keyspace.execute_admitted(command, args, now, reply, effects);
                    });
                });
            }
            _ => self.on(self.database, |keyspace, now, effects| {
                keyspace.execute_admitted(command, args, now, reply, effects);
            }),
        }

        self.has_written |= command.is_write() && self.records.len() > start;

        // A script that polls an empty queue takes nothing, and needs no probe.
        if let Some(unproven) = unproven.filter(|_| self.records.len() > start) {
            self.unproven.add(unproven);
        }
    }
}
