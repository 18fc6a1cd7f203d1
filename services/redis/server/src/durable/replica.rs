//! The server as the log's state machine.
//!
//! The log calls `apply` on every node, once a majority has the entry on disk. Next:
//! `server/log.rs` of [`synod_redis_durable`].

use std::sync::Arc;

use bytes::Bytes;
use synod_consensus::{Index, Outcome, Refusal, RestoreError, StateMachine};
use synod_engine::NodeId;
use synod_io::sync::inspect;
use synod_redis_durable::{DigestId, DigestStep, Fate, Server, SnapshotId, State, Ticket};
use synod_runtime::Reply;
use tokio::sync::oneshot;

use super::node::{Node, Report};
use super::settings::Settings;

/// The receiver of an outcome.
pub(super) enum Waiter {
    Server(Arc<Node>, Ticket),
    /// Learns whether a read or an operation has succeeded.
    Task(oneshot::Sender<bool>),
}

impl Reply<Replica> for Waiter {
    fn written(self, outcome: Outcome<()>) {
        let fate = match outcome {
            Outcome::Done(()) => Fate::Applied,
            Outcome::Unknown => Fate::Unknown,
            Outcome::Refused(Refusal::DiskFull { .. }) => Fate::DiskFull,
            Outcome::Refused(_) => Fate::Refused,
        };
        if let Self::Server(node, ticket) = self {
            node.report(Report::Proposed(ticket, fate));
        }
    }

    fn read(self, outcome: Outcome<()>) {
        let has_succeeded = matches!(outcome, Outcome::Done(()));
        match self {
            Self::Server(node, ticket) => node.report(Report::Confirmed(ticket, has_succeeded)),
            // The task may have given up.
            Self::Task(sender) => drop(sender.send(has_succeeded)),
        }
    }

    fn operated(self, outcome: Outcome<()>) {
        self.read(outcome);
    }
}

pub(super) struct Replica {
    node: Arc<Node>,
    /// The state of a snapshot, until it is installed.
    restored: Option<State>,
    /// Whether a change has left work for the data thread. Most entries leave none on a follower.
    has_outputs: bool,
}

impl Replica {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, restored: None, has_outputs: false }
    }

    fn change<T>(&mut self, change: impl FnOnce(&mut Server) -> T) -> T {
        let server = &mut self.node.lock().server;
        let result = change(server);
        self.node.figures.update(server.state());
        self.has_outputs |= server.may_have_outputs();
        result
    }
}

/// A replica without clients, for backups.
impl Default for Replica {
    fn default() -> Self {
        Self::new(Node::new(NodeId(0), 0, Settings::default()))
    }
}

/// Reads a snapshot from the running server.
struct Chunks(Arc<Node>, SnapshotId);

impl Iterator for Chunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        inspect(self.0.lock(), |inner| inner.server.next_chunk(self.1, usize::MAX))
    }
}

impl Drop for Chunks {
    fn drop(&mut self) {
        if !self.0.is_stopped() {
            self.0.lock().server.end_snapshot(self.1);
        }
    }
}

/// The running server, with the digest that was begun in it, if any.
pub(super) struct Frozen(pub(super) Arc<Node>, pub(super) Option<DigestId>);

impl Drop for Frozen {
    fn drop(&mut self) {
        if let Some(id) = self.1.filter(|_| !self.0.is_stopped()) {
            self.0.lock().server.end_digest(id);
        }
    }
}

impl StateMachine for Replica {
    type Response = ();
    type Query = ();
    type Answer = ();
    /// The keys are not copied. A snapshot is taken while it is read, and so has later batches than
    /// its index names. The state ignores their entries.
    type Frozen = Frozen;

    fn apply(&mut self, index: Index, entry: &[u8]) {
        // A node that skipped a committed entry would serve other keys than the rest, so it stops.
        // It does so under the lock, because a part of the entry may be applied.
        self.change(|server| {
            let applied = server.apply(index.0, entry);
            applied.expect("this version can read the log of the service `redis`");
        });
    }

    /// The leader has refused the commands that add data, which the pieces of a batch no longer show.
    fn uses_disk_reserve(_: &[u8]) -> bool {
        true
    }

    fn is_brief_query(&self, (): &()) -> bool {
        true
    }

    fn memory_bytes(&self) -> usize {
        self.node.figures.memory().0 as usize
    }

    fn settle(&mut self) {
        // The log calls this after a run of entries, which then costs one signal between threads.
        if std::mem::take(&mut self.has_outputs) {
            self.node.has_work.notify_one();
        }
    }

    /// A read has no result. Its success shows that this node has applied every committed batch.
    fn read(&self, (): &()) {}

    fn freeze(&self) -> Frozen {
        Frozen(self.node.clone(), None)
    }

    fn chunks(Frozen(node, _): &Frozen) -> impl Iterator<Item = Bytes> {
        let id = node.lock().server.begin_snapshot();
        Chunks(node.clone(), id)
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let seed = self.node.lock().server.config().hash_seed;
        let state =
            State::restore(seed, chunks).map_err(|error| RestoreError(error.to_string()))?;
        Ok(Self { node: self.node.clone(), restored: Some(state), has_outputs: false })
    }

    fn installed(&mut self) {
        // The old state is freed outside the lock.
        drop(self.restored.take().map(|state| self.change(|server| server.install(state))));
    }

    fn digest_version(&self) -> Option<u64> {
        Some(1)
    }

    fn freeze_for_digest(&self, index: Index) -> Option<Frozen> {
        let id = self.node.lock().server.begin_digest(index.0)?;
        Some(Frozen(self.node.clone(), Some(id)))
    }

    fn digest_chunks(Frozen(node, id): &Frozen) -> impl Iterator<Item = Option<Bytes>> {
        let id = id.expect("the state was frozen for a digest");
        std::iter::from_fn(move || {
            match inspect(node.lock(), |inner| inner.server.step_digest(id)) {
                DigestStep::Bytes(bytes) => Some(Some(bytes)),
                DigestStep::Abandoned => Some(None),
                DigestStep::Done => None,
            }
        })
    }
}
