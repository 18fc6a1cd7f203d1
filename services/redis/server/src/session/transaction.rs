//! `EXEC` and `WATCH`.
//!
//! `EXEC` locks all copies that it needs, checks the watched keys, and runs the queued commands.
//! The effects on each shard reach its replica as one unit.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Flags, Now, OOM_ERROR, Reply, Watch};
use tokio::net::TcpStream;

use super::data::{Operation, common_slot, may_write};
use super::keyless::Locked;
use super::{Forwarding, Refusal, Session};
use crate::client::{WATCH_BYTES, discarded};
use crate::clock;
use crate::connection::{PortKind, Step};
use crate::host::View;
use crate::plain::Proxy;
use crate::replication::Ticket;
use crate::shard::{Shard, ShardState};
use crate::sharded::needs_shard;

const TOO_LARGE: &str = "ERR the command has not run: its transaction has produced too much data";
const REPLY_DROPPED: &str = "ERR the command has run, but the replies are too large";
const TOO_SLOW: &str = "ERR the command has not run: its transaction has taken too long";

/// The keys that a connection watches on this host.
pub(super) type Watches = BTreeMap<Vec<u8>, Watched>;

pub(super) struct Watched {
    shard: Arc<Shard>,
    slot: u16,
    /// Identifies the primary's term, in which it has seen every write.
    term: Option<Ticket>,
    watch: Watch,
}

impl Watched {
    fn is_unchanged(&self, locked: &mut Locked<'_>, now: Now) -> bool {
        let Some((_, state)) = locked.iter_mut().find(|(shard, _)| Arc::ptr_eq(shard, &self.shard))
        else {
            return false;
        };
        self.term.zip(state.replication.written()).is_some_and(|(old, new)| old.same_history(new))
            && state.replication.admit(Some(self.slot), false).is_ok()
            && state.keyspace.is_unchanged(&self.watch, now)
    }
}

/// The commands of a transaction, and what they need together.
struct Plan<'a> {
    commands: Vec<(&'static Command, Vec<&'a [u8]>)>,
    slot: Option<u16>,
    is_write: bool,
    /// Whether a command covers all shards that this host leads.
    covers_host: bool,
}

impl<'a> Plan<'a> {
    fn new(queued: &'a [Vec<Vec<u8>>]) -> Result<Self, Refusal> {
        let mut plan =
            Self { commands: Vec::new(), slot: None, is_write: false, covers_host: false };
        for args in queued {
            let args: Vec<_> = args.iter().map(Vec::as_slice).collect();
            let command = Command::find(args[0]).expect("only known commands are queued");
            plan.slot = common_slot(plan.slot, command, &args)?;
            plan.is_write |= may_write(command);
            plan.covers_host |= runs_locked(command) && !has_keys(command, &args);
            plan.commands.push((command, args));
        }
        Ok(plan)
    }
}

fn has_keys(command: &Command, args: &[&[u8]]) -> bool {
    command.key_positions(args).next().is_some()
}

/// Whether a queued command runs while the copies are locked. The others, such as `INFO`, take
/// locks themselves, and run afterwards.
fn runs_locked(command: &Command) -> bool {
    needs_shard(command) && !matches!(command.id, Id::Wait | Id::Script | Id::Function)
}

impl Session {
    pub(super) fn end_transaction(&mut self) {
        self.queue = None;
        self.unwatch_local();
    }

    /// Forgets the keys that are watched on this host.
    pub(crate) fn unwatch_local(&mut self) {
        self.watches.clear();
        self.watch_bytes = 0;
    }

    pub(super) fn watch(
        &mut self,
        shard: &Arc<Shard>,
        state: &mut ShardState,
        slot: u16,
        keys: &[&[u8]],
        now: Now,
        reply: &mut Reply<'_>,
    ) {
        let size = |key: &&[u8]| 2 * key.len() + WATCH_BYTES;
        if !self.has_room(keys.iter().map(size).sum(), reply) {
            return;
        }
        for key in keys {
            self.watches.entry(key.to_vec()).or_insert_with(|| {
                self.client.watch_bytes += size(key);
                let (term, watch) = (state.replication.written(), state.keyspace.watch(key, now));
                Watched { shard: shard.clone(), slot, term, watch }
            });
        }
        reply.ok();
    }

