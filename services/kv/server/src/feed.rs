//! The node's recent events, for all watches. The apply thread publishes them, and each connection
//! reads at its own pace.
//!
//! The feed is the store's history ([`synod_kv_core`]), split into immutable blocks of whole revisions.
//! A reader holds the lock only to fetch one block by revision, never while it encodes or sends. A
//! slow reader therefore blocks neither the apply thread nor other readers. A reader that falls
//! behind the retained history gets [`Compacted`].
//!
//! Each event is encoded once, on first use, and shared by all readers.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;
use synod_codec::encode;
use synod_kv_core::Store;
use synod_kv_core::message::{Event, Revision};
use synod_kv_core::mvcc::Settings;
use synod_lifecycle::FeatureLevel;
use tokio::sync::{Semaphore, watch};

use crate::admission::MAX_WORK_IN_FLIGHT;
use crate::memory::Sizes;

/// Number of events at which a block accepts no more revisions.
const FULL_BLOCK_EVENTS: usize = 256;
/// Size at which a block accepts no more revisions, and a reader gets no further block.
const FULL_BLOCK_BYTES: usize = 256 << 10;
/// Time for which readers can still fetch recent events that have left the history.
const COMPACTION_GRACE: Duration = Duration::from_secs(1);
/// Number of compacted events above which a thread of its own frees them, so that writes go on.
const MAX_INLINE_RELEASE_EVENTS: usize = 10_000;
/// Maximum number of long reads that run at once, each on a frozen copy of the store.
const MAX_SCANS: usize = 4;

/// The events that the node's store remembers.
#[derive(Debug)]
pub struct Feed {
    shown: Mutex<Shown>,
    newest: watch::Sender<Revision>,
    /// Signals that the store was found to differ from those of the other nodes.
    rejections: watch::Sender<()>,
    /// Whether the blocks were built from a store that was rejected.
    is_rejected: AtomicBool,
    sessions: AtomicUsize,
    /// The number of sessions that this node closed because too many were open.
    pub(crate) evicted_sessions: Counter,
    /// The number of events that the size limit has removed from the history.
    pub(crate) dropped_events: Counter,
    /// The store's revision after the last command, which may not be published yet.
    applied_revision: AtomicU64,
    is_etcd_enabled: AtomicBool,
    /// Whether the feature level lets the leader renew leases in its memory.
    renews_in_memory: AtomicBool,
    /// The permits of long reads.
    pub(crate) scans: Arc<Semaphore>,
    /// The permits of long writes, one for each examined key.
    pub(crate) work: Arc<Semaphore>,
    pub(crate) sizes: Sizes,
}

#[derive(Debug, Default)]
struct Shown {
    /// The store's last compacted revision.
    compacted: Revision,
    /// For each recent compaction: the end of its grace, and `compacted` before it.
    holds: VecDeque<(Instant, Revision)>,
    revision: Revision,
    blocks: VecDeque<Arc<Block>>,
    settings: Arc<Settings>,
}

impl Shown {
    /// The revision after which all events can be read.
    fn floor(&self) -> Revision {
        self.holds.front().map_or(self.compacted, |(_, revision)| *revision)
    }
}

/// Consecutive events of whole revisions, for one reader. There may be none.
#[derive(Debug)]
pub struct Events {
    blocks: Vec<Arc<Block>>,
    after: Revision,
    through: Revision,
}

impl Events {
    /// The events in order.
    pub fn iter(&self) -> impl Iterator<Item = &Event> + Clone + Send {
        self.shared().map(|shared| &shared.event)
    }

    pub(crate) fn shared(&self) -> impl Iterator<Item = &Shared> + Clone + Send {
        let events = self.blocks.iter().flat_map(|block| block.after(self.after));
        events.take_while(|shared| shared.event.revision() <= self.through)
    }

    /// The revision up to which the events are complete.
    pub fn through(&self) -> Revision {
        self.through
    }
}

/// Consecutive events of whole revisions; at least one.
#[derive(Debug)]
struct Block {
    events: Box<[Shared]>,
    size_bytes: usize,
}

/// An event that all readers share, with its encoding.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) event: Event,
    encoded: OnceLock<Encoded>,
}

/// An encoded event. The previous entry comes last, from offset `before`.
#[derive(Debug)]
struct Encoded {
    bytes: Box<[u8]>,
    before: usize,
}

/// Events that the reader has not read are compacted, up to this revision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compacted(pub Revision);

impl Default for Feed {
    fn default() -> Self {
        Self {
            shown: Mutex::default(),
            newest: watch::Sender::new(0),
            rejections: watch::Sender::default(),
            is_rejected: AtomicBool::new(false),
            sessions: AtomicUsize::new(0),
            evicted_sessions: Counter::default(),
            dropped_events: Counter::default(),
            applied_revision: AtomicU64::new(0),
            is_etcd_enabled: AtomicBool::new(false),
            renews_in_memory: AtomicBool::new(false),
            scans: Arc::new(Semaphore::new(MAX_SCANS)),
            work: Arc::new(Semaphore::new(MAX_WORK_IN_FLIGHT)),
            sizes: Sizes::default(),
        }
    }
}

