//! Commands on the keys of one slot: routing, execution, and the wait for replicas.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Flags, Kind, Now, Reply, key_slot, parse_i64};

use super::{Forwarding, Session, cluster};
use crate::budget::FREE_BYTES;
use crate::client::NOT_AN_INTEGER;
use crate::connection::Step;
use crate::host::View;
use crate::panics::run_read;
use crate::replication::{self, Unavailable};
use crate::shard::{Shard, ShardState};

/// The most that a read builds before the size of its reply is known. That may be in vain.
const UNMEASURED_BYTES: usize = 8 << 20;

/// The reason why a request has not run on this host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Refusal {
    /// Another host serves the slot.
    Moved { slot: u16 },
    /// The keys are in different slots.
    CrossSlot,
    /// The slot is changing its shard or its primary, or a replica is far behind.
    TryAgain,
    /// The slot has no primary with a lease.
    Down,
}

impl View {
    /// This host's copy of the shard that owns `slot`.
    #[inline]
    pub(super) fn locate(&self, slot: u16) -> Result<&Arc<Shard>, Refusal> {
        let id = self.picture.map.shard_of(slot).ok_or(Refusal::Down)?;
        let shard = self.shards.iter().find(|shard| shard.id == id);
        shard.ok_or_else(|| self.refusal(Some(slot), Unavailable::NotPrimary))
    }

    /// Translates the answer of a copy that does not admit a command.
    #[cold]
    pub(super) fn refusal(&self, slot: Option<u16>, why: Unavailable) -> Refusal {
        match (why, slot) {
            (Unavailable::NotPrimary, Some(slot)) => match self.picture.host_of(slot) {
                Some((host, _)) if host != self.picture.me => Refusal::Moved { slot },
                Some(_) => Refusal::TryAgain,
                None => Refusal::Down,
            },
            (Unavailable::NoLease, _) => Refusal::Down,
            (Unavailable::NotPrimary | Unavailable::Frozen | Unavailable::Backlogged, _) => {
                Refusal::TryAgain
            }
        }
    }
}

/// The slot of a command's keys, which must equal `earlier` if that is known.
#[inline]
pub(super) fn common_slot(
    earlier: Option<u16>,
    command: &Command,
    args: &[&[u8]],
) -> Result<Option<u16>, Refusal> {
    let mut common = earlier;
    for position in command.key_positions(args) {
        let slot = key_slot(args[position]);
        if *common.get_or_insert(slot) != slot {
            return Err(Refusal::CrossSlot);
        }
    }
    Ok(common)
}

#[inline]
pub(super) fn may_write(command: &Command) -> bool {
    command.is_write() || command.is_eval()
}

/// The kind of a request, which decides what its reply waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Read,
    Write,
    /// A conditional write, a script or a transaction. Its reply may grant a lock, so a failover
    /// must not undo it.
    Conditional,
}

impl Operation {
    #[inline]
    pub(super) fn of(command: &Command, args: &[&[u8]]) -> Self {
        match may_write(command) {
            false => Self::Read,
            true if command.is_conditional(args) => Self::Conditional,
            true => Self::Write,
        }
    }
}

