//! Tracks a client's queued and in-flight calls, and matches replies to them.
//!
//! This module only appends to a connection's output; the [driver](crate::driver) does the I/O.

use std::collections::VecDeque;

use synod_api::limits::MAX_VALUE_BYTES;
use synod_api::message::{Command, Op, Rejected, SessionId};
use synod_api::wire;
use synod_consensus::Refusal;
use synod_engine::NodeId;
use tokio::time::Instant;

use crate::call::{Call, Request, Work};
use crate::connection::Connection;
use crate::error::{Reason, Trouble};
use crate::lineage::Lineage;
use crate::session::Session;
use crate::table::{Sent, Table};

mod replies;

pub(crate) use replies::Next;
use replies::{Doubt, Low};

/// Bytes of a command besides its keys and values, at most.
const COMMAND_OVERHEAD_BYTES: u64 = 64;

/// All calls of a client, and its session.
#[derive(Debug)]
pub(crate) struct CallState {
    lease_ms: u64,
    /// Waiting to be sent: those with a number first, in the order of their numbers.
    writes: VecDeque<Call>,
    /// Waiting to be sent: the calls that need no session.
    reads: VecDeque<Call>,
    in_flight: Table<InFlight>,
    session: SessionState,
    /// The cluster that has issued the session.
    lineage: Lineage,
    /// The reason reported to calls that time out.
    pub(crate) why: Reason,
    doubt: Doubt,
    low: Option<Low>,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all requests in flight are calls")]
enum InFlight {
    Call(Call),
    Open,
    KeepAlive(SessionId),
    Close,
    /// A status request that checks that the server is alive and has a leader.
    Ping,
    /// A status request that finds the current leader.
    WhoLeads,
}

#[derive(Debug)]
enum SessionState {
    Absent,
    Opening,
    Open(Session),
    Closing,
}

impl CallState {
    pub(crate) fn new(lease_ms: u64) -> Self {
        Self {
            lease_ms,
            writes: VecDeque::new(),
            reads: VecDeque::new(),
            in_flight: Table::new(),
            session: SessionState::Absent,
            lineage: Lineage::default(),
            why: Reason::Deadline(Trouble::default()),
            doubt: Doubt::default(),
            low: None,
        }
    }

    /// The number of queued and in-flight requests.
    pub(crate) fn len(&self) -> usize {
        self.writes.len() + self.reads.len() + self.in_flight.len()
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.in_flight.len() > 0
    }

    /// Whether a cluster has issued a session.
    pub(crate) fn has_session(&self) -> bool {
        matches!(self.session, SessionState::Open(_))
    }

    /// Queues a new call.
    pub(crate) fn accept(&mut self, call: Call) {
        let queue = if call.work.needs_session() { &mut self.writes } else { &mut self.reads };
        queue.push_back(call);
    }

    /// Writes queued calls to `connection` while it has room.
    pub(crate) fn send(&mut self, connection: &mut Connection, now: Instant) {
        if self.doubt == Doubt::Raised {
            self.doubt = Doubt::Asked;
            self.send_status(connection, InFlight::WhoLeads);
        }
        while connection.has_room() && self.doubt == Doubt::None {
            let sent_read = self.send_read(connection, now);
            let sent_write = self.send_write(connection, now);
            if !sent_read && !sent_write {
                break;
            }
        }
    }

    /// Sends the first read; false if there is none.
    fn send_read(&mut self, connection: &mut Connection, now: Instant) -> bool {
        let Some(call) = self.reads.pop_front() else { return false };
        if call.is_over(now) {
            self.end(call);
            return true;
        }
        if matches!(call.work, Work::Mvcc { .. }) {
            self.send_mvcc(connection, call, 0);
            return true;
        }
        self.send_call(connection, call, |id, call, out| match &call.work {
            Work::Read { query, stale: None, .. } => wire::write_query(id, query, out),
            Work::Read { query, stale: Some(at_least), .. } => {
                wire::write_stale(id, query, *at_least, out);
            }
            Work::Status { .. } => wire::write_status(id, out),
            Work::Write { .. } | Work::Mvcc { .. } => unreachable!("these are sent elsewhere"),
        });
        true
    }

