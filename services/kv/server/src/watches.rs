//! The watches of one connection, and the delivery of their events.
//!
//! Watches at the same revision advance as a group: each event is looked up among their keys once,
//! whatever their number. A watch that starts at an earlier revision catches up separately, then
//! joins the group. Events are not buffered. They are taken from the [`Feed`] one block at a time,
//! when there is room to send them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use synod_http::Denial;
use synod_kv_core::limits::MAX_KEY_BYTES;
use synod_kv_core::message::{Event, Revision, Span};
use synod_kv_core::wire::{
    Ended, Filter, MAX_EVENTS_BYTES, Watch, WatchMessage, write_events, write_progress,
    write_watch_message,
};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Limits;
use crate::feed::{Block, Compacted, Feed, Shared};

/// Maximum blocks processed per turn, before yielding to other tasks.
const MAX_BLOCKS: usize = 64;
/// Bytes written per turn, after which the connection yields to other tasks.
const MAX_TOLD_BYTES: usize = 256 << 10;
/// Bytes of one block for all watches of the group, beyond which watches get it one at a time.
const MAX_GROUP_BYTES: usize = 8 << 20;
/// A watch's own share of the bound on their bytes, besides its keys.
const WATCH_BYTES: usize = 128;

/// All watches of one connection.
#[derive(Debug)]
pub(crate) struct Watches {
    feed: Arc<Feed>,
    newest: watch::Receiver<Revision>,
    rejections: watch::Receiver<()>,
    limits: Limits,
    watches: BTreeMap<u64, Subscription>,
    bytes: usize,
    /// The watches that advance as a group, indexed by key.
    together: Together,
    /// The watches that are catching up, each with its last delivered revision.
    behind: VecDeque<(u64, Revision)>,
    /// Time and revision of the last progress notification.
    progress: (Instant, Revision),
    /// Whether more events may be ready to send.
    is_behind: bool,
}

/// One watch.
#[derive(Debug)]
struct Subscription {
    keys: Span,
    from: Revision,
    filter: Filter,
    prev: bool,
}

/// Watches that have received all events up to the same revision.
#[derive(Debug, Default)]
struct Together {
    through: Revision,
    of_one: BTreeMap<Bytes, Vec<u64>>,
    of_ranges: Vec<u64>,
}