impl Session {
    /// Runs a command on this host's primaries. After an error, nothing has run or was written.
    pub(crate) fn run_local(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> Result<(), Refusal> {
        let Some(command) = Command::find(args[0]) else {
            Reply::new(out, self.protocol).unknown_command(args);
            return Ok(());
        };
        self.run_on_data(&self.host.view(), command, args, out)
    }

    #[inline]
    pub(crate) fn run_at_cluster_port(
        &mut self,
        view: &View,
        command: &'static Command,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Step {
        let start = out.len();
        self.blocked = None;
        let result = self.run_on_data(view, command, args, out);
        if self.blocked.is_some() {
            out.truncate(start);
            return Step::Slow;
        }
        self.conclude(view, result, out)
    }

    /// Like [`run_local`](Self::run_local), for a caller that has a view.
    #[inline]
    pub(crate) fn run_on_data(
        &mut self,
        view: &View,
        command: &'static Command,
        args: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        if self.forwarding == Forwarding::Stopped {
            return Err(Refusal::TryAgain);
        }
        let Some(slot) = common_slot(None, command, args)? else {
            return self.run_keyless(view, command, args, out);
        };
        let (shard, operation) = (view.locate(slot)?, Operation::of(command, args));
        let state = &mut *shard.lock();
        let admitted = state.replication.admit(Some(slot), operation != Operation::Read);
        admitted.map_err(|why| view.refusal(Some(slot), why))?;
        let reply = &mut Reply::new(out, self.protocol);
        if command.id == Id::Watch {
            self.watch(shard, state, slot, &args[1..], view.now, reply);
        } else {
            self.execute(state, Some(slot), command, args, view.now, reply);
        }
        self.commit(shard, state, view.now, operation);
        Ok(())
    }

    /// Runs a command on a copy that has admitted it for `slot`.
    #[inline]
    pub(super) fn execute(
        &mut self,
        state: &mut ShardState,
        slot: Option<u16>,
        command: &'static Command,
        args: &[&[u8]],
        now: Now,
        reply: &mut Reply<'_>,
    ) {
        // Reading the clock twice would be a tenth of the cost of a `GET`.
        let is_quick = command.flags.contains(Flags::FAST) || command.id == Id::Set;
        let began = (!is_quick || self.front.observers.times_all()).then(Instant::now);
        if let Err(error) = self.host.check_support(command, args) {
            reply.error(&error.to_string());
        } else if command.kind == Kind::Script {
            self.execute_script(state, slot, command, args, now, reply);
        } else if !command.is_write() {
            self.execute_read(state, command, args, now, reply);
        } else {
            self.blocked =
                state.keyspace.attempt(command, args, now, reply, &mut state.replication.effects);
        }
        if let Some(duration) = began
            .map(|began| began.elapsed())
            .filter(|duration| self.front.observers.is_slow(*duration))
        {
            self.log_slow(args, duration);
        }
    }

    /// Runs a read. A reply without room is only measured, and the connection then waits for room.
    #[inline]
    fn execute_read(
        &mut self,
        state: &mut ShardState,
        command: &Command,
        args: &[&[u8]],
        now: Now,
        reply: &mut Reply<'_>,
    ) {
        let max_bytes = self.front.limits.reply_bytes;
        let room_bytes = match self.may_repeat {
            false => max_bytes,
            // Repeating the rare large reply costs less than asking the account for each `GET`.
            true if command.flags.contains(Flags::FAST) => self.reserved_bytes,
            true => self.reserved_bytes.max(self.front.budget.room_bytes().min(UNMEASURED_BYTES)),
        };
        let ran = reply.within(room_bytes.max(FREE_BYTES).min(max_bytes), |reply| {
            let mut blocked = None;
            run_read(reply, &mut |reply| {
                let effects = &mut state.replication.effects;
                blocked = state.keyspace.attempt(command, args, now, reply, effects);
            });
            blocked
        });
        self.blocked = ran.unwrap_or_else(|bytes| {
            self.needed_bytes = self.needed_bytes.max((bytes <= max_bytes).then_some(bytes));
            reply.too_long(max_bytes);
            None
        });
    }

    /// Passes the effects to replication as one unit, and notes what the reply must wait for.
    #[inline]
    pub(super) fn commit(
        &mut self,
        shard: &Arc<Shard>,
        state: &mut ShardState,
        now: Now,
        operation: Operation,
    ) {
        let mut ticket = self.host.commit(state, now);
        if operation == Operation::Conditional && ticket.is_none() {
            ticket = state.replication.hold();
        }
        if let Some(ticket) = ticket {
            let mut held = self.held.iter_mut();
            match held.find(|(of, old)| Arc::ptr_eq(of, shard) && old.same_history(ticket)) {
                Some((_, old)) => *old = ticket.max(*old),
                None => self.held.push((shard.clone(), ticket)),
            }
        }
        if operation != Operation::Read
            && let Some(ticket) = state.replication.written()
        {
            if let Some((_, old)) = self.written.iter_mut().find(|(of, _)| Arc::ptr_eq(of, shard)) {
                *old = ticket;
            } else {
                self.written.retain(|(of, _)| of.id != shard.id);
                self.written.push((shard.clone(), ticket));
            }
        }
    }

    pub(crate) fn has_held_replies(&self) -> bool {
        !self.held.is_empty()
    }

    /// Waits until the replicas have all that the unsent replies depend on. Returns `false` if the
    /// replies must never be sent.
    pub(crate) async fn release_replies(&mut self) -> bool {
        while let Some((shard, ticket)) = self.held.pop() {
            if !replication::released(&shard, ticket).await {
                return false;
            }
        }
        true
    }

    /// Runs `WAIT` for this connection's writes on this host.
    pub(crate) async fn wait_local(&mut self, args: &[&[u8]], out: &mut Vec<u8>) {
        let (replicas, timeout_ms) = match (parse_i64(args[1]), parse_i64(args[2])) {
            (Some(replicas), Some(timeout_ms @ 0..)) => (replicas.max(0), timeout_ms),
            (replicas, timeout_ms) => {
                let is_negative = replicas.and(timeout_ms).is_some();
                let error = if is_negative { "ERR timeout is negative" } else { NOT_AN_INTEGER };
                return Reply::new(out, self.protocol).error(error);
            }
        };
        let mut written = self.written.clone();
        if written.is_empty() {
            for shard in self.host.shards() {
                let ticket = shard.lock().replication.written();
                written.extend(ticket.map(|ticket| (shard, ticket)));
            }
        }
        let timeout = (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms.unsigned_abs()));
        let count = replication::wait(&written, replicas as usize, timeout).await;
        Reply::new(out, self.protocol).integer(count as i64);
    }

