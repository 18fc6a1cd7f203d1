//! Follows the store's feed for many streams of watches, and wakes only the streams that have events.
//!
//! Events are never queued. The hub notes for each watch the first and the last revision that it has
//! yet to receive. A stream reads those revisions from the [`Feed`], as fast as its client reads.
//!
//! synod's own protocol and the etcd API are served by different threads. Each of them runs a
//! [`Hub`], so that an event passes through no further thread.

mod index;
mod intervals;
mod overlap;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use prometheus_client::metrics::gauge::Gauge;
use synod_io::sync::lock;
use synod_kv_core::message::{Revision, Span};
use tokio::sync::Notify;
use tokio::task::yield_now;

use crate::feed::{Compacted, Feed};
use index::Index;
pub use overlap::{ByKey, shared_revisions};

/// Number of streams that are woken before other tasks get a turn.
const WAKE_BATCH: usize = 32;

type StreamId = u64;

pub type WatchId = i64;

/// An inclusive range of revisions that has events for a watch.
#[derive(Clone, Copy)]
pub struct Revisions {
    /// The revision of the first event. It may precede the start of the watch.
    pub first: Revision,
    pub last: Revision,
}

/// Finds the watches that new events concern. Clones refer to the same hub.
#[derive(Clone)]
pub struct Hub(Arc<Shared>);

struct Shared {
    feed: Arc<Feed>,
    watches: Gauge,
    /// Wakes the hub, which does not follow the feed while there are no streams.
    subscribed: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The revision up to which all events have been noted in the inboxes.
    through: Revision,
    index: Index<(StreamId, WatchId)>,
    inboxes: BTreeMap<StreamId, Inbox>,
    /// The streams that wait for `through` to reach a revision.
    waiting: BTreeSet<(Revision, StreamId)>,
    next_id: StreamId,
}

#[derive(Default)]
struct Inbox {
    watches: BTreeMap<WatchId, Span>,
    pending: BTreeMap<WatchId, Revisions>,
    changed: Arc<Notify>,
}

impl Inbox {
    /// Notes events of a watch. Adds the stream to `wake` if it had none pending.
    fn note(&mut self, id: WatchId, revisions: Revisions, wake: &mut Vec<Arc<Notify>>) {
        if self.pending.is_empty() {
            wake.push(self.changed.clone());
        }
        self.pending.entry(id).or_insert(revisions).last = revisions.last;
    }
}

impl Hub {
    /// Creates a hub that counts its open watches in `watches`. The caller must [run](Self::run) it.
    pub fn new(feed: Arc<Feed>, watches: Gauge) -> Self {
        Self(Arc::new(Shared { feed, watches, subscribed: Notify::new(), state: Mutex::default() }))
    }

    pub(crate) fn feed(&self) -> &Arc<Feed> {
        &self.0.feed
    }

    /// Adds a stream without watches.
    pub fn subscribe(&self) -> Subscription {
        let mut state = lock(&self.0.state);
        if state.inboxes.is_empty() {
            state.through = self.0.feed.revision();
            self.0.subscribed.notify_one();
        }
        state.next_id += 1;
        let id = state.next_id;
        let changed = state.inboxes.entry(id).or_default().changed.clone();
        Subscription { hub: self.0.clone(), id, changed, waits_for: 0 }
    }

    /// Follows the feed. Never returns.
    pub async fn run(&self) {
        let Shared { feed, subscribed, state, .. } = &*self.0;
        let mut published = feed.follow();
        loop {
            let newest = *published.borrow_and_update();
            let (is_idle, through) = {
                let state = lock(state);
                (state.inboxes.is_empty(), state.through)
            };
            if is_idle {
                subscribed.notified().await;
            } else if newest <= through {
                published.changed().await.expect("the hub holds the feed");
            } else {
                let wake = lock(state).advance(feed);
                // While this loop runs, new events accumulate and later share responses.
                for streams in wake.chunks(WAKE_BATCH) {
                    streams.iter().for_each(|stream| stream.notify_one());
                    yield_now().await;
                }
                tokio::task::coop::consume_budget().await;
            }
        }
    }
}