    pub(super) fn route_and_enqueue(
        &mut self,
        view: &View,
        command: &Command,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) {
        let reply = &mut Reply::new(out, self.protocol);
        match (self.host.check_support(command, args), self.check_route(view, command, args)) {
            (Ok(()), Ok(())) => return self.enqueue(command, args, out),
            (Err(error), _) => reply.error(&error.to_string()),
            (_, Err(refusal)) => self.refuse(view, refusal, reply),
        }
        self.fail_transaction();
    }

    /// Runs `EXEC` at the cluster port.
    pub(super) fn exec(&mut self, view: &View, out: &mut Vec<u8>) -> Step {
        let queue = self.queue.take().expect("a transaction is open");
        let result = if self.forwarding == Forwarding::Stopped {
            Err(Refusal::TryAgain)
        } else if let Err(error) = self.check_queue(&queue) {
            self.unwatch_local();
            Reply::new(out, self.protocol).error(&error.to_string());
            Ok(())
        } else {
            self.run_transaction(view, &queue.commands, out)
        };
        self.queue = result.is_err().then_some(queue);
        self.conclude(view, result, out)
    }

    /// Runs `EXEC`, `DISCARD`, `UNWATCH` or `RESET` at the plain port.
    pub(crate) async fn end_proxied_transaction(
        &mut self,
        id: Id,
        proxy: &mut Proxy,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) {
        let queue = self.queue.take().filter(|_| id == Id::Exec);
        let checked = queue.as_ref().map_or(Ok(()), |queue| self.check_queue(queue));
        if let (Some(queue), Ok(())) = (queue, &checked) {
            return proxy.exec(self, &queue.commands, socket, out).await;
        }
        proxy.unwatch(self).await;
        if id == Id::Reset {
            self.unsubscribe_all(|_, _, _| ());
            return self.reset(out);
        }
        let reply = &mut Reply::new(out, self.protocol);
        match checked {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(&error.to_string()),
        }
    }

    /// Runs a transaction on this host's primaries, and ends the watches. After an error, nothing
    /// has run or was written, and the watches remain.
    pub(crate) fn exec_local(
        &mut self,
        commands: &[Vec<Vec<u8>>],
        out: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        self.run_transaction(&self.host.view(), commands, out)
    }

    fn run_transaction(
        &mut self,
        view: &View,
        commands: &[Vec<Vec<u8>>],
        out: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        let plan = Plan::new(commands)?;
        let home = plan.slot.map(|slot| view.locate(slot)).transpose()?.map(|shard| shard.id);
        let mut locked = view.lock(|shard| {
            Some(shard.id) == home
                || (plan.covers_host && view.leads(shard.id))
                || self.watches.values().any(|watched| Arc::ptr_eq(&watched.shard, shard))
        });
        let home = locked.iter().position(|(shard, _)| Some(shard.id) == home);
        if let Some(home) = home {
            let admitted = locked[home].1.replication.admit(plan.slot, plan.is_write);
            admitted.map_err(|why| view.refusal(plan.slot, why))?;
        }
        if plan.covers_host {
            self.check_layout(view)?;
            view.admit_all(&locked, plan.is_write)?;
        }
        let watches = std::mem::take(&mut self.watches);
        self.watch_bytes = 0;
        let grows = plan.commands.iter().any(|(command, _)| command.flags.contains(Flags::DENYOOM));
        let is_full = |state: &mut ShardState| {
            !state.keyspace.admit(view.now, &mut state.replication.effects)
        };
        let mut replies = None;
        if !watches.values().all(|watched| watched.is_unchanged(&mut locked, view.now)) {
            Reply::new(out, self.protocol).null_array();
        } else if grows && home.is_some_and(|home| is_full(&mut locked[home].1)) {
            Reply::new(out, self.protocol).error(&discarded(OOM_ERROR));
        } else {
            replies = Some(self.run_locked(view, &plan, home, &mut locked));
        }
        let operation = if plan.is_write { Operation::Conditional } else { Operation::Read };
        for (shard, mut state) in locked {
            self.commit(shard, &mut state, view.now, operation);
        }
        if let Some((replies, ends)) = replies {
            self.complete_replies(&plan, &replies, &ends, out);
        }
        self.was_slow |= plan.covers_host || commands.len() > 100;
        Ok(())
    }

