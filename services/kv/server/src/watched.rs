//! The store as a node runs it. After every batch of commands, it publishes the new events for
//! watches.
//!
//! Next: [`Feed`], which holds the published events.

use std::sync::Arc;

use bytes::Bytes;
use synod_consensus::{Index, RestoreError, StateMachine};
use synod_kv::Store;
use synod_kv::message::{Answer, Query, Response};
use synod_lifecycle::ClusterState;
use tokio::sync::watch;

use crate::feed::Feed;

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

    /// The feed to which events are published.
    #[must_use]
    pub fn feed(&self) -> Arc<Feed> {
        self.feed.clone()
    }

    /// Follows the cluster's state as this node applies it.
    #[must_use]
    pub fn cluster(&self) -> watch::Receiver<ClusterState> {
        self.cluster.subscribe()
    }
}

impl StateMachine for Watched {
    type Response = Response;
    type Query = Query;
    type Answer = Answer;
    type Frozen = Store;

    fn apply(&mut self, index: Index, command: &[u8]) -> Response {
        self.store.apply(index, command)
    }

    fn is_brief(&self, command: &[u8]) -> bool {
        self.store.is_brief(command)
    }

    fn is_brief_query(&self, query: &Query) -> bool {
        self.store.is_brief_query(query)
    }

    fn settle(&mut self) {
        self.feed.publish(&self.store);
        if *self.cluster.borrow() != *self.store.cluster() {
            self.cluster.send_replace(self.store.cluster().clone());
        }
    }

    fn read(&self, query: &Query) -> Answer {
        self.store.read(query)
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
}
