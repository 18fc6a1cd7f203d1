//! The store as a node runs it. After every batch of commands, it publishes the new events for
//! watches.
//!
//! Next: [`Feed`], which holds the published events.

use std::sync::Arc;

use bytes::Bytes;
use synod_consensus::{Index, RestoreError, StateMachine};
use synod_kv_core::message::{Answer, Query, Response, Revision, Span};
use synod_kv_core::mvcc::{Done, Error, Output, Range, Read, Reply};
use synod_kv_core::wire::is_compaction;
use synod_kv_core::{LeaseRequest, Store};
use synod_lifecycle::ClusterState;
use tokio::sync::watch;

use crate::feed::Feed;

/// Maximum number of keys and events that a read examines on the apply thread.
pub(crate) const MAX_INLINE_KEYS: usize = 1_200;

/// A read of [`Watched`].
#[derive(Clone, Debug)]
pub enum Question {
    /// A read of the current keys, without their leases.
    Plain(Query),
    /// A read with leases and revisions.
    Mvcc(Arc<Read>),
    /// A request to the leader's timers of leases. It fails if they do not answer it.
    Timers(LeaseRequest),
}

#[derive(Clone, Debug)]
pub enum Answered {
    Plain(Answer),
    /// The store's revision, and the result of the read.
    Mvcc(Revision, Reply),
    /// The read would delay writes. Evaluate it on a frozen copy of this node's state.
    Long(Arc<Read>),
}

/// A store with a feed. The store's state does not depend on the feed.
#[derive(Debug, Default)]
pub struct Watched {
    store: Store,
    feed: Arc<Feed>,
    cluster: watch::Sender<ClusterState>,
}

impl Watched {
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    pub fn feed(&self) -> Arc<Feed> {
        self.feed.clone()
    }

    /// Follows the cluster's state as this node applies it.
    pub fn cluster(&self) -> watch::Receiver<ClusterState> {
        self.cluster.subscribe()
    }

    fn publish_cluster(&self) {
        if *self.cluster.borrow() != *self.store.cluster() {
            self.cluster.send_replace(self.store.cluster().clone());
        }
    }
}

impl StateMachine for Watched {
    type Response = Response;
    type Query = Question;
    type Answer = Answered;
    type Frozen = Store;

    fn apply(&mut self, index: Index, command: &[u8]) -> Response {
        if is_compaction(command) {
            self.feed.hold(&self.store);
        }
        let compacted = self.store.compacted();
        let response = self.store.apply(index, command);
        if self.store.compacted() != compacted {
            let dropped = self.store.take_dropped_events();
            self.feed.hold_dropped(&self.store, compacted, &dropped);
        }

        // A response may reach its caller before `settle`, and the caller may then read these.
        self.feed.note_applied(self.store.revision());
        if let Response::Mvcc(Ok(Done { output: Output::Empty, .. })) = response {
            self.feed.publish(&self.store);
        }
        response
    }

    fn is_brief(&self, command: &[u8]) -> bool {
        self.store.is_brief(command)
    }

    fn is_brief_query(&self, question: &Question) -> bool {
        match question {
            Question::Plain(query) => self.store.is_brief_query(query),
            Question::Mvcc(read) => {
                matches!(**read, Read::Range(Range { keys: Span::One(_), revision: 0, .. }))
            }
            Question::Timers(_) => true,
        }
    }

    fn memory_bytes(&self) -> usize {
        self.store.memory_bytes()
    }

    fn growth_bytes(&self, command: &[u8]) -> usize {
        self.store.growth_bytes(command)
    }

    fn settle(&mut self) {
        self.feed.publish(&self.store);
        self.publish_cluster();
    }

    fn read(&self, question: &Question) -> Answered {
        // A snapshot may have been installed since the last command.
        self.feed.note_applied(self.store.revision());
        match question {
            Question::Plain(query) => Answered::Plain(self.store.read(query)),
            Question::Mvcc(read) => match self.store.evaluate_within(read, MAX_INLINE_KEYS) {
                Err(Error::TooExpensive) => Answered::Long(read.clone()),
                reply => Answered::Mvcc(self.store.revision(), reply),
            },
            Question::Timers(_) => Answered::Mvcc(self.store.revision(), Err(Error::LeaseNotFound)),
        }
    }

    fn uses_disk_reserve(command: &[u8]) -> bool {
        <Store>::uses_disk_reserve(command)
    }

    fn freeze(&self) -> Store {
        self.store.freeze()
    }

    fn chunks(frozen: &Store) -> impl Iterator<Item = Bytes> {
        Store::chunks(frozen)
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let (feed, cluster) = (self.feed.clone(), self.cluster.clone());
        Ok(Self { store: self.store.restore(chunks)?, feed, cluster })
    }

    fn digest_version(&self) -> Option<u64> {
        self.store.digest_version()
    }

    fn rejected(&mut self) {
        self.feed.reject();
    }

    /// The other services need the feature level, and a replay may not have settled yet.
    fn stopped(&mut self) {
        self.publish_cluster();
    }

    fn installed(&mut self) {
        self.feed.rebuild_if_rejected(&self.store);
    }
}
