//! Keeps items from clients that have left while this node could not notice.
//!
//! After a known partition, the gateway ends its pops. After a *gap*, which may have been one, it
//! *holds* them: they take nothing until TCP has repeated the end of each closed connection.

use std::ops::Range;

use super::{BLOCKED_POP_TIMEOUT_MS, Gateway, Pending};
use crate::Rules;
use crate::driver::{Output, Ticket};
use crate::message::{Up, Work};
use crate::record::BatchId;
use crate::silence::{CUT_OFF_MS, MajorityCheck};

/// The shortest gap. One lost packet causes a shorter silence.
const MIN_GAP_MS: u64 = 400;
/// TCP waits 200 ms and a round trip before its first retransmission.
const RETRANSMISSION_MS: u64 = 300;
/// Time after a write for which a leader checks its network. That client's next request may be a pop.
const CHECK_AFTER_WRITE_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct Gaps {
    /// The number of times that a gap was noticed.
    pub(crate) count: u64,
    pub(crate) majority: MajorityCheck,
    /// The time from the start of the first gap until the end of the hold.
    pub(super) hold_ms: Option<Range<u64>>,
    pub(super) last_write_ms: Option<u64>,
    /// The last time at which this node has run.
    ran_ms: u64,
}

impl Gateway {
    /// A partition hides that a client has left, for some time after it has healed. No pop that has
    /// begun before may therefore take anything.
    pub(super) fn end_pops(&mut self, chosen: impl Fn(&Pending) -> bool, out: &mut Vec<Output>) {
        if !self.rules.cut_off_gateway_ends_pops() {
            return;
        }
        self.cut_offs += 1;
        let link = self.open_link();
        for (id, pending) in &mut self.pending {
            if chosen(pending) && pending.may_pop() {
                pending.is_cancelled = true;
                out.extend(link.map(|link| Output::Up(link, Up::Cancel(*id))));
            }
        }
    }

    /// This node has lost the lead, perhaps in a partition. The others replace it only after an
    /// election timeout, so younger requests have arrived over a working network.
    pub(crate) fn deposed(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        self.gaps.majority = MajorityCheck::default();
        self.end_pops(|pending| pending.is_older_than(CUT_OFF_MS, now_ms), out);
    }

    /// Holds the pops after a gap that has lasted until now.
    pub(super) fn note_gap(&mut self, gap_ms: u64, now_ms: u64, out: &mut Vec<Output>) {
        if gap_ms < MIN_GAP_MS || !self.rules.cut_off_gateway_ends_pops() {
            return;
        }
        self.gaps.count += 1;

        // TCP doubles its pauses, so it repeats a lost packet at most the gap's length after the gap.
        let mut hold_ms = now_ms.saturating_sub(gap_ms)..now_ms + gap_ms + RETRANSMISSION_MS;
        if let Some(earlier) = self.gaps.hold_ms.take() {
            hold_ms = earlier.start.min(hold_ms.start)..earlier.end.max(hold_ms.end);
        }
        // A long gap, or a series of gaps, would starve the clients. They can connect again instead.
        if now_ms > hold_ms.start + BLOCKED_POP_TIMEOUT_MS {
            return self.end_pops(|_| true, out);
        }

        let link = self.open_link();
        for (id, pending) in &mut self.pending {
            if !pending.is_held && pending.may_pop() {
                pending.is_held = true;
                out.extend(link.map(|link| Output::Up(link, Up::Cancel(*id))));
            }
        }
        self.gaps.hold_ms = self.pending.values().any(|pending| pending.is_held).then_some(hold_ms);
    }

    /// Lets the held pops go on if their time has come.
    pub(super) fn end_hold(&mut self, now_ms: u64) {
        if self.gaps.hold_ms.as_ref().is_none_or(|hold_ms| now_ms >= hold_ms.end) {
            self.gaps.hold_ms = None;
            self.pending.values_mut().for_each(|pending| pending.is_held = false);
        }
    }

    /// Notices that this node has not run. Its machine may have been frozen, and have lost packets.
    pub(crate) fn set_time(&mut self, now_ms: u64, out: &mut Vec<Output>) {
        let pause_ms = now_ms.saturating_sub(std::mem::replace(&mut self.gaps.ran_ms, now_ms));
        // An idle node ticks rarely.
        if self.has_work() {
            self.note_gap(pause_ms, now_ms, out);
        }
    }

    /// Notices that this node, which leads, reaches no majority. `batch` must be a new id.
    pub(crate) fn check_majority(&mut self, batch: BatchId, now_ms: u64, out: &mut Vec<Output>) {
        self.note_gap(self.gaps.majority.gap_ms(now_ms), now_ms, out);

        let is_waiting_pop =
            |pending: &Pending| pending.request.work == Work::Wait && pending.request.may_write;
        let is_needed = self
            .gaps
            .last_write_ms
            .is_some_and(|write_ms| now_ms < write_ms + CHECK_AFTER_WRITE_MS)
            || self.pending.values().any(is_waiting_pop);
        if is_needed && self.gaps.majority.start(batch, now_ms) {
            out.push(Output::Confirm(Ticket { batch, is_last: true }));
        }
    }
}