    /// Sends the first write, or opens the session that it needs; false if it must wait.
    fn send_write(&mut self, connection: &mut Connection, now: Instant) -> bool {
        let Some(first) = self.writes.front() else { return false };
        let session = match &mut self.session {
            SessionState::Open(session) => session,
            SessionState::Absent => {
                self.session = SessionState::Opening;
                let open = Command::Open { lease_ms: self.lease_ms };
                self.send_command(connection, InFlight::Open, &open);
                return false;
            }
            SessionState::Opening | SessionState::Closing => return false,
        };
        let is_new = first.number.is_none();
        if is_new && !session.numbers().has_room() {
            return false;
        }
        session.last_renewed = now;
        let Some(mut call) = self.writes.pop_front() else { return false };
        let max_bytes = connection.limits().max_request_bytes;
        if call.is_over(now) {
            self.end(call);
        } else if let Work::Write { op, .. } = &call.work
            && op.size_bytes() as u64 + COMMAND_OVERHEAD_BYTES > max_bytes
        {
            let reason = oversized(op, max_bytes);
            self.settle(&call);
            call.fail(reason);
        } else {
            if is_new {
                call.number = session.numbers().next().map(|number| (session.id, number));
            }
            let answered_below = session.numbers().answered_below();
            let (Work::Write { op, .. }, Some((session, number))) = (&call.work, call.number)
            else {
                self.send_mvcc(connection, call, answered_below);
                return true;
            };
            let command = Command::Write { session, number, answered_below, op: op.clone() };
            self.send_call(connection, call, |id, _, out| wire::write_command(id, &command, out));
        }
        true
    }

    /// Sends a request of the `mvcc` model, unless the server would close the connection on it.
    fn send_mvcc(&mut self, connection: &mut Connection, call: Call, answered_below: u64) {
        let Work::Mvcc { request, .. } = &call.work else { unreachable!("the callers check this") };
        let (id, mut frame) = (self.in_flight.next_id(), Vec::new());
        match request {
            Request::Once(write) => {
                let (session, number) = call.number.expect("`send_write` has numbered the call");
                let once = Command::Once { session, number, answered_below, write: write.clone() };
                wire::write_command(id, &once, &mut frame);
            }
            Request::Repeatable(write) => {
                wire::write_command(id, &Command::Apply(write.clone()), &mut frame);
            }
            Request::Read(read, at_least) => wire::write_read(id, read, *at_least, &mut frame),
        }
        let max_bytes = connection.limits().max_request_bytes;
        if frame.len() as u64 > max_bytes {
            self.settle(&call);
            return call.fail(Reason::Refused(Refusal::TooLarge { max_bytes }));
        }
        let ends_at = connection.write(|out| out.append(&mut frame));
        self.in_flight.insert(InFlight::Call(call), ends_at);
    }

    fn send_call(
        &mut self,
        connection: &mut Connection,
        call: Call,
        write: impl FnOnce(u64, &Call, &mut Vec<u8>),
    ) {
        let id = self.in_flight.next_id();
        let ends_at = connection.write(|out| write(id, &call, out));
        self.in_flight.insert(InFlight::Call(call), ends_at);
    }

    fn send_command(&mut self, connection: &mut Connection, what: InFlight, command: &Command) {
        let id = self.in_flight.next_id();
        let ends_at = connection.write(|out| wire::write_command(id, command, out));
        self.in_flight.insert(what, ends_at);
    }

    /// Sends a keepalive if one is due. Returns the time of the next one.
    pub(crate) fn keep_alive(
        &mut self,
        connection: &mut Connection,
        now: Instant,
    ) -> Option<Instant> {
        let SessionState::Open(session) = &mut self.session else { return None };
        if session.keep_alive_at() <= now {
            session.last_renewed = now;
            let (session, answered_below) = (session.id, session.numbers().answered_below());
            let command = Command::KeepAlive { session, answered_below };
            self.send_command(connection, InFlight::KeepAlive(session), &command);
        }
        match &self.session {
            SessionState::Open(session) => Some(session.keep_alive_at()),
            _ => None,
        }
    }

    /// Sends a liveness probe.
    pub(crate) fn ping(&mut self, connection: &mut Connection) {
        self.send_status(connection, InFlight::Ping);
    }

    fn send_status(&mut self, connection: &mut Connection, what: InFlight) {
        let id = self.in_flight.next_id();
        let ends_at = connection.write(|out| wire::write_status(id, out));
        self.in_flight.insert(what, ends_at);
    }

    /// Ends the session once no call is left.
    pub(crate) fn close(&mut self, connection: &mut Connection) {
        if self.len() == 0
            && let SessionState::Open(session) = &self.session
        {
            let command = Command::Close { session: session.id };
            self.session = SessionState::Closing;
            self.send_command(connection, InFlight::Close, &command);
        }
    }

    /// Whether neither a call nor a session is left.
    pub(crate) fn is_done(&self) -> bool {
        self.len() == 0 && matches!(self.session, SessionState::Absent)
    }

    /// Abandons the session if a new connection leads to another cluster or founding.
    pub(crate) fn on_connected(&mut self, connection: &Connection) {
        // A new cluster may have given this session id to another client. Each client would then get the
        // other's stored responses, for writes that were never applied.
        if self.lineage.is_replaced_by(connection)
            && let SessionState::Open(session) = &self.session
        {
            self.lose_session(session.id);
        }
    }