#[cfg(test)]
impl Hub {
    /// Notes all published events, for tests without a task that runs the hub.
    pub(crate) fn catch_up(&self) {
        let mut state = lock(&self.0.state);
        while state.through < self.0.feed.revision() {
            state.advance(&self.0.feed).iter().for_each(|stream| stream.notify_one());
        }
    }
}

impl State {
    /// Notes the next batch of events. Returns the streams to wake.
    fn advance(&mut self, feed: &Feed) -> Vec<Arc<Notify>> {
        let Self { through, index, inboxes, waiting, .. } = self;
        let mut wake = Vec::new();
        match feed.read(*through, feed.revision()) {
            Ok(batch) => {
                index.find(batch.iter(), |(stream, id), revisions| {
                    let inbox = inboxes.get_mut(&stream).expect("indexed watches have a stream");
                    inbox.note(id, revisions, &mut wake);
                });
                *through = batch.through();
            }
            // Events were lost, as when a snapshot is installed. Each watch finds that out itself.
            Err(Compacted(compacted)) => {
                let lost = Revisions { first: *through + 1, last: compacted };
                for inbox in inboxes.values_mut() {
                    let ids = Vec::from_iter(inbox.watches.keys().copied());
                    ids.into_iter().for_each(|id| inbox.note(id, lost, &mut wake));
                }
                *through = compacted;
            }
        }
        while let Some((_, stream)) = waiting.first().filter(|(at, _)| at <= through) {
            wake.push(inboxes[stream].changed.clone());
            waiting.pop_first();
        }
        wake
    }
}

/// The watches of one stream. Dropping it removes them.
pub struct Subscription {
    hub: Arc<Shared>,
    id: StreamId,
    changed: Arc<Notify>,
    /// The revision of the latest [`wake_at`](Self::wake_at).
    waits_for: Revision,
}

impl Subscription {
    /// Adds a watch that starts at revision `start`.
    pub fn add(&self, id: WatchId, keys: &Span, start: Revision) {
        let state = &mut *lock(&self.hub.state);
        // A store that has replaced a rejected one may be at a lower revision. No older watch is live.
        state.through = state.through.min(self.hub.feed.readable_revision());

        state.index.insert(keys, (self.id, id));
        let inbox = state.inboxes.entry(self.id).or_default();
        inbox.watches.insert(id, keys.clone());
        if start <= state.through {
            inbox.pending.insert(id, Revisions { first: start, last: state.through });
        }
        self.hub.watches.inc();
    }

    /// Removes a watch, with its pending revisions.
    pub fn remove(&self, id: WatchId) {
        let state = &mut *lock(&self.hub.state);
        let inbox = state.inboxes.entry(self.id).or_default();
        inbox.pending.remove(&id);
        if let Some(keys) = inbox.watches.remove(&id) {
            state.index.remove(&keys, (self.id, id));
            self.hub.watches.dec();
        }
    }

    /// Takes the pending revisions of all watches. They cover all events up to the returned
    /// revision, and none beyond.
    pub fn take(&self) -> (Revision, BTreeMap<WatchId, Revisions>) {
        let mut state = lock(&self.hub.state);
        (state.through, std::mem::take(&mut state.inboxes.entry(self.id).or_default().pending))
    }

    /// Makes [`changed`](Self::changed) return once the hub has reached `revision`.
    pub fn wake_at(&mut self, revision: Revision) {
        let mut state = lock(&self.hub.state);
        state.waiting.remove(&(self.waits_for, self.id));
        self.waits_for = revision;
        if state.through < revision {
            state.waiting.insert((revision, self.id));
        } else {
            self.changed.notify_one();
        }
    }

    /// Waits until a watch has pending revisions. Cancel safe.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let state = &mut *lock(&self.hub.state);
        state.waiting.remove(&(self.waits_for, self.id));
        for (id, keys) in state.inboxes.remove(&self.id).unwrap_or_default().watches {
            state.index.remove(&keys, (self.id, id));
            self.hub.watches.dec();
        }
    }
}
