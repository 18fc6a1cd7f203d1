//! Decides which requests run now, and how large their replies may be.

use super::{Batch, Context, Leader};
use crate::message::{Request, Work};

/// The size of the replies that are built however much the leader holds.
const SMALL_REPLY_BYTES: usize = 4 << 10;
/// A gateway offers more room than this only for a reply that it expects to be large.
pub(super) const LARGE_ROOM_BYTES: usize = 2 << 20;
/// Maximum time for which writes wait for a snapshot after the log has refused a batch.
const SNAPSHOT_WAIT_MS: u64 = 2_000;

/// The limits on one reply.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    /// A larger reply must wait.
    pub(super) room_bytes: usize,
    /// A reply up to this size is built even without room, so that the leader can keep it.
    pub(super) keep_bytes: usize,
    /// A larger reply is an error.
    pub(super) max_bytes: usize,
}

impl Leader {
    fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.sealed.iter().chain([&self.open])
    }

    fn batch_bytes(&self) -> usize {
        self.batches().map(|batch| batch.records.len() + batch.reply_bytes).sum()
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.batch_bytes() + self.held.bytes() + self.rests.reply_bytes()
    }

    pub(super) fn held_reply_bytes(&self) -> usize {
        self.batches().map(|batch| batch.reply_bytes).sum()
    }

    pub(super) fn is_log_busy(&self, context: &Context<'_>) -> bool {
        // A full log waits for its snapshot. Each refused attempt would add its effects and their undo
        // to that snapshot, which then might never end.
        let awaits_snapshot = self.busy_until_ms > 0 && context.snapshots.is_collecting();
        context.now.monotonic_ms
            < self.busy_until_ms + if awaits_snapshot { SNAPSHOT_WAIT_MS } else { 0 }
    }

    /// Each gateway has room for its own replies, but the leader holds those of all gateways.
    fn is_congested(&self, context: &Context<'_>) -> bool {
        // Held requests and kept replies do not count, because only running requests frees them.
        self.batch_bytes() + context.pressure.unsent_bytes > context.config.max_reply_bytes / 4
    }

    /// Whether the request is the empty pipeline of a subscription, and this leader has no batch in
    /// the log. A deposed leader would drop the subscriber's messages until it applies such a batch.
    pub(super) fn needs_fence(&self, request: &Request, context: &Context<'_>) -> bool {
        request.work == Work::Pipeline
            && request.commands.is_empty()
            && context.state.last.id.leader != self.id
    }

    /// Whether the gateway must send the request again later.
    pub(super) fn puts_off(&self, request: &Request, context: &Context<'_>) -> bool {
        let is_large = request.commands.bytes() > LARGE_ROOM_BYTES
            || request.room.is_some_and(|room| room.bytes > LARGE_ROOM_BYTES);
        let needs_fence = self.needs_fence(request, context);

        // A write that the log refuses would take the reads of its batch with it.
        ((request.may_write || needs_fence) && self.is_log_busy(context))
            || (needs_fence && self.is_disk_full())
            || (is_large && self.is_congested(context))
    }

    pub(super) fn bounds(&self, request: &Request, context: &Context<'_>) -> Bounds {
        let mut max_bytes = context.config.max_reply_bytes;
        let mut room_bytes = if self.is_congested(context) { SMALL_REPLY_BYTES } else { max_bytes };
        if let Some(room) = request.room {
            max_bytes = max_bytes.min(room.max_bytes);
            room_bytes = room_bytes.min(room.bytes);
        }
        Bounds { room_bytes: room_bytes.min(max_bytes), keep_bytes: 0, max_bytes }
    }

    /// Widens `bounds` for a read, whose reply the leader can keep until the gateway has room.
    pub(super) fn read_bounds(&self, bounds: Bounds, context: &Context<'_>) -> Bounds {
        if self.is_congested(context) {
            return bounds;
        }
        // Kept replies add at most half to the memory that batches and links may take.
        let free_bytes = context.config.max_reply_bytes / 8 - self.rests.reply_bytes();
        Bounds { keep_bytes: free_bytes.min(bounds.max_bytes), ..bounds }
    }
}
