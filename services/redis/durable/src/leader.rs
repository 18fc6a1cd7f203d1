//! The leader: it collects the effects of requests in batches, and holds back their responses.
//!
//! `flush` passes a batch to the log, and `complete` releases its responses. Next: `Node::drive` in
//! `services/redis/server/src/durable/node.rs` carries out [`Output::Propose`] or
//! [`Output::Confirm`], and the result enters at this crate's `server/log.rs`.

mod admission;
mod databases;
mod peers;
mod pipelines;
mod pops;
mod probes;
mod requests;
mod run;
mod transactions;
mod waits;

use std::collections::{BTreeMap, VecDeque};

use synod_engine::NodeId;
use synod_redis_keyspace::{Keyspace, Now};

pub use self::databases::parse_database;
use self::peers::Peers;
use self::pipelines::Rests;
use self::pops::Pushes;
use self::probes::HeldRequests;
use self::waits::Wait;
use crate::Rules;
use crate::config::{Config, Pressure};
use crate::crossing::Marks;
use crate::driver::{LinkId, Output, Ticket};
use crate::message::{ClockReading, Commands, Down, Response};
use crate::record::{BatchId, Header, Record, Stamp};
use crate::snapshot::Snapshots;
use crate::state::State;

/// Batches that wait for the log at a time. Further requests collect in the next one.
const MAX_BATCHES: usize = 2;
/// A batch of this size is worth its cost, however few requests it has.
const LARGE_BATCH_BYTES: usize = 64 << 10;
/// Entries that wait for the log at a time, so that a large batch stays within the log's limits.
const MAX_PIECES: usize = 8;
/// Time for which writes are refused after the log has reported a full disk.
const FULL_DISK_MS: u64 = 1_000;
/// Time for which writes are put off after the log has refused a batch for another reason.
const BUSY_LOG_MS: u64 = 100;
/// Interval between the readings of the keys' clock that the gateways get. A late one shows a partition.
const CLOCK_INTERVAL_MS: u64 = 100;

/// The parts of the node that the leader works on.
pub(crate) struct Context<'a> {
    pub(crate) config: &'a Config,
    pub(crate) state: &'a mut State,
    pub(crate) snapshots: &'a mut Snapshots,
    pub(crate) now: Now,
    /// The memory that the keys may take.
    pub(crate) allowance_bytes: u64,
    pub(crate) pressure: Pressure,
    /// The nodes that can have subscribers, once the driver has reported them.
    pub(crate) members: Option<&'a [NodeId]>,
    /// The link of this node's own gateway.
    pub(crate) local_link: Option<LinkId>,
    pub(crate) out: &'a mut Vec<Output>,
}

/// Requests that ran one after the other. A batch without records needs only a confirmation.
#[derive(Debug, Default)]
struct Batch {
    /// The positions of the databases' undo journals before the first request.
    marks: Marks,
    records: Vec<u8>,
    /// Each with its link and the number of its request.
    responses: Vec<(LinkId, u64, Response)>,
    /// The number of `responses` that may wait for the next tick.
    unhurried: usize,
    /// The size of the replies in `responses`.
    reply_bytes: usize,
    /// The links whose fences are among the records.
    fences: Vec<LinkId>,
    /// The header of the next piece to propose.
    header: Header,
    is_done: bool,
}

#[derive(Debug)]
pub(crate) struct Leader {
    id: u64,
    last_number: u64,
    /// The parent of the next batch.
    tip: BatchId,
    open: Batch,
    sealed: VecDeque<Batch>,
    pieces_in_flight: usize,
    peers: Peers,
    /// The blocked requests in their order of arrival.
    waits: BTreeMap<u64, Wait>,
    last_wait: u64,
    pushes: Pushes,
    held: HeldRequests,
    rests: Rests,
    /// The time at which the gateways get the next reading of the clock.
    next_clock_ms: u64,
    /// The commands that the scripts of the running request have called, if it is monitored.
    script_calls: Commands,
    /// The time until which writes are refused.
    full_until_ms: Option<u64>,
    /// The time until which writes are put off.
    busy_until_ms: u64,
    /// A buffer for effects and responses on their way into records.
    scratch: Vec<u8>,
}

impl Leader {
    /// The state must have all committed batches, or the first batch is lost.
    pub(crate) fn new(id: u64, state: &mut State) -> Self {
        state.set_role(true, true);
        Self {
            id,
            last_number: 0,
            tip: state.last.id,
            open: Batch::default(),
            sealed: VecDeque::new(),
            pieces_in_flight: 0,
            peers: Peers::default(),
            waits: BTreeMap::new(),
            last_wait: 0,
            pushes: Pushes::default(),
            held: HeldRequests::default(),
            rests: Rests::default(),
            next_clock_ms: 0,
            script_calls: Commands::default(),
            full_until_ms: None,
            busy_until_ms: 0,
            scratch: Vec::new(),
        }
    }

