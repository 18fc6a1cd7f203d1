//! The requests of one connection, which take effect and are answered in the order of their arrival.
//!
//! `receive` queues a request, and `advance` answers reads and proposes writes. Next: `reads.rs`
//! for a read. A write goes to the driver as a [`Proposal`], and returns at `apply.rs`.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::lease::Lease;
use super::{ConnectionInfo, Effects, Progress, Proposal, Purpose, Server, Ticket};
use crate::client::PING_XID;
use crate::command::{Batch, Command, Entry, stores_data};
use crate::reads::{Reading, answer_bytes};
use crate::response::write_answer;
use crate::tree::NODE_BYTES;
use crate::{ConnectionId, Error, Failure, Handshake, Identity, Mode, Op, Request, Rules, writes};

/// The size of unsent output at which reads wait, and of queued requests at which input does.
const MAX_OUTPUT_BYTES: usize = 256 << 10;
const MAX_QUEUED_BYTES: usize = 1 << 20;
/// The size of the writes of a batch and the answers of the reads between them. Only a batch of one
/// request is larger.
const MAX_BATCH_BYTES: usize = 512 << 10;
/// Memory of a queued request, beside its bytes.
const QUEUED_BYTES: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// The handshake is not answered yet.
    Opening,
    Open,
    Closed,
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) id: ConnectionId,
    pub(super) phase: Phase,
    /// The client's handshake, with the granted timeout, session and password.
    pub(super) handshake: Handshake,
    pub(super) identities: Vec<Identity>,
    pub(super) output: Vec<u8>,
    /// The proposal that is not applied yet. The first write of a batch is the front of the queue.
    pub(super) flight: Option<Flight>,
    /// The number of batches that were applied.
    pub(super) sequence: u64,
    /// The time of the last request, and that at which the last renewal was proposed.
    pub(super) heard_ms: u64,
    pub(super) renewed_ms: u64,
    pub(super) needs_renewal: bool,
    /// The time since which a renewal has been proposed, and not applied.
    pub(super) unconfirmed_ms: Option<u64>,
    pub(super) lease: Lease,
    queue: VecDeque<Queued>,
    queued_bytes: usize,
    proposals: u64,
    received: u64,
    is_woken: bool,
    room: Room,
}

/// The memory for a large answer to the read at the front of a queue.
#[derive(Clone, Copy, Debug)]
enum Room {
    NotNeeded,
    Wanted { bytes: usize },
    Granted,
}

#[derive(Debug)]
pub(super) struct Flight {
    command: Bytes,
    /// The number of queued requests that it spans; 0 for a handshake.
    span: usize,
    growth_bytes: usize,
    /// Whether an earlier attempt may still be committed.
    is_in_doubt: bool,
    /// Whether the last attempt has failed.
    pub(super) has_failed: bool,
}

#[derive(Debug)]
struct Queued {
    work: Work,
    /// The request, or the body of a prepared answer.
    bytes: Box<[u8]>,
    received_ms: u64,
}

#[derive(Clone, Copy, Debug)]
enum Work {
    Read,
    Write { may_grow: bool },
    Answer { xid: i32, error: Option<Error> },
    Close,
}

impl Connection {
    pub(super) fn new(id: ConnectionId, handshake: Handshake, now_ms: u64) -> Self {
        Self {
            id,
            phase: Phase::Opening,
            handshake,
            identities: Vec::new(),
            output: Vec::new(),
            flight: None,
            sequence: 0,
            heard_ms: now_ms,
            renewed_ms: now_ms,
            needs_renewal: false,
            unconfirmed_ms: None,
            lease: Lease::new(handshake.timeout_ms, now_ms),
            queue: VecDeque::new(),
            queued_bytes: 0,
            proposals: 0,
            received: 0,
            is_woken: false,
            room: Room::NotNeeded,
        }
    }

    pub(super) fn describe(&self) -> ConnectionInfo {
        let Handshake { session, timeout_ms, .. } = self.handshake;
        ConnectionInfo { session, timeout_ms, queued: self.queue.len(), received: self.received }
    }

    /// The number of `sync` requests that are not answered yet.
    pub(super) fn pending_syncs(&self) -> usize {
        let writes = self.queue.iter().filter(|queued| queued.is_write());
        writes.filter(|write| matches!(Op::split(&write.bytes), (_, Ok(Op::Sync), _))).count()
    }

    pub(super) fn wake(&mut self, effects: &mut Effects) {
        if !core::mem::replace(&mut self.is_woken, true) {
            effects.woken.push(self.id);
        }
    }

