//! The watches of one connection, and the delivery of their events.
//!
//! The [`Hub`] notes the revisions that each watch has yet to receive. Their events are taken from
//! the feed when there is room to send them. The watches take turns, so that one which starts far in
//! the past does not hold up the others.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use synod_http::Denial;
use synod_kv_core::limits::MAX_KEY_BYTES;
use synod_kv_core::message::{Event, Revision, Span};
use synod_kv_core::wire::{
    Ended, MAX_EVENTS_BYTES, Watch, WatchMessage, write_events, write_progress, write_watch_message,
};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Limits;
use crate::feed::{Compacted, Shared};
use crate::hub::{ByKey, Hub, Revisions, Subscription, shared_revisions};

/// Number of events examined per turn, after which the connection yields to other tasks.
const MAX_TURN_EVENTS: usize = 16_384;
/// Bytes written per turn, after which the connection yields to other tasks.
const MAX_TURN_BYTES: usize = 256 << 10;
/// A watch's own share of the bound on their bytes, besides its keys.
const WATCH_BYTES: usize = 128;

/// All watches of one connection.
pub(crate) struct Watches {
    hub: Hub,
    /// `None` without watches, so that the hub can rest.
    subscription: Option<Subscription>,
    rejections: watch::Receiver<()>,
    limits: Limits,
    watches: BTreeMap<u64, Watch>,
    bytes: usize,
    /// The revisions that each watch has yet to receive.
    pending: BTreeMap<u64, Revisions>,
    /// The lowest id that may have the next turn.
    next_turn: u64,
    /// The revision up to which all events are sent or pending.
    through: Revision,
    /// The time of the last progress notification.
    reported_at: Instant,
    /// The revision of the last progress notification.
    reported: Revision,
}