    /// Ends the leadership. Batches that the log commits after all are applied like any others.
    pub(crate) fn end(mut self, context: &mut Context<'_>) {
        if context.config.rules.deposed_leader_undoes() {
            self.undo_from(0, context);
        }
        for link in self.peers.links() {
            self.remove_peer(link, context);
            context.out.push(Output::Close(link));
        }
        context.state.set_role(false, false);
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.full_until_ms.is_some()
    }

    /// Whether [`flush`](Self::flush) has something to do.
    pub(crate) fn needs_flush(&self) -> bool {
        let Batch { records, responses, unhurried, .. } = &self.open;
        // A batch costs each node far more than a request does, so a small one does not follow a
        // larger one that is still in flight.
        let is_worth_it = |last: &Batch| {
            responses.len() >= last.responses.len() || records.len() >= LARGE_BATCH_BYTES
        };
        self.sealed.len() < MAX_BATCHES
            && !(records.is_empty() && responses.len() == *unhurried)
            && self.sealed.back().is_none_or(is_worth_it)
    }

    /// Seals the open batch if there is room, and proposes the next pieces.
    pub(crate) fn flush(&mut self, context: &mut Context<'_>) {
        if self.needs_flush() {
            self.seal(context);
        }

        // A batch may exceed the log's limit on an entry, so it is proposed in pieces. It takes
        // effect with its last piece, which keeps a large transaction atomic.
        for Batch { header, records, .. } in &mut self.sealed {
            while header.offset < header.length && self.pieces_in_flight < MAX_PIECES {
                let rest = &records[header.offset as usize..];
                let piece = &rest[..rest.len().min(context.config.piece_bytes)];
                let mut command = Vec::with_capacity(piece.len() + 100);
                header.write(&mut command);
                command.extend_from_slice(piece);
                header.offset += piece.len() as u64;
                self.pieces_in_flight += 1;
                let ticket = Ticket { batch: header.id, is_last: header.offset == header.length };
                context.out.push(Output::Propose(ticket, command.into()));
            }
        }
    }

    fn seal(&mut self, context: &mut Context<'_>) {
        assert!(self.sealed.len() < MAX_BATCHES, "a batch is sealed only if there is room");
        let last_write = self.sealed.iter().rfind(|batch| !batch.records.is_empty());
        assert!(last_write.is_none_or(|last| last.header.id == self.tip), "batches form a chain");

        let next = Batch { marks: context.state.marks(), ..Batch::default() };
        let mut batch = std::mem::replace(&mut self.open, next);
        self.last_number += 1;
        batch.header = Header {
            cluster: context.config.cluster,
            parent: self.tip,
            id: BatchId { leader: self.id, number: self.last_number },
            stamp: Stamp { clock_ms: context.now.monotonic_ms, wall_ms: context.now.unix_ms },
            offset: 0,
            length: batch.records.len() as u64,
        };

        let rules = context.config.rules;
        let is_held = if batch.records.is_empty() {
            // Reads need no disk. But another leader may have committed writes that they have
            // missed, which only a majority can rule out (invariant 3).
            context.out.push(Output::Confirm(Ticket { batch: batch.header.id, is_last: true }));
            rules.read_waits_for_majority()
        } else {
            self.tip = batch.header.id;
            rules.response_waits_for_commit()
        };
        // Only a simulation that has disabled a rule responds this early.
        if !is_held {
            batch.respond(context.out);
        }
        self.sealed.push_back(batch);
    }

    fn position(&self, id: BatchId) -> Option<usize> {
        self.sealed.iter().position(|batch| batch.header.id == id)
    }

    /// Whether this leader's keys have the effects of the batch.
    pub(crate) fn has_run(&self, id: BatchId) -> bool {
        self.position(id).is_some()
    }