impl Feed {
    /// The number of open sessions at the last `publish`.
    pub(crate) fn sessions(&self) -> usize {
        self.sessions.load(Ordering::Relaxed)
    }

    pub(crate) fn note_applied(&self, revision: Revision) {
        self.applied_revision.store(revision, Ordering::Release);
    }

    pub(crate) fn applied_revision(&self) -> Revision {
        self.applied_revision.load(Ordering::Acquire)
    }

    pub(crate) fn is_etcd_enabled(&self) -> bool {
        self.is_etcd_enabled.load(Ordering::Acquire)
    }

    pub(crate) fn renews_in_memory(&self) -> bool {
        self.renews_in_memory.load(Ordering::Relaxed)
    }

    pub(crate) fn settings(&self) -> Arc<Settings> {
        self.lock().settings.clone()
    }

    /// Keeps the events of `store` for a moment although it is about to be compacted, so that a
    /// compaction at the newest revision does not end the watches that keep up.
    pub(crate) fn hold(&self, store: &Store) {
        self.publish(store);
        self.lock().holds.push_back((Instant::now() + COMPACTION_GRACE, store.compacted()));
    }

    /// Like [`hold`](Self::hold), for the events after revision `after` that the size limit has just
    /// removed. One large write can remove the whole history, including its own events.
    pub(crate) fn hold_dropped(&self, store: &Store, after: Revision, dropped: &[Event]) {
        self.dropped_events.inc_by(dropped.len() as u64);
        let mut shown = self.lock();

        // Steady writes remove only events that are old. Holding those would just cost memory.
        let dropped_bytes: usize = dropped.iter().map(Event::size_bytes).sum();
        let are_recent =
            store.compacted() > shown.revision || dropped_bytes > store.history_bytes();
        // After a snapshot, the feed lacks earlier events too, and `publish` rebuilds it.
        if dropped.is_empty() || !are_recent || shown.revision < after {
            return;
        }

        let published = shown.revision;
        let mut events =
            dropped.iter().skip_while(|event| event.revision() <= published).peekable();
        while events.peek().is_some() {
            shown.blocks.push_back(Arc::new(Block::of(&mut events)));
        }
        shown.revision = published.max(store.compacted());
        shown.holds.push_back((Instant::now() + COMPACTION_GRACE, after));
        drop(shown);
        self.publish(store);
    }

    /// The store's last compacted revision. A new watch must start after it, although
    /// [`read`](Self::read) may still return older events for a second.
    pub fn compacted(&self) -> Revision {
        self.lock().compacted
    }

    /// Publishes the events of `store` since the last call. If a snapshot restore left a gap,
    /// replaces the feed with the store's whole history.
    pub(crate) fn publish(&self, store: &Store) {
        self.sessions.store(store.sessions(), Ordering::Relaxed);
        self.sizes.update(store);
        self.renews_in_memory.store(store.cluster().level >= FeatureLevel::APPS, Ordering::Relaxed);
        let revision = store.revision();
        self.note_applied(revision);
        let mut shown = self.lock();
        if !Arc::ptr_eq(&shown.settings, store.settings()) {
            shown.settings = store.settings().clone();
            self.is_etcd_enabled.store(shown.settings.is_etcd_enabled, Ordering::Release);
        }
        if (revision, store.compacted()) == (shown.revision, shown.compacted) {
            return;
        }
        shown.compacted = store.compacted();
        let begin = shown.revision.max(store.compacted());
        if begin > shown.revision {
            shown.blocks.clear();
            shown.holds.clear();
        }
        let mut events = store.events_after(begin).peekable();
        while events.peek().is_some() {
            shown.blocks.push_back(Arc::new(Block::of(&mut events)));
        }
        shown.revision = revision;
        release(shown);
        self.newest.send_replace(revision);
    }

    /// Ends all watches, because the store differs from those of the other nodes.
    pub(crate) fn reject(&self) {
        self.is_rejected.store(true, Ordering::Relaxed);
        self.rejections.send_replace(());
    }

    /// Changes when the store is found to differ. Every watch must then end as compacted: no event
    /// corrects a wrong value that its client has read, so the client must read its keys again.
    pub fn rejections(&self) -> watch::Receiver<()> {
        self.rejections.subscribe()
    }

    /// Replaces the events of a rejected store by those of `store`, which has taken its place.
    pub(crate) fn rebuild_if_rejected(&self, store: &Store) {
        if !self.is_rejected.swap(false, Ordering::Relaxed) {
            return;
        }
        let mut blocks = VecDeque::new();
        let mut events = store.events_after(store.compacted()).peekable();
        while events.peek().is_some() {
            blocks.push_back(Arc::new(Block::of(&mut events)));
        }

        // The old blocks are freed outside the lock.
        let mut shown = self.lock();
        std::mem::swap(&mut shown.blocks, &mut blocks);
        shown.holds.clear();
        shown.compacted = store.compacted();
        shown.revision = store.revision();
        drop(shown);
        self.newest.send_replace(store.revision());
    }