impl Watches {
    pub(crate) fn new(feed: Arc<Feed>, limits: Limits) -> Self {
        Self {
            newest: feed.follow(),
            rejections: feed.rejections(),
            progress: (Instant::now(), feed.revision()),
            feed,
            limits,
            watches: BTreeMap::new(),
            bytes: 0,
            together: Together::default(),
            behind: VecDeque::new(),
            is_behind: false,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.bytes
    }

    /// Starts a watch, or writes the reason for refusing it.
    pub(crate) fn begin(&mut self, id: u64, watch: Watch, out: &mut Vec<u8>) {
        let Watch { keys, from, seen, filter, prev } = watch;
        let revision = self.feed.revision();
        let from = from.unwrap_or_else(|| revision.max(seen).saturating_add(1)).max(1);
        let after = from - 1;
        let is_range = matches!(keys, Span::Range { .. });
        let bytes = WATCH_BYTES + size_bytes(&keys);
        let ended = if self.watches.contains_key(&id) {
            Ended::BadRequest("the id of the watch is in use".into())
        } else if !is_possible(&keys) {
            Ended::BadRequest("a key has 1 to 4096 bytes".into())
        } else if self.bytes + bytes > self.limits.max_watch_bytes
            || is_range && self.ranges() >= self.limits.max_range_watches
        {
            Ended::TooMany
        } else if after < self.feed.compacted() {
            Ended::Compacted { compacted: self.feed.compacted() }
        } else {
            if self.is_empty() {
                self.rejections.mark_unchanged();
                self.together.through = revision;
                self.progress = (Instant::now(), revision);
            }
            self.bytes += bytes;
            self.watches.insert(id, Subscription { keys, from, filter, prev });
            write_watch_message(id, &WatchMessage::Begun { from }, out);
            if after < self.together.through {
                self.behind.push_back((id, after));
                self.is_behind = true;
            } else {
                self.join(id);
            }
            return;
        };
        write_watch_message(id, &WatchMessage::Ended(ended), out);
    }

    /// Ends a watch that the client does not want any more, if there is one.
    pub(crate) fn cancel(&mut self, id: u64, out: &mut Vec<u8>) {
        self.end(id, Ended::Cancelled, out);
    }

    /// Ends the watches whose keys fail the permission check `may`.
    pub(crate) fn retain(&mut self, may: impl Fn(&Span) -> Result<(), Denial>, out: &mut Vec<u8>) {
        let denied = self
            .watches
            .iter()
            .filter_map(|(id, subscription)| Some((*id, may(&subscription.keys).err()?)));
        for (id, denial) in denied.collect::<Vec<_>>() {
            self.end(id, Ended::BadRequest(denial.to_string()), out);
        }
    }

    /// Waits until there may be something to send.
    pub(crate) async fn filled(&mut self) {
        if self.is_behind {
            return tokio::task::yield_now().await;
        }
        let due = self.progress.0 + Duration::from_millis(self.limits.watch_progress_ms);
        let is_news = self.together.through > self.progress.1;
        tokio::select! {
            // The feed lives as long as its watches.
            changed = self.newest.changed() => changed.unwrap_or(()),
            () = tokio::time::sleep_until(due), if is_news => {}
        }
    }

    /// Writes pending events to `out`, up to the limits of one turn.
    pub(crate) fn write_updates(&mut self, out: &mut Vec<u8>) {
        if self.is_empty() {
            return;
        }
        self.newest.mark_unchanged();
        if self.rejections.borrow_and_update().has_changed() {
            let compacted = self.feed.revision();
            for id in Vec::from_iter(self.watches.keys().copied()) {
                self.end(id, Ended::Compacted { compacted }, out);
            }
        }
        self.is_behind = true;
        let full = out.len() + MAX_TOLD_BYTES;
        for _ in 0..MAX_BLOCKS {
            let has_written = self.write_behind(out) | self.write_together(out);
            if !has_written {
                self.is_behind = false;
                break;
            }
            if out.len() >= full {
                break;
            }
        }
        self.write_progress_if_due(out);
    }

    /// Sends the next block to the group. Returns false if there is none.
    fn write_together(&mut self, out: &mut Vec<u8>) -> bool {
        let through = self.together.through;
        match self.feed.next(through) {
            Ok(None) => false,
            Ok(Some(block)) => {
                for id in self.together.write_updates(&self.watches, &block, &mut self.behind, out)
                {
                    self.end(id, Ended::Compacted { compacted: block.last() }, out);
                }
                true
            }
            Err(Compacted(compacted)) => {
                for id in self.together.ids() {
                    self.end(id, Ended::Compacted { compacted }, out);
                }
                self.together.through = self.feed.revision();
                true
            }
        }
    }

    /// Sends the next block to the first catching-up watch. Returns false if there is no such
    /// watch.
    fn write_behind(&mut self, out: &mut Vec<u8>) -> bool {
        let Some((id, after)) = self.behind.pop_front() else { return false };
        let Some(subscription) = self.watches.get(&id) else { return true };
        match self.feed.next(after) {
            Err(Compacted(compacted)) => self.end(id, Ended::Compacted { compacted }, out),
            Ok(None) => self.join(id),
            Ok(Some(block)) => {
                // Stop at the group's revision, where the watch joins the group.
                let through = block.last().min(self.together.through);
                let mut batch = Batch::default();
                for shared in block.after(after) {
                    if shared.event.revision() <= through && subscription.wants(&shared.event) {
                        batch.push(shared, subscription.prev);
                    }
                }
                if !batch.write(id, through, out) {
                    self.end(id, Ended::Compacted { compacted: through }, out);
                } else if through == self.together.through {
                    self.join(id);
                } else {
                    self.behind.push_back((id, through));
                }
            }
        }
        true
    }

    /// Sends a progress notification if one is due. Watches without events resume from that
    /// revision.
    fn write_progress_if_due(&mut self, out: &mut Vec<u8>) {
        let (reported_at, reported) = self.progress;
        let through = self.together.through;
        let is_due = reported_at.elapsed() >= Duration::from_millis(self.limits.watch_progress_ms)
            || through.saturating_sub(reported) >= self.limits.watch_progress_revisions;
        if is_due && through > reported && self.behind.is_empty() && !self.is_empty() {
            self.progress = (Instant::now(), through);
            write_progress(through, out);
        }
    }

    fn join(&mut self, id: u64) {
        let Some(subscription) = self.watches.get(&id) else { return };
        match &subscription.keys {
            Span::One(key) => self.together.of_one.entry(key.clone()).or_default().push(id),
            Span::Range { .. } => self.together.of_ranges.push(id),
        }
    }

    fn end(&mut self, id: u64, ended: Ended, out: &mut Vec<u8>) {
        let Some(subscription) = self.watches.remove(&id) else { return };
        self.bytes -= WATCH_BYTES + size_bytes(&subscription.keys);
        self.behind.retain(|(behind, _)| *behind != id);
        self.together.leave(id, &subscription.keys);
        write_watch_message(id, &WatchMessage::Ended(ended), out);
    }

    fn ranges(&self) -> usize {
        self.watches
            .values()
            .filter(|subscription| matches!(subscription.keys, Span::Range { .. }))
            .count()
    }
}

impl Together {
    /// Sends each watch its matching events of `block`. Returns the watches for which they do not
    /// fit into a message.
    fn write_updates(
        &mut self,
        watches: &BTreeMap<u64, Subscription>,
        block: &Block,
        behind: &mut VecDeque<(u64, Revision)>,
        out: &mut Vec<u8>,
    ) -> Vec<u64> {
        let mut batches = BTreeMap::<u64, Batch>::new();
        let mut total_bytes = 0;
        let mut deferred = BTreeSet::new();
        for shared in block.after(self.through) {
            let of_one = self.of_one.get(shared.event.key()).into_iter().flatten();
            for id in of_one.chain(&self.of_ranges) {
                let subscription =
                    watches.get(id).filter(|subscription| subscription.wants(&shared.event));
                let Some(subscription) = subscription else { continue };
                if total_bytes > MAX_GROUP_BYTES {
                    batches.remove(id);
                    deferred.insert(*id);
                } else {
                    total_bytes += shared.event.size_bytes();
                    batches.entry(*id).or_default().push(shared, subscription.prev);
                }
            }
        }

        // Thousands of watches may want the same large value. They catch up as the client reads.
        for id in deferred {
            self.leave(id, &watches[&id].keys);
            behind.push_back((id, self.through));
        }
        self.through = block.last();
        let unsent = batches.into_iter().filter(|(id, batch)| !batch.write(*id, self.through, out));
        unsent.map(|(id, _)| id).collect()
    }

