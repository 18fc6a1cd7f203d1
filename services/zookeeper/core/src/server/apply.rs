//! Applies the commands of the log, and passes their results to this node's connections.
//!
//! Start at `apply_batch`. Next: `writes.rs` changes the tree, and `answer_write` in `queue.rs`
//! wakes the connection, whose driver sends the answer.

use alloc::vec::Vec;

use super::queue::Phase;
use super::{Applied, Server};
use crate::command::{Batch, Entry};
use crate::ensemble::Ensemble;
use crate::jute::Writer;
use crate::state::Admission;
use crate::writes::Change;
use crate::{Acl, Command, ConnectionId, Error, Handshake, Op, Request, Welcome, acl};

/// Maximum number of nodes that one sweep removes.
pub(super) const MAX_SWEPT: usize = 10_000;
/// The capacity that the buffer for answers keeps after a large one.
const KEPT_BYTES: usize = 64 << 10;

impl Server {
    /// Applies the command at this index of the log.
    pub fn apply(&mut self, index: u64, command: &[u8]) -> Applied {
        match Entry::decode(command) {
            Err(error) => return Applied::Failed(error),
            Ok(Entry::Begin { epoch }) => self.state.epoch = self.state.epoch.max(epoch),
            Ok(Entry::Connect { connection, cluster, handshake }) => {
                return self.apply_handshake(connection, cluster, &handshake, index);
            }
            Ok(Entry::Batch(batch)) => return self.apply_batch(&batch),
            Ok(Entry::Renew(sessions)) => {
                let renew = |(session, connection)| self.apply_renewal(session, connection, index);
                return Applied::Renewed(sessions.into_iter().filter_map(renew).collect());
            }
            Ok(Entry::Probe) => {
                let (now_ms, confirmed_ms) = (self.time.elapsed_ms, self.current_as_of_ms());
                self.connections.values_mut().for_each(|own| own.lease.probe(now_ms, confirmed_ms));
                return Applied::Probed;
            }
            Ok(Entry::Expire { epoch, session, renewed }) => {
                // A deposed leader has not given the client the time that its successor grants.
                let stored =
                    self.state.sessions.get(&session).filter(|_| epoch == self.state.epoch);
                if let Some(stored) = stored.filter(|stored| stored.renewed == renewed) {
                    // The connection closes first: an expired session gets no more events.
                    self.close(stored.connection);
                    self.state.end_session(session, &mut self.changes);
                    self.fire_watches();
                    return Applied::Ended(session);
                }
            }
            Ok(Entry::Sweep { time_ms }) => {
                let expired =
                    Vec::from_iter(self.state.tree.expired(time_ms).take(MAX_SWEPT).cloned());
                for path in expired {
                    let removed = self.state.begin(time_ms, &mut self.changes).remove(&path);
                    removed.expect("an expired node has no children");
                    self.fire_watches();
                }
            }
            Ok(Entry::Operator(Command::Publish(ensemble))) => {
                if ensemble.version != Ensemble::of(&self.state.tree).version {
                    return Applied::Failed(Error::BadVersion);
                }
                self.state.begin(0, &mut self.changes).set_ensemble(ensemble, &mut Vec::new());
                self.fire_watches();
            }
            Ok(Entry::Operator(Command::Import(step))) => match self.state.import(step) {
                Ok(false) => {}
                Ok(true) => {
                    self.close_all();
                    return Applied::Replaced;
                }
                Err(error) => return Applied::Failed(error),
            },
        }
        Applied::Done
    }

