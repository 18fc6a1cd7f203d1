//! The roles of a node, and the parts that primary and backup share: a ledger of their guest, and
//! failure detection.

mod backup;
mod follower;
mod peer;
mod primary;
mod relay;
mod session;

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;

use synod_engine::NodeId;

pub(crate) use backup::Backup;
pub(crate) use primary::Primary;
pub(crate) use relay::Relay;

use crate::{Entry, Outbound, Position, Progress, Standing, Status};

/// The size at which a message between relay and primary takes no more items. Small messages keep
/// arriving on a slow link, so that the sender does not seem silent.
const BATCH_BYTES: usize = 64 << 10;

/// A role transition.
#[derive(Debug)]
pub(crate) enum Next {
    Stay,
    Relay,
    Boot(Option<NodeId>),
    Run(Ledger),
    GoLive(u64),
    Halt(String),
}

/// The tail of a numbered sequence that its receiver has not acknowledged.
#[derive(Clone, Debug)]
struct Unacknowledged<T> {
    items: VecDeque<T>,
    /// The number after the last item.
    end: u64,
    /// The receiver has all items before this number. It may exceed `end` if an earlier primary
    /// sent them.
    acknowledged: u64,
}

impl<T: Clone> Unacknowledged<T> {
    fn at(end: u64) -> Self {
        Self { items: VecDeque::new(), end, acknowledged: 0 }
    }

    fn first(&self) -> u64 {
        self.end - self.items.len() as u64
    }

    fn push(&mut self, item: T) {
        if self.end >= self.acknowledged {
            self.items.push_back(item);
        }
        self.end += 1;
    }

    /// Adds the items from `first` on that precede the kept ones and are not acknowledged.
    fn prepend(&mut self, first: u64, items: Vec<T>) {
        for (index, item) in items.into_iter().enumerate().rev() {
            let number = first + index as u64;
            if number + 1 == self.first() && number >= self.acknowledged {
                self.items.push_front(item);
            }
        }
    }

    fn acknowledge(&mut self, before: u64) {
        self.acknowledged = self.acknowledged.max(before);
        self.items.drain(..before.min(self.end).saturating_sub(self.first()) as usize);
    }

    /// Returns one message's worth of items between `sent` and `until`, with the number of the
    /// first. Advances `sent`.
    fn batch(&self, sent: &mut u64, until: u64, size: fn(&T) -> usize) -> (u64, Vec<T>) {
        assert!(*sent <= self.end, "item {sent} was sent before it existed");
        let first = (*sent).max(self.first());
        let mut bytes = 0;
        let unsent = self.items.range((first - self.first()) as usize..);
        let batch = unsent.take(until.saturating_sub(first) as usize).take_while(|item| {
            let has_room = bytes < BATCH_BYTES;
            bytes += size(item);
            has_room
        });
        let batch: Vec<T> = batch.cloned().collect();
        *sent = first + batch.len() as u64;
        (first, batch)
    }
}

/// An engine's record of its guest's progress.
#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    position: Position,
    /// Undelivered outputs. A backup keeps them too, to send those that its primary did not.
    outputs: Unacknowledged<Outbound>,
    log_bytes: u64,
    has_ended: bool,
}

impl Ledger {
    pub(crate) fn at(position: Position) -> Self {
        let outputs = Unacknowledged::at(position.outputs);
        Self { position, outputs, log_bytes: 0, has_ended: false }
    }

    /// Records progress. Returns its entries, and its outputs that are not for a relay.
    fn record(&mut self, progress: Progress) -> (Vec<Entry>, Vec<Outbound>) {
        let Progress { entries, outputs, position, .. } = progress;
        self.has_ended |= matches!(outputs.last(), Some(Outbound::Exit(_)));
        let mut direct = Vec::new();
        for output in outputs {
            if output.is_relayed() { self.outputs.push(output) } else { direct.push(output) }
        }
        assert_eq!(self.outputs.end, position.outputs, "the guest's progress skips an output");
        assert_eq!(
            self.position.entries + entries.len() as u64,
            position.entries,
            "the guest's progress skips an entry"
        );
        self.position = position;
        self.log_bytes += size_bytes(&entries);
        (entries, direct)
    }

    fn status(&self, standing: Standing, is_claiming: bool) -> Status {
        let Self { position, has_ended, .. } = *self;
        Status { standing, position, has_ended, is_claiming, ..Status::default() }
    }
}

fn size_bytes(entries: &[Entry]) -> u64 {
    entries.iter().map(|entry| entry.size_bytes() as u64).sum()
}