    fn ids(&self) -> Vec<u64> {
        self.of_one.values().flatten().chain(&self.of_ranges).copied().collect()
    }

    fn leave(&mut self, id: u64, keys: &Span) {
        match keys {
            Span::One(key) => {
                if let Some(ids) = self.of_one.get_mut(key) {
                    ids.retain(|other| *other != id);
                    if ids.is_empty() {
                        self.of_one.remove(key);
                    }
                }
            }
            Span::Range { .. } => self.of_ranges.retain(|other| *other != id),
        }
    }
}

impl Subscription {
    fn wants(&self, event: &Event) -> bool {
        event.revision() >= self.from
            && self.filter.admits(event)
            && self.keys.contains(event.key())
    }
}

/// The encoded events of one block for one watch.
#[derive(Debug, Default)]
struct Batch {
    count: usize,
    events: Vec<u8>,
}

impl Batch {
    fn push(&mut self, shared: &Shared, prev: bool) {
        if self.fits() {
            self.count += 1;
            shared.write(prev, &mut self.events);
        }
    }

    fn fits(&self) -> bool {
        self.events.len() <= MAX_EVENTS_BYTES
    }

    /// Returns false, and writes nothing, if the events do not fit into a message.
    fn write(&self, id: u64, through: Revision, out: &mut Vec<u8>) -> bool {
        if self.count > 0 && self.fits() {
            write_events(id, through, self.count, &self.events, out);
        }
        self.fits()
    }
}

fn size_bytes(keys: &Span) -> usize {
    match keys {
        Span::One(key) => key.len(),
        Span::Range { start, end } => start.len() + end.as_ref().map_or(0, Bytes::len),
    }
}

fn is_possible(keys: &Span) -> bool {
    let fits = |key: &Bytes| key.len() <= MAX_KEY_BYTES;
    match keys {
        Span::One(key) => !key.is_empty() && fits(key),
        Span::Range { start, end } => fits(start) && end.as_ref().is_none_or(fits),
    }
}

#[cfg(test)]
mod tests;
