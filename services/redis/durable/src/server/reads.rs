//! The reads that a node answers from its own keys.
//!
//! `begin_read` waits until the node has applied every write that was acknowledged before. The
//! node's keys only get newer, so `read` can then answer the whole pipeline, piece by piece, as fast
//! as the client takes the replies. The leader runs whatever the node cannot answer (invariant 9).

use std::collections::VecDeque;

use synod_redis_keyspace::command::{Command, Id};
use synod_redis_keyspace::{Flags, Now, Reply};

use super::Server;
use crate::Rules;
use crate::clock::Clock;
use crate::config::Config;
use crate::driver::{Output, Ticket};
use crate::leader::parse_database;
use crate::message::{PIPELINE_BYTES, PipelineItem, Request, Response};
use crate::record::BatchId;
use crate::state::State;

/// Confirmations in flight at a time. Further reads share the next one.
const MAX_ROUNDS: usize = 2;
/// Time after which reads go to the leader instead, because this node lags or is cut off.
const CATCH_UP_TIMEOUT_MS: u64 = 500;
/// A follower leaves a key to the leader from this long before its deadline, because the follower's
/// estimate of the leader's clock is late by the network's delay.
const EXPIRY_MARGIN_MS: u64 = 1_000;

/// A confirmation in flight.
#[derive(Debug)]
struct Round {
    id: BatchId,
    started_ms: u64,
    connections: Vec<u64>,
}

/// The connections that wait for the node to catch up.
#[derive(Debug, Default)]
pub(super) struct Readers {
    /// The connections for the next confirmation. One that is in flight may be older than their reads.
    open: Vec<u64>,
    rounds: VecDeque<Round>,
}

impl Readers {
    pub(super) fn needs_flush(&self) -> bool {
        // A confirmation costs far more than a read, so a small round does not follow a larger one.
        !self.open.is_empty()
            && self.rounds.len() < MAX_ROUNDS
            && self.rounds.back().is_none_or(|last| self.open.len() >= last.connections.len())
    }

    pub(super) fn flush(&mut self, id: BatchId, now_ms: u64, out: &mut Vec<Output>) {
        let connections = std::mem::take(&mut self.open);
        self.rounds.push_back(Round { id, started_ms: now_ms, connections });
        out.push(Output::Confirm(Ticket { batch: id, is_last: true }));
    }

    pub(super) fn confirmed(&mut self, id: BatchId, has_succeeded: bool, out: &mut Vec<Output>) {
        let position = self.rounds.iter().position(|round| round.id == id);
        if let Some(round) = position.and_then(|position| self.rounds.remove(position)) {
            let connections = round.connections.into_iter();
            out.extend(connections.map(|connection| Output::CaughtUp(connection, has_succeeded)));
        }
    }

    fn is_overdue(&self, now_ms: u64) -> bool {
        self.rounds.front().is_some_and(|round| now_ms >= round.started_ms + CATCH_UP_TIMEOUT_MS)
    }

    pub(super) fn tick(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        // The rounds stay, so that further reads do not wait until the node has caught up.
        if self.is_overdue(now_ms) {
            let in_flight = self.rounds.iter_mut().flat_map(|round| round.connections.drain(..));
            let connections = in_flight.chain(self.open.drain(..));
            out.extend(connections.map(|connection| Output::CaughtUp(connection, false)));
        }
    }
}

/// Whether the reply shows the leader's clocks or the order of its hash tables. A cursor is valid
/// only at the node that has made it, and a client may use several nodes.
fn needs_leaders_copy(command: &Command) -> bool {
    let shows_time = matches!(
        command.id,
        Id::Ttl | Id::Pttl | Id::Expiretime | Id::Pexpiretime | Id::Xinfo | Id::Xpending
    );
    let shows_order =
        matches!(command.id, Id::Scan | Id::Hscan | Id::Sscan | Id::Zscan | Id::Hkeys | Id::Hvals);
    shows_time || shows_order
}

/// One pass over the commands of a pipeline.
struct Pass<'a> {
    config: &'a Config,
    state: &'a mut State,
    is_leader: bool,
    now: Now,
    /// The leader runs the reads of keys that expire before this time.
    horizon_ms: u64,
    database: u8,
}