    pub(super) fn close(&mut self) {
        self.phase = Phase::Closed;
        self.flight = None;
        self.queued_bytes = 0;
        self.queue.clear();
    }

    fn push(&mut self, work: Work, bytes: &[u8], received_ms: u64) {
        self.queued_bytes += QUEUED_BYTES + bytes.len();
        self.queue.push_back(Queued { work, bytes: bytes.into(), received_ms });
    }

    fn pop(&mut self) -> Queued {
        let queued = self.queue.pop_front().expect("every answer has its request");
        self.queued_bytes -= QUEUED_BYTES + queued.bytes.len();
        assert_eq!(self.queue.is_empty(), self.queued_bytes == 0, "every request is counted once");
        queued
    }

    /// Answers a ping that waits behind a batch. Clients match pings by their xid, not by their order.
    pub(super) fn answer_ping_early(&mut self, effects: &mut Effects) -> bool {
        let is_behind = self.flight.as_ref().is_some_and(|flight| self.queue.len() > flight.span);
        let is_ping = |last: &mut Queued| {
            matches!((last.work, Op::split(&last.bytes)), (Work::Read, (PING_XID, Ok(Op::Ping), _)))
        };
        let Some(ping) = self.queue.pop_back_if(|last| is_behind && is_ping(last)) else {
            return false;
        };
        self.queued_bytes -= QUEUED_BYTES + ping.bytes.len();
        write_answer(PING_XID, 0, Ok(&[]), &mut self.output);
        self.wake(effects);
        true
    }

    pub(super) fn begin_flight(&mut self, entry: &Entry<'_>, effects: &mut Effects) {
        self.flight = Some(Flight::new(entry.encode(), 0, 0));
        self.propose(effects);
    }

    /// Proposes the flight, for the first time or again.
    pub(super) fn propose(&mut self, effects: &mut Effects) {
        let flight = self.flight.as_mut().expect("the connection has a proposal");
        flight.has_failed = false;
        self.proposals += 1;
        effects.proposals.push(Proposal {
            command: flight.command.clone(),
            ticket: Ticket(Purpose::Flight { connection: self.id, number: self.proposals }),
            // A batch that may be committed cannot be refused any more.
            growth_bytes: if flight.is_in_doubt { 0 } else { flight.growth_bytes },
        });
    }
}

impl Queued {
    fn is_write(&self) -> bool {
        matches!(self.work, Work::Write { .. })
    }
}

impl Flight {
    fn new(command: Bytes, span: usize, growth_bytes: usize) -> Self {
        Self { command, span, growth_bytes, is_in_doubt: false, has_failed: false }
    }
}

fn decode(frame: &[u8]) -> Result<Request<'_>, Error> {
    let (_, op, mut body) = Op::split(frame);
    Request::read(op?, &mut body)
}

impl Server {
    /// Takes the contents of a frame that follows the handshake. Poll the connection afterwards.
    pub fn receive(&mut self, id: ConnectionId, frame: &[u8]) {
        let (xid, op, _) = Op::split(frame);
        let work = match op {
            Err(error) => Work::Answer { xid, error: Some(error) },
            Ok(Op::CloseSession) if self.mode == Mode::ReadOnly => {
                Work::Answer { xid, error: None }
            }
            Ok(op) if op.is_write() && self.mode == Mode::ReadOnly => {
                Work::Answer { xid, error: Some(Error::NotReadOnly) }
            }
            Ok(op) if op.is_write() => Work::Write { may_grow: true },
            Ok(_) => Work::Read,
        };

        // Even an answer that is known now waits in the queue, because clients expect answers in
        // the order of their requests.
        let is_prepared = matches!(work, Work::Answer { .. });
        self.enqueue(id, work, if is_prepared { &[] } else { frame });
        if is_prepared && matches!(op, Err(_) | Ok(Op::CloseSession)) {
            self.close_in_turn(id);
        }
    }

    /// Answers a request that the driver has handled itself, after all earlier ones.
    pub fn answer_in_turn(&mut self, id: ConnectionId, xid: i32, result: Result<&[u8], Error>) {
        self.enqueue(id, Work::Answer { xid, error: result.err() }, result.unwrap_or_default());
    }