    /// Answers a refusal at the cluster port, unless waiting may help.
    #[inline]
    pub(super) fn conclude(
        &mut self,
        view: &View,
        result: Result<(), Refusal>,
        out: &mut Vec<u8>,
    ) -> Step {
        match result {
            Ok(()) => {}
            Err(refusal @ (Refusal::TryAgain | Refusal::Down))
                if self.forwarding == Forwarding::No =>
            {
                self.refusal = refusal;
                return Step::Unavailable;
            }
            Err(refusal) => self.answer_refusal(view, refusal, out),
        }
        Step::Done
    }

    /// Answers the request whose shard has stayed unavailable.
    pub(crate) fn give_up(&mut self, out: &mut Vec<u8>) {
        self.answer_refusal(&self.host.view(), self.refusal, out);
    }

    /// Answers a refused command or `EXEC`. The latter ends its transaction.
    #[cold]
    fn answer_refusal(&mut self, view: &View, refusal: Refusal, out: &mut Vec<u8>) {
        if self.queue.is_some() {
            self.end_transaction();
        }
        self.refuse(view, refusal, &mut Reply::new(out, self.protocol));
    }

    /// Writes a refusal with the error code that cluster clients act on.
    pub(super) fn refuse(&mut self, view: &View, refusal: Refusal, reply: &mut Reply<'_>) {
        let stats = &self.host.stats;
        if self.forwarding != Forwarding::No && refusal != Refusal::CrossSlot {
            self.forwarding = Forwarding::Stopped;
            return reply.raw(crate::plain::REFUSED);
        }
        let (counter, error) = match refusal {
            Refusal::CrossSlot => {
                return reply.error("CROSSSLOT Keys in request don't hash to the same slot");
            }
            Refusal::Moved { slot } => {
                let (_, addresses) = view.picture.host_of(slot).expect("this view named the host");
                let (host, port) = cluster::endpoint(&addresses.cluster);
                (&stats.redirects, format!("MOVED {slot} {host}:{port}"))
            }
            Refusal::TryAgain => {
                let error = "TRYAGAIN The slot is moving, or its replica is catching up";
                (&stats.unavailable, error.into())
            }
            Refusal::Down => (&stats.unavailable, "CLUSTERDOWN The cluster is down".into()),
        };
        counter.fetch_add(1, Ordering::Relaxed);
        reply.error(&error);
    }
}