    /// The batch has taken effect, or was confirmed if it has no records.
    pub(crate) fn complete(&mut self, id: BatchId, context: &mut Context<'_>) {
        let Some(position) = self.position(id) else { return };
        // The majority that has answered for this batch did so after the earlier reads had run.
        for (earlier, batch) in self.sealed.range_mut(..=position).enumerate() {
            batch.is_done |= earlier == position || batch.records.is_empty();
        }

        // Responses leave in the order of the batches. A confirmed read may have seen the effects
        // of an earlier batch that is not committed yet.
        while let Some(mut batch) = self.sealed.pop_front_if(|batch| batch.is_done) {
            batch.respond(context.out);
        }

        // Snapshots undo the whole journal, so it must not keep a committed change.
        let first_undecided = self.sealed.iter().find(|batch| !batch.is_done).unwrap_or(&self.open);
        context.state.forget_before(&first_undecided.marks);
    }

    /// The log has reported the fate of a piece. Returns whether its batch is still to complete.
    pub(crate) fn piece_ended(&mut self, id: BatchId) -> bool {
        // The report may be for a piece of an earlier leadership of this node.
        self.pieces_in_flight -= usize::from(id.leader == self.id);
        self.has_run(id)
    }

    /// The log will never have the batch, so no later one can take effect either.
    pub(crate) fn refused(&mut self, id: BatchId, is_disk_full: bool, context: &mut Context<'_>) {
        let Some(position) = self.position(id) else { return };
        self.tip = self.sealed[position].header.parent;
        // `EXEC` counts its watches, so a repeated `WATCH` could hide one that a failover has ended.
        self.peers.undo_watches(id.number);
        for batch in self.undo_from(position, context) {
            for (link, request, _) in batch.responses {
                context.out.push(Output::Down(link, Down::Undone(request)));
            }
            batch.fences.into_iter().for_each(|link| self.peers.request_fence(link));
        }

        // The gateways send the undone requests again, and the log would refuse them again.
        if is_disk_full {
            self.full_until_ms = Some(context.now.monotonic_ms + FULL_DISK_MS);
            context.state.set_role(true, false);
        } else {
            self.busy_until_ms = context.now.monotonic_ms + BUSY_LOG_MS;
        }
    }

    /// Undoes and returns the batches from `position` on, with the open one.
    fn undo_from(&mut self, position: usize, context: &mut Context<'_>) -> Vec<Batch> {
        let mut undone = Vec::from_iter(self.sealed.drain(position..));
        undone.push(std::mem::take(&mut self.open));
        context.snapshots.add_undo(context.state, &undone[0].marks);
        context.state.take_back(&undone[0].marks);
        self.open.marks = context.state.marks();
        // A kept reply may show the undone effects.
        self.rests = Rests::default();
        undone
    }

    /// Removes expired keys, and repeats what a full disk has prevented. Returns whether another
    /// call should follow soon.
    pub(crate) fn tick(&mut self, context: &mut Context<'_>) -> bool {
        if self.full_until_ms.take_if(|until_ms| *until_ms <= context.now.monotonic_ms).is_some() {
            context.state.set_role(true, true);
        }
        self.add_fences();
        self.rests.expire(context.now.monotonic_ms);
        self.open.unhurried = 0;
        if context.now.monotonic_ms >= self.next_clock_ms {
            self.next_clock_ms = context.now.monotonic_ms + CLOCK_INTERVAL_MS;
            self.peers.0.keys().for_each(|link| self.send_clock(*link, context));
        }

        // Without a majority, deletions would only pile up.
        let start = self.open.records.len();
        let mut is_busy = false;
        if start < context.config.piece_bytes && !self.is_log_busy(context) {
            let used = Vec::from_iter(context.state.databases().map(|(database, _)| database));
            let mut run = self.run(None, context);
            for database in used {
                is_busy |= run.on(database, Keyspace::maintain);
            }
            context.snapshots.add(&self.open.records[start..]);
        }
        self.serve_waits(context);
        is_busy
    }

    fn send_clock(&self, link: LinkId, context: &mut Context<'_>) {
        let clock_ms = context.now.monotonic_ms;
        let reading = ClockReading { leader: self.id, index: context.state.index + 1, clock_ms };
        context.out.push(Output::Down(link, Down::Clock(reading)));
    }

    fn add_fences(&mut self) {
        if !self.is_disk_full() {
            for (link, gateway, number) in self.peers.take_fences() {
                Record::Fence { gateway, number }.write(&mut self.open.records);
                self.open.fences.push(link);
            }
        }
    }
}

impl Batch {
    fn add_response(&mut self, link: LinkId, request: u64, response: Response) {
        self.reply_bytes += response.replies.len() + response.script_calls.bytes();
        self.responses.push((link, request, response));
    }

    fn respond(&mut self, out: &mut Vec<Output>) {
        let responses = self.responses.drain(..);
        out.extend(
            responses.map(|(link, id, response)| Output::Down(link, Down::Response(id, response))),
        );
    }
}