    /// Runs the commands that need the locked copies. Returns their replies, and the length of the
    /// replies after each command of the plan.
    fn run_locked(
        &mut self,
        view: &View,
        plan: &Plan<'_>,
        home: Option<usize>,
        locked: &mut Locked<'_>,
    ) -> (Vec<u8>, Vec<usize>) {
        let (mut replies, mut ends) = (Vec::new(), Vec::with_capacity(plan.commands.len()));
        let size = |locked: &Locked<'_>| -> usize {
            let of = |state: &ShardState| {
                state.keyspace.stats().used_bytes as usize + state.replication.effects.len()
            };
            locked.iter().map(|(_, state)| of(state)).sum()
        };
        let max_size = size(locked) + self.host.limits.transaction_output_bytes;
        let deadline_ms = clock::now_ms() + self.host.script_timeout_ms;
        let mut discarded_bytes = 0;
        for (command, args) in &plan.commands {
            let start = replies.len();
            let reply = &mut Reply::new(&mut replies, self.protocol);
            let is_script = command.is_eval();
            match home {
                _ if !runs_locked(command) => {}
                _ if size(locked) + discarded_bytes > max_size => reply.error(TOO_LARGE),
                // Writes are exempt, so that a stall of the machine cannot split a transaction.
                _ if !command.is_write() && clock::now_ms() > deadline_ms => reply.error(TOO_SLOW),
                Some(home) if is_script => {
                    self.execute(&mut locked[home].1, plan.slot, command, args, view.now, reply);
                }
                Some(home) if has_keys(command, args) => {
                    let ShardState { keyspace, replication, .. } = &mut *locked[home].1;
                    let room_bytes =
                        self.host.limits.transaction_output_bytes.saturating_sub(start);
                    let effects = &mut replication.effects;
                    let ran = reply.within(room_bytes.max(REPLY_DROPPED.len()), |reply| {
                        keyspace.execute_admitted(command, args, view.now, reply, effects);
                    });
                    if let Err(bytes) = ran {
                        discarded_bytes += bytes;
                        reply.error(REPLY_DROPPED);
                    }
                }
                _ => self.execute_keyless(view, locked, command, args, reply),
            }
            discarded_bytes += self.limit_replies(&mut replies, start, 0);
            ends.push(replies.len());
        }
        (replies, ends)
    }

    /// Runs the remaining commands of a transaction, and writes all its replies in order.
    fn complete_replies(
        &mut self,
        plan: &Plan<'_>,
        replies: &[u8],
        ends: &[usize],
        out: &mut Vec<u8>,
    ) {
        Reply::new(out, self.protocol).array(plan.commands.len());
        let mut copied = 0;
        for ((command, args), end) in plan.commands.iter().zip(ends) {
            out.extend_from_slice(&replies[copied..*end]);
            copied = *end;
            let start = out.len();
            if !runs_locked(command) && !self.run_simple(command, args, out) {
                self.host.scripts.execute(command, args, &mut Reply::new(out, self.protocol));
            }
            self.limit_replies(out, start, replies.len() - copied);
        }
    }

    /// Replaces the reply at `start` by an error if a transaction's replies have grown too large.
    /// Returns the number of discarded bytes.
    fn limit_replies(&self, out: &mut Vec<u8>, start: usize, coming_bytes: usize) -> usize {
        let is_over = out.len() + coming_bytes > self.host.limits.transaction_output_bytes;
        let bytes = out.len() - start;
        if !is_over || bytes <= REPLY_DROPPED.len() {
            return 0;
        }
        out.truncate(start);
        Reply::new(out, self.protocol).error(REPLY_DROPPED);
        bytes
    }

    /// Checks a command at the cluster port before it is queued, as Redis Cluster does.
    fn check_route(&self, view: &View, command: &Command, args: &[&[u8]]) -> Result<(), Refusal> {
        if self.port == PortKind::Plain {
            return Ok(());
        }
        if self.forwarding == Forwarding::Stopped {
            return Err(Refusal::TryAgain);
        }
        let Some(slot) = common_slot(None, command, args)? else { return Ok(()) };
        match view.picture.host_of(slot) {
            Some((host, _)) if host != view.picture.me => Err(Refusal::Moved { slot }),
            _ => Ok(()),
        }
    }
}