    /// Closes the connection after the answers to all earlier requests.
    pub fn close_in_turn(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.push(Work::Close, &[], 0);
        }
    }

    fn enqueue(&mut self, id: ConnectionId, work: Work, bytes: &[u8]) {
        // After a pause of the process, requests can arrive before the next tick.
        if self.connections.get(&id).is_some_and(|own| self.is_overdue(own)) {
            return self.close(id);
        }
        let connection = self.connections.get_mut(&id);
        let Some(connection) = connection.filter(|own| own.phase != Phase::Closed) else { return };
        let now_ms = self.time.elapsed_ms;
        connection.heard_ms = now_ms;
        connection.needs_renewal = true;
        connection.received += 1;
        self.counters.received += 1;
        connection.push(work, bytes, now_ms);
    }

    /// Runs the requests that can run now. If `output` is empty, it gets the bytes for the client.
    /// Poll again once they are sent.
    pub fn poll(&mut self, id: ConnectionId, output: &mut Vec<u8>) -> Progress {
        self.advance(id);
        let Some(connection) = self.connections.get_mut(&id) else { return Progress::default() };
        connection.is_woken = false;
        if output.is_empty() {
            core::mem::swap(output, &mut connection.output);
        }
        let is_open = connection.phase != Phase::Closed;
        Progress {
            is_open: is_open || !connection.output.is_empty(),
            wants_input: is_open && connection.queued_bytes < MAX_QUEUED_BYTES,
            held_bytes: connection.queued_bytes
                + connection.output.capacity()
                + self.watches.bytes_of(id),
        }
    }

    /// The size of the large answer for which a connection waits, until the driver
    /// [grants](Self::grant_room) the memory.
    pub fn wanted_bytes(&self, id: ConnectionId) -> Option<usize> {
        let Room::Wanted { bytes } = self.connections.get(&id)?.room else { return None };
        Some(bytes)
    }

    /// Allows one large answer. Poll the connection afterwards.
    pub fn grant_room(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.room = Room::Granted;
        }
    }

    /// Answers the requests up to the next write, and proposes that with those that follow it.
    pub(super) fn advance(&mut self, id: ConnectionId) {
        self.answer_reads(id, MAX_OUTPUT_BYTES);
        let Some(connection) = self.connections.get_mut(&id) else { return };

        // With two batches in flight, the second could be committed while the first is lost (rule 2).
        // A client that takes no answers gets no further writes either, which bounds its output.
        let is_due = connection.queue.front().is_some_and(Queued::is_write)
            && connection.phase == Phase::Open
            && connection.flight.is_none()
            && connection.output.len() < MAX_OUTPUT_BYTES;
        if !is_due {
            return;
        }

        let mut frames = Vec::new();
        let mut size_bytes = 0;
        let mut growth_bytes = 0;
        let mut span = 0;
        for (position, Queued { work, bytes, .. }) in connection.queue.iter().enumerate() {
            // Reads between writes are answered while the batch is applied, whether or not the client
            // takes its output. Their size therefore limits the batch too.
            size_bytes += bytes.len();
            if matches!(work, Work::Read) {
                size_bytes += decode(bytes).map_or(0, |read| answer_bytes(&self.state.tree, &read));
            }
            if position > 0 && size_bytes > MAX_BATCH_BYTES || matches!(work, Work::Close) {
                break;
            }
            if let Work::Write { may_grow } = work {
                frames.push(&**bytes);
                growth_bytes += if *may_grow { NODE_BYTES + 4 * bytes.len() } else { 0 };
                span = position + 1;
            }
        }
        assert!(span > 0, "a batch begins with a write; only a handshake spans no request");

        // Every node runs the writes, and must get the same result. The batch therefore carries all
        // that only this node knows. The requests stay in the queue until they are answered.
        let batch = Batch {
            session: connection.handshake.session,
            connection: id,
            sequence: connection.sequence,
            time_ms: self.time.wall_ms,
            identities: connection.identities.clone(),
            enforces_quotas: self.config.enforces_quotas,
            unreachable: self.config.reconfigures.then(|| self.unreachable.clone()),
            frames,
        };
        connection.flight = Some(Flight::new(Entry::Batch(batch).encode(), span, growth_bytes));
        connection.propose(&mut self.effects);
    }

    /// Answers the requests up to the next write, while the output is below `max_output_bytes`.
    pub(super) fn answer_reads(&mut self, id: ConnectionId, max_output_bytes: usize) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        while connection.phase == Phase::Open && connection.output.len() < max_output_bytes {
            // A read behind a write must see that write, so it waits for the log too (rule 3).
            if connection.queue.front().is_none_or(Queued::is_write) {
                return;
            }

            let max_answer_bytes = match connection.room {
                // A read within a batch cannot wait. The size of the batch bounds it.
                _ if max_output_bytes == usize::MAX => usize::MAX,
                Room::NotNeeded => self.config.large_answer_bytes,
                Room::Wanted { .. } => return,
                Room::Granted => usize::MAX,
            };
            connection.room = Room::NotNeeded;
            let Queued { work, bytes, received_ms } = connection.pop();
            self.body.clear();
            let (xid, result) = match work {
                Work::Close => return self.close(id),
                Work::Answer { xid, error } => (xid, error.map_or(Ok(&*bytes), Err)),
                Work::Read | Work::Write { .. } => {
                    // As in ZooKeeper, the node's own copy answers, and may lack the newest writes
                    // of other sessions. A client that needs those sends `sync` first.
                    let mut reading = Reading {
                        tree: &self.state.tree,
                        watches: &mut self.watches,
                        connection: id,
                        session: connection.handshake.session,
                        identities: &connection.identities,
                        events: &mut connection.output,
                        restored_watches_catch_up: self.rules.restored_watches_catch_up(),
                        max_answer_bytes,
                        listing: self.listing,
                    };
                    let result = decode(&bytes).and_then(|read| reading.run(&read, &mut self.body));
                    // All connections share the buffer for the body, so a waiting read holds no memory.
                    if result.is_ok() && self.body.len() > max_answer_bytes {
                        connection.room = Room::Wanted { bytes: self.body.len() };
                        connection.push(work, &bytes, received_ms);
                        connection.queue.rotate_right(1);
                        return;
                    }
                    (Op::split(&bytes).0, result.map(|()| &*self.body))
                }
            };

            // A login precedes the restored watches. Its answer must not advance the client's zxid,
            // which would hide the events that are still to come.
            let zxid = if matches!(work, Work::Answer { .. }) { 0 } else { self.state.zxid };
            write_answer(xid, zxid, result, &mut connection.output);
            self.counters.count_answer(self.time.elapsed_ms - received_ms);
        }
    }

    /// Answers the write at the front of a connection's queue, with the body in the buffer.
    pub(super) fn answer_write(&mut self, id: ConnectionId, result: Result<(), Error>) {
        // Every node applies the write, but only one has its connection.
        let connection = self.connections.get_mut(&id);
        let Some(connection) = connection.filter(|own| own.phase == Phase::Open) else { return };
        let Queued { work, bytes, received_ms } = connection.pop();
        assert!(matches!(work, Work::Write { .. }), "a batch is applied in the order of its queue");
        let result = result.map(|()| &*self.body);
        write_answer(Op::split(&bytes).0, self.state.zxid, result, &mut connection.output);
        self.counters.count_answer(self.time.elapsed_ms - received_ms);
        connection.wake(&mut self.effects);
    }

    /// Reports that a proposal was not committed, or may not have been.
    pub fn failed(&mut self, Ticket(purpose): Ticket, failure: Failure) {
        let (id, number) = match purpose {
            Purpose::Flight { connection, number } => (connection, number),
            Purpose::Renewal | Purpose::Sweep => return,
        };
        // The report is out of date if the command was applied meanwhile.
        let connection = self.connections.get_mut(&id).filter(|own| own.proposals == number);
        let Some(connection) = connection else { return };
        let Some(flight) = &mut connection.flight else { return };

        match failure {
            Failure::Unavailable => flight.has_failed = true,
            // A handshake that is committed twice could take its session back from a later connection,
            // and make this connection's old batches valid again.
            _ if flight.span == 0 => self.close(id),
            Failure::DiskFull | Failure::OverQuota if !flight.is_in_doubt => {
                let span = flight.span;
                // A batch of deletions alone is refused only if the reserve is used up.
                let is_exhausted = Command::uses_disk_reserve(&flight.command);
                connection.flight = None;
                for Queued { work, bytes, .. } in connection.queue.range_mut(..span) {
                    let Work::Write { may_grow } = work else { continue };
                    let grows = |request| writes::grows(&self.state.tree, &request);
                    let error = match failure {
                        Failure::DiskFull if is_exhausted || stores_data(bytes) => {
                            Error::NotReadOnly
                        }
                        _ if decode(bytes).is_ok_and(grows) => Error::QuotaExceeded,
                        // Deletions must work in a full node. They are proposed again.
                        _ => {
                            *may_grow = false;
                            continue;
                        }
                    };
                    *work = Work::Answer { xid: Op::split(bytes).0, error: Some(error) };
                }
                connection.wake(&mut self.effects);
            }
            // An attempt may still be committed, so the client must get no error. A tick proposes
            // the batch again, and its number makes it take effect once.
            Failure::Unknown | Failure::DiskFull | Failure::OverQuota => {
                flight.is_in_doubt = true;
                flight.has_failed = true;
            }
        }
    }
}