    fn apply_handshake(
        &mut self,
        id: ConnectionId,
        cluster: u64,
        handshake: &Handshake,
        index: u64,
    ) -> Applied {
        match self.state.connect(id, cluster, handshake, index) {
            Admission::Granted(session, previous) => {
                previous.into_iter().for_each(|previous| self.close(previous));
                let confirmed_ms = self.current_as_of_ms();
                if let Some(connection) = self.connections.get_mut(&id) {
                    connection.flight = None;
                    connection.lease.renew(confirmed_ms);
                    self.welcome(id, session);
                }
                return Applied::Renewed(alloc::vec![(session, handshake.timeout_ms)]);
            }
            Admission::Expired => {
                let connection = self.connections.get_mut(&id);
                if let Some(connection) = connection.filter(|own| own.phase == Phase::Opening) {
                    let read_only = handshake.read_only.map(|_| false);
                    Welcome { read_only, ..Welcome::default() }.write(&mut connection.output);
                }
            }
            Admission::Refused => {
                self.counters.refused_handshakes += u64::from(self.connections.contains_key(&id));
            }
        }
        self.close(id);
        Applied::Done
    }

    fn apply_renewal(
        &mut self,
        id: i64,
        connection: ConnectionId,
        index: u64,
    ) -> Option<(i64, i32)> {
        let confirmed_ms = self.current_as_of_ms();
        let session =
            self.state.sessions.get_mut(&id).filter(|own| own.connection == connection)?;
        session.renewed = index;
        if let Some(connection) = self.connections.get_mut(&connection) {
            connection.unconfirmed_ms = None;
            connection.lease.renew(confirmed_ms);

            // The disks may stall before a waiting write is committed. Only a further renewal shows
            // that in time to answer the client's next ping.
            connection.needs_renewal |= connection.flight.is_some();
        }
        Some((id, session.timeout_ms))
    }

    fn apply_batch(&mut self, batch: &Batch<'_>) -> Applied {
        // A batch of an earlier connection could follow writes that the client has sent later. A batch
        // with an earlier number is a repetition.
        let id = batch.connection;
        match self.state.sessions.get_mut(&batch.session) {
            Some(session) if (session.connection, session.sequence) == (id, batch.sequence) => {
                session.sequence += 1;
            }
            _ => return Applied::Done,
        }

        for frame in &batch.frames {
            // The reads before this write must not see it.
            self.answer_reads(id, usize::MAX);

            // The log has the request, not its result. Every node checks it against the same state,
            // and so finds the same error, if any.
            let (_, op, mut input) = Op::split(frame);
            let request = op.and_then(|op| Request::read(op, &mut input));
            let result = self.write(request.as_ref().map_err(|error| *error), batch);

            // Events come first, so that no answer shows a change before its event.
            self.fire_watches();
            self.answer_write(id, result);
            if matches!(request, Ok(Request::CloseSession)) {
                self.close(id);
                return Applied::Ended(batch.session);
            }
        }

        // The writes that have arrived meanwhile form the next batch.
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.flight = None;
            connection.sequence += 1;
            self.advance(id);
        }
        Applied::Done
    }

    /// Runs one write, and leaves the body of its answer in the buffer.
    fn write(
        &mut self,
        request: Result<&Request<'_>, Error>,
        batch: &Batch<'_>,
    ) -> Result<(), Error> {
        self.body.clear();
        self.body.shrink_to(KEPT_BYTES);
        match request {
            // The position in the log is all that a `sync` needs.
            Ok(Request::Sync { path }) => {
                self.body.text(path);
            }
            Ok(Request::CloseSession) => self.state.end_session(batch.session, &mut self.changes),
            // As in ZooKeeper, a write that fails takes a zxid too.
            _ => {
                let mut transaction = self.state.begin(batch.time_ms, &mut self.changes);
                transaction.run(request?, batch, &mut self.body)?;
            }
        }
        Ok(())
    }

    fn fire_watches(&mut self) {
        for Change { kind, path, acl } in self.changes.drain(..) {
            for id in self.watches.fire(&path, kind) {
                let connection =
                    self.connections.get_mut(&id).expect("watches end with their connection");

                // Anybody may set a watch, so its events must not reveal protected nodes (CVE-2024-23944).
                if acl::check(&acl, Acl::READ, &connection.identities).is_ok() {
                    kind.write(&path, &mut connection.output);
                    connection.wake(&mut self.effects);
                }
            }
        }
    }
}