    /// Ends the calls that two servers have not survived. `survivor` has proved to be alive.
    pub(crate) fn give_up_suspects(&mut self, survivor: Option<NodeId>) {
        let mut suspects = Vec::new();
        for queue in [&mut self.writes, &mut self.reads] {
            for mut call in std::mem::take(queue) {
                match call.crashes.are_too_many(survivor) {
                    true => suspects.push(call),
                    false => queue.push_back(call),
                }
            }
        }
        for call in suspects {
            self.settle(&call);
            call.fail(Reason::NotRepeated);
        }
    }

    /// Requeues the in-flight calls of a lost connection.
    pub(crate) fn on_lost(&mut self, connection: &Connection) {
        self.doubt = Doubt::None;
        for Sent { what, ends_at } in self.in_flight.drain(|_| true) {
            match what {
                InFlight::Call(mut call) => {
                    let was_sent = connection.has_sent(ends_at);
                    call.in_doubt |= call.work.is_write() && was_sent;
                    if was_sent && connection.has_broken {
                        call.crashes.record(connection.welcome.node);
                    }
                    self.requeue(call);
                }
                InFlight::Open | InFlight::Close => self.session = SessionState::Absent,
                InFlight::KeepAlive(_) | InFlight::Ping | InFlight::WhoLeads => {}
            }
        }
    }

    /// Ends timed-out and abandoned calls. Returns the next deadline.
    pub(crate) fn expire(&mut self, now: Instant) -> Option<Instant> {
        let is_over = |call: &Call| call.is_over(now);
        let mut over = Vec::new();
        for queue in [&mut self.writes, &mut self.reads] {
            if queue.iter().any(is_over) {
                let (gone, kept) = queue.drain(..).partition(is_over);
                *queue = kept;
                over.extend::<VecDeque<_>>(gone);
            }
        }
        let is_call_over = |what: &InFlight| matches!(what, InFlight::Call(call) if is_over(call));
        for Sent { what, .. } in self.in_flight.drain(is_call_over) {
            if let InFlight::Call(mut call) = what {
                // The connection stays open, so buffered bytes may still be sent.
                call.in_doubt = true;
                over.push(call);
            }
        }
        over.into_iter().for_each(|call| self.end(call));
        let in_flight = self.in_flight.iter().filter_map(|what| match what {
            InFlight::Call(call) => Some(call),
            InFlight::Open
            | InFlight::KeepAlive(_)
            | InFlight::Close
            | InFlight::Ping
            | InFlight::WhoLeads => None,
        });
        let waiting = self.writes.iter().chain(&self.reads);
        waiting.chain(in_flight).map(|call| call.deadline).min()
    }

    /// Ends a timed-out or abandoned call.
    fn end(&mut self, call: Call) {
        self.settle(&call);
        let is_write = call.work.is_write();
        call.fail(match &self.why {
            // Reads are not refused for want of disk space.
            Reason::Refused(_) if !is_write => Reason::Deadline(Trouble::Silence),
            why => why.clone(),
        });
    }

    /// Ends all calls: the client is closed.
    pub(crate) fn close_all(mut self, connection: Option<&Connection>) {
        if let Some(connection) = connection {
            self.on_lost(connection);
        }
        for call in self.writes.into_iter().chain(self.reads) {
            call.fail(Reason::Closed);
        }
    }

    /// Requeues a call. If its session has ended, the call gets a new number, unless a copy is in
    /// doubt: then it fails as unknown.
    fn requeue(&mut self, mut call: Call) {
        let is_open = |id| matches!(&self.session, SessionState::Open(open) if open.id == id);
        if call.number.is_some_and(|(session, _)| !is_open(session)) {
            call.number = None;
            if call.in_doubt {
                return call.fail(Reason::SessionLost);
            }
        }
        if call.work.needs_session() {
            let position = self.writes.partition_point(|other| other.order() < call.order());
            self.writes.insert(position, call);
        } else {
            self.reads.push_back(call);
        }
    }

    fn settle(&mut self, call: &Call) {
        self.settle_number(call.number);
    }

    fn settle_number(&mut self, number: Option<(SessionId, u64)>) {
        if let SessionState::Open(session) = &mut self.session
            && let Some((id, number)) = number
            && id == session.id
        {
            session.numbers().settle(number);
        }
    }

    fn lose_session(&mut self, id: SessionId) {
        if matches!(&self.session, SessionState::Open(session) if session.id == id) {
            self.session = SessionState::Absent;
            for call in std::mem::take(&mut self.writes) {
                self.requeue(call);
            }
        }
    }
}

/// The error that an oversized command would get from the server.
fn oversized(op: &Op, max_bytes: u64) -> Reason {
    match op {
        Op::Put { value, .. } | Op::Append { value, .. } | Op::Cas { value, .. }
            if value.len() > MAX_VALUE_BYTES =>
        {
            Reason::Rejected(Rejected::ValueSize { max_bytes: MAX_VALUE_BYTES as u64 })
        }
        _ => Reason::Refused(Refusal::TooLarge { max_bytes }),
    }
}

#[cfg(test)]
mod tests;