    /// Frees the compacted events whose grace has ended, also while nothing is written.
    pub(crate) fn release(&self) {
        release(self.lock());
    }

    /// The last published revision.
    pub fn revision(&self) -> Revision {
        *self.newest.borrow()
    }

    /// Follows the newest revision.
    pub fn follow(&self) -> watch::Receiver<Revision> {
        self.newest.subscribe()
    }

    /// The last revision that can be read. [`revision`](Self::revision) may lag behind it briefly.
    pub(crate) fn readable_revision(&self) -> Revision {
        self.lock().revision
    }

    /// Whether all events after revision `after` can still be read.
    pub fn retains(&self, after: Revision) -> bool {
        after >= self.lock().floor()
    }

    /// Reads some revisions after `after`, and none beyond `last`.
    ///
    /// Small blocks are read together. A store with few writers publishes each event alone, and a
    /// reader with many watches that took them one at a time would never catch up.
    /// Fails with [`Compacted`] if some of the events are no longer retained. `last` must have been published.
    pub fn read(&self, after: Revision, last: Revision) -> Result<Events, Compacted> {
        let mut events = Events { blocks: Vec::new(), after, through: after };
        let mut size_bytes = 0;
        while events.through < last && size_bytes < FULL_BLOCK_BYTES {
            // The lock is taken for each block, so that the apply thread never waits for long.
            let shown = self.lock();
            if events.through < shown.floor() {
                return Err(Compacted(shown.compacted));
            }
            // The reader has `last` from a store that was rejected and replaced.
            if events.through >= shown.revision {
                return Err(Compacted(shown.revision));
            }

            let position = shown.blocks.partition_point(|block| block.last() <= events.through);
            let block = shown.blocks.get(position);
            events.through = block.map_or(shown.revision, |block| block.last()).min(last);
            size_bytes += block.map_or(0, |block| block.size_bytes);
            events.blocks.extend(block.cloned());
        }
        Ok(events)
    }

    fn lock(&self) -> MutexGuard<'_, Shown> {
        // Watches only read, and a panic while the store publishes stops the service and ends them.
        self.shown.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Drops the blocks that no reader may fetch any more.
fn release(mut shown: MutexGuard<'_, Shown>) {
    while shown.holds.pop_front_if(|(end, _)| *end <= Instant::now()).is_some() {}
    let (floor, mut gone) = (shown.floor(), Vec::new());
    while let Some(block) = shown.blocks.pop_front_if(|block| block.last() <= floor) {
        gone.push(block);
    }
    // Free the blocks outside the lock, so that readers do not wait.
    drop(shown);
    if gone.iter().map(|block| block.events.len()).sum::<usize>() > MAX_INLINE_RELEASE_EVENTS {
        // If no thread can be started, this one frees them.
        thread::Builder::new().name("synod-compact".into()).spawn(move || drop(gone)).ok();
    }
}

impl Block {
    /// As many of the next events as a block takes.
    fn of<'a>(events: &mut std::iter::Peekable<impl Iterator<Item = &'a Event>>) -> Self {
        let (mut block, mut bytes, mut revision) = (Vec::new(), 0, None);
        while let Some(event) = events.next_if(|event| {
            let is_full = block.len() >= FULL_BLOCK_EVENTS || bytes >= FULL_BLOCK_BYTES;
            !is_full || Some(event.revision()) == revision
        }) {
            revision = Some(event.revision());
            bytes += event.size_bytes();
            block.push(Shared { event: event.clone(), encoded: OnceLock::new() });
        }
        Self { events: block.into(), size_bytes: bytes }
    }

    fn last(&self) -> Revision {
        self.events.last().map_or(0, |last| last.event.revision())
    }

    fn after(&self, after: Revision) -> &[Shared] {
        let position = self.events.partition_point(|shared| shared.event.revision() <= after);
        &self.events[position..]
    }
}

impl Shared {
    /// Writes the encoded event, including the previous entry if `prev` is set.
    pub(crate) fn write(&self, prev: bool, out: &mut Vec<u8>) {
        /// The encoding of an absent previous entry.
        const NOTHING: u8 = 0;
        let Encoded { bytes, before } = self.encoded.get_or_init(|| {
            let mut bytes = Vec::new();
            encode(&self.event.without_prev(), &mut bytes);
            let before = bytes.len() - 1;
            bytes.truncate(before);
            encode(&self.event.prev(), &mut bytes);
            Encoded { bytes: bytes.into(), before }
        });
        if prev {
            out.extend_from_slice(bytes);
        } else {
            out.extend_from_slice(&bytes[..*before]);
            out.push(NOTHING);
        }
    }
}

#[cfg(test)]
mod tests;