impl Pass<'_> {
    /// Whether this node can answer the next part of the pipeline. A `SELECT` takes effect here.
    fn admit(&mut self, args: &[&[u8]]) -> bool {
        match PipelineItem::of(args) {
            PipelineItem::Replies(_) => true,
            // The leader has the watches.
            PipelineItem::Transaction { watches, commands } => {
                let mut is_admitted = watches == 0;
                commands.for_each(&mut |args| is_admitted &= self.can_read(args));
                is_admitted
            }
            PipelineItem::Command => match args {
                [name, index] if name.eq_ignore_ascii_case(b"select") => {
                    parse_database(index).map(|database| self.database = database).is_ok()
                }
                _ => self.can_read(args),
            },
        }
    }

    fn can_read(&mut self, args: &[&[u8]]) -> bool {
        let Some(command) = Command::find(args[0]) else { return false };
        let is_plain_read = command.is_readonly() && !command.flags.contains(Flags::BLOCKING);
        if !is_plain_read || (needs_leaders_copy(command) && !self.is_leader) {
            return false;
        }

        // The leader's keys are ahead of the log. The journals do not show a move between databases.
        let avoids_uncommitted = self.config.rules.read_avoids_uncommitted_keys();
        if avoids_uncommitted && !self.state.crossings.is_empty() {
            return false;
        }
        let keyspace = self.state.database(self.database);
        let is_settled = |key: Option<&[u8]>| {
            let is_uncommitted = avoids_uncommitted && keyspace.may_undo(key);
            !is_uncommitted && !keyspace.may_expire_by(key, self.horizon_ms)
        };

        let mut keys = command.key_positions(args).map(|position| args[position]).peekable();
        let has_settled_keys = match keys.peek().is_none() || command.reads_unnamed_keys(args) {
            true => is_settled(None),
            false => keys.all(|key| is_settled(Some(key))),
        };
        // Events reach their subscribers through the log.
        has_settled_keys && !keyspace.reports_misses()
    }

    /// Writes the reply to an admitted part.
    fn answer(&mut self, args: &[&[u8]], reply: &mut Reply<'_>) {
        match PipelineItem::of(args) {
            PipelineItem::Replies(replies) => reply.raw(replies),
            PipelineItem::Transaction { commands, .. } => {
                let mut count = 0;
                commands.for_each(&mut |_| count += 1);
                reply.array(count);
                commands.for_each(&mut |args| self.answer(args, reply));
            }
            PipelineItem::Command => {
                let command = Command::find(args[0]).expect("an admitted command is known");
                if command.id == Id::Select {
                    return reply.ok();
                }
                let keyspace = self.state.database(self.database);
                let mut effects = Vec::new();
                (self.config.run_read)(reply, &mut |reply| {
                    keyspace.execute_admitted(command, args, self.now, reply, &mut effects);
                });
                assert!(effects.is_empty(), "a read of keys that have not expired changes nothing");
            }
        }
    }
}

impl Server {
    /// Begins a [pipeline](crate::Work::Pipeline) if this node can probably answer all of it, and
    /// returns whether it has done so. An [`Output::CaughtUp`] then follows. Otherwise the request
    /// must be [submitted](Self::submit).
    pub fn begin_read(&mut self, request: &Request) -> bool {
        // The gateway has the timeouts for a missing leader.
        if self.known_leader.is_none() || self.readers.is_overdue(self.time.elapsed_ms) {
            return false;
        }

        // One request to the leader is cheaper than a confirmation that is followed by one.
        let Some(mut pass) = self.pass(request.database) else { return false };
        let mut is_admitted = false;
        request.commands.visit(|args, _| {
            is_admitted = pass.admit(args);
            is_admitted
        });

        // The leader's own keys are as new as its last response. Those of a follower may be older.
        let leader = self.leader.as_ref().zip(self.local_link);
        let is_current = leader.is_some_and(|(leader, link)| leader.has_confirmed(link, request));
        if is_admitted && !is_current && self.config.rules.read_waits_for_index() {
            self.readers.open.push(request.connection);
        } else if is_admitted {
            self.unrouted.push(Output::CaughtUp(request.connection, true));
        }
        is_admitted
    }

    /// Answers the first commands of a pipeline for which the node has [caught up](Output::CaughtUp).
    /// Call it again with the rest. After `None`, the request must be [submitted](Self::submit), and
    /// any rest of it [begun](Self::begin_read) again.
    pub fn read(&mut self, request: &Request) -> Option<Response> {
        let mut max_bytes = self.config.max_reply_bytes;
        let mut room_bytes = max_bytes;
        if let Some(room) = request.room {
            max_bytes = max_bytes.min(room.max_bytes);
            room_bytes = max_bytes.min(room.bytes);
        }

        let mut pass = self.pass(request.database)?;
        let mut response =
            Response { remaining_bytes: request.commands.bytes(), ..Response::default() };
        request.commands.visit(|args, remaining_bytes| {
            // The keys may have changed since the read began.
            if !pass.admit(args) {
                return false;
            }
            let reply = &mut Reply::new(&mut response.replies, request.protocol);
            match reply.within(room_bytes, |reply| pass.answer(args, reply)) {
                Ok(()) => {}
                Err(bytes) if bytes > max_bytes => reply.too_long(max_bytes),
                Err(bytes) => {
                    response.needed_bytes = Some(bytes);
                    return false;
                }
            }
            response.remaining_bytes = remaining_bytes;
            response.replies.len() < PIPELINE_BYTES
        });

        response.database = pass.database;
        (!response.replies.is_empty() || response.needed_bytes.is_some()).then_some(response)
    }

    /// `None` until the node has caught up for the first time.
    fn pass(&mut self, database: u8) -> Option<Pass<'_>> {
        let clock = self.clock?;
        let is_leader = self.leader.is_some();
        let mut now = Now { monotonic_ms: clock.now_ms(self.time), unix_ms: self.time.wall_ms };

        // A wrong estimate cannot bring a key back, because a client learns of an expiry only after
        // the log has the removal. The estimate only keeps a key from being read after its deadline.
        let horizon_ms = if is_leader {
            now.monotonic_ms
        } else if !self.config.rules.only_leader_expires() {
            now.monotonic_ms = Clock::guess(self.state.last.stamp, self.time).now_ms(self.time);
            0
        } else if clock.is_doubtful() || self.gateway.open_link().is_none() {
            u64::MAX
        } else {
            now.monotonic_ms + EXPIRY_MARGIN_MS
        };
        let (config, state) = (&self.config, &mut self.state);
        Some(Pass { config, state, is_leader, now, horizon_ms, database })
    }
}