impl Watches {
    pub(crate) fn new(hub: Hub, limits: Limits) -> Self {
        Self {
            rejections: hub.feed().rejections(),
            hub,
            subscription: None,
            limits,
            watches: BTreeMap::new(),
            bytes: 0,
            pending: BTreeMap::new(),
            next_turn: 0,
            through: 0,
            reported_at: Instant::now(),
            reported: 0,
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
        let revision = self.hub.feed().revision();
        let from = watch.from.unwrap_or_else(|| revision.max(watch.seen).saturating_add(1)).max(1);
        if let Err(ended) = self.admit(id, &watch.keys, from) {
            return write_watch_message(id, &WatchMessage::Ended(ended), out);
        }

        if self.is_empty() {
            self.rejections.mark_unchanged();
            self.reported_at = Instant::now();
            self.reported = revision;
        }
        let subscription = self.subscription.get_or_insert_with(|| self.hub.subscribe());
        subscription.add(id.cast_signed(), &watch.keys, from);
        self.bytes += WATCH_BYTES + watch.keys.size_bytes();
        self.watches.insert(id, Watch { from: Some(from), ..watch });
        write_watch_message(id, &WatchMessage::Begun { from }, out);
    }

    fn admit(&self, id: u64, keys: &Span, from: Revision) -> Result<(), Ended> {
        if self.watches.contains_key(&id) {
            return Err(Ended::BadRequest("the id of the watch is in use".into()));
        }
        if !is_possible(keys) {
            return Err(Ended::BadRequest("a key has 1 to 4096 bytes".into()));
        }

        let is_range = |keys: &Span| matches!(keys, Span::Range { .. });
        let ranges = self.watches.values().filter(|watch| is_range(&watch.keys));
        if self.bytes + WATCH_BYTES + keys.size_bytes() > self.limits.max_watch_bytes
            || is_range(keys) && ranges.count() >= self.limits.max_range_watches
        {
            return Err(Ended::TooMany);
        }

        let compacted = self.hub.feed().compacted();
        if from <= compacted { Err(Ended::Compacted { compacted }) } else { Ok(()) }
    }

    /// Ends a watch that the client does not want any more, if there is one.
    pub(crate) fn cancel(&mut self, id: u64, out: &mut Vec<u8>) {
        self.end(id, Ended::Cancelled, out);
    }

    /// Ends the watches whose keys fail the permission check `may`.
    pub(crate) fn retain(&mut self, may: impl Fn(&Span) -> Result<(), Denial>, out: &mut Vec<u8>) {
        let denied =
            self.watches.iter().filter_map(|(id, watch)| Some((*id, may(&watch.keys).err()?)));
        for (id, denial) in denied.collect::<Vec<_>>() {
            self.end(id, Ended::BadRequest(denial.to_string()), out);
        }
    }

    /// Waits until there may be something to send. Call it after
    /// [`write_updates`](Self::write_updates).
    pub(crate) async fn filled(&mut self) {
        if !self.pending.is_empty() {
            return tokio::task::yield_now().await;
        }
        let Some(subscription) = &mut self.subscription else {
            return std::future::pending().await;
        };

        // Events of other keys wake the connection only as often as it reports progress.
        let has_progress = self.through > self.reported;
        let revisions = if has_progress { self.limits.watch_progress_revisions } else { 1 };
        subscription.wake_at(self.reported.saturating_add(revisions));
        let due = self.reported_at + Duration::from_millis(self.limits.watch_progress_ms);
        tokio::select! {
            () = subscription.changed() => {}
            // Waiting marks the rejection as seen, but `write_updates` has yet to act on it.
            Ok(()) = self.rejections.changed() => self.rejections.mark_changed(),
            () = tokio::time::sleep_until(due), if has_progress => {}
        }
    }

    /// Writes pending events to `out`, up to the limits of one turn.
    pub(crate) fn write_updates(&mut self, out: &mut Vec<u8>) {
        if !self.is_empty() && self.rejections.borrow_and_update().has_changed() {
            let compacted = self.hub.feed().revision();
            for id in Vec::from_iter(self.watches.keys().copied()) {
                self.end(id, Ended::Compacted { compacted }, out);
            }
        }
        let Some(subscription) = &self.subscription else { return };

        let (through, noted) = subscription.take();
        self.through = through;
        for (id, Revisions { first, last }) in noted {
            let id = id.cast_unsigned();
            // The hub also notes events before the start of a watch.
            let first = first.max(self.watches[&id].from.expect("`begin` has set it"));
            if first <= last {
                self.pending.entry(id).or_insert(Revisions { first, last }).last = last;
            }
        }

        let full_bytes = out.len() + MAX_TURN_BYTES;
        if !self.write_shared(full_bytes, out) {
            self.write_in_turns(full_bytes, out);
        }
        self.write_progress_if_due(out);
    }

    /// Serves the watches from one pass over the events, if many need the same revisions. Returns
    /// whether it did.
    fn write_shared(&mut self, full_bytes: usize, out: &mut Vec<u8>) -> bool {
        let Some(all) = shared_revisions(self.pending.values().copied()) else { return false };
        // A compaction may concern only some watches, so each must find that out itself.
        let Ok(part) = self.hub.feed().read(all.first - 1, all.last) else { return false };
        let events = Vec::from_iter(part.shared());
        let by_key = ByKey::new(part.iter().map(Event::key));

        let concerned = self.pending.iter().filter(|(_, own)| own.first <= part.through());
        for id in Vec::from_iter(concerned.map(|(id, _)| *id)) {
            // Thousands of watches may want the same large value. They get it as the client reads.
            if out.len() >= full_bytes {
                break;
            }
            let positions = by_key.positions(&self.watches[&id].keys);
            let own = positions.into_iter().map(|position| events[position]);
            self.write_events(id, own, part.through(), out);
        }
        true
    }

    /// Gives one pending watch after the other its next events.
    fn write_in_turns(&mut self, full_bytes: usize, out: &mut Vec<u8>) {
        let mut examined = 0;
        while out.len() < full_bytes && examined < MAX_TURN_EVENTS {
            let next = self.pending.range(self.next_turn..).chain(&self.pending).next();
            let Some((&id, &revisions)) = next else { return };
            self.next_turn = id.wrapping_add(1);

            match self.hub.feed().read(revisions.first - 1, revisions.last) {
                Ok(part) => {
                    let events = part.shared().inspect(|_| examined += 1);
                    self.write_events(id, events, part.through(), out);
                }
                Err(Compacted(compacted)) => self.end(id, Ended::Compacted { compacted }, out),
            }
        }
    }

    /// Sends a pending watch its share of `events`, which are complete up to revision `through`.
    fn write_events<'a>(
        &mut self,
        id: u64,
        events: impl Iterator<Item = &'a Shared>,
        through: Revision,
        out: &mut Vec<u8>,
    ) {
        let watch = &self.watches[&id];
        let Revisions { first, last } = self.pending[&id];
        let through = through.min(last);
        let mut batch = Batch::default();
        for shared in events {
            let event = &shared.event;
            if (first..=through).contains(&event.revision())
                && watch.filter.admits(event)
                && watch.keys.contains(event.key())
            {
                batch.push(shared, watch.prev);
            }
        }

        if !batch.write(id, through, out) {
            self.end(id, Ended::Compacted { compacted: through }, out);
        } else if through == last {
            self.pending.remove(&id);
        } else {
            self.pending.insert(id, Revisions { first: through + 1, last });
        }
    }

    /// Sends a progress notification if one is due. Watches without events resume from that
    /// revision.
    fn write_progress_if_due(&mut self, out: &mut Vec<u8>) {
        if self.is_empty() || !self.pending.is_empty() || self.through <= self.reported {
            return;
        }
        if self.reported_at.elapsed() >= Duration::from_millis(self.limits.watch_progress_ms)
            || self.through - self.reported >= self.limits.watch_progress_revisions
        {
            self.reported_at = Instant::now();
            self.reported = self.through;
            write_progress(self.through, out);
        }
    }

    fn end(&mut self, id: u64, ended: Ended, out: &mut Vec<u8>) {
        let Some(watch) = self.watches.remove(&id) else { return };
        self.bytes -= WATCH_BYTES + watch.keys.size_bytes();
        self.pending.remove(&id);
        if self.is_empty() {
            self.subscription = None;
        } else if let Some(subscription) = &self.subscription {
            subscription.remove(id.cast_signed());
        }
        write_watch_message(id, &WatchMessage::Ended(ended), out);
    }
}

/// The encoded events of one message.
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

fn is_possible(keys: &Span) -> bool {
    let fits = |key: &Bytes| key.len() <= MAX_KEY_BYTES;
    match keys {
        Span::One(key) => !key.is_empty() && fits(key),
        Span::Range { start, end } => fits(start) && end.as_ref().is_none_or(fits),
    }
}

#[cfg(test)]
mod tests;
