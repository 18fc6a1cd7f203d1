//! The primary's end of the logging channel: tracks the backup's progress and lag, and decides when
//! the guest must wait.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{Instant, NodeId};

use super::peer::Peer;
use super::{Ledger, size_bytes};
use crate::config::TICKS_PER_TIMEOUT;
use crate::node::{Core, Cx};
use crate::{Config, Entry, Message, Position, Task};

/// Ticks between checks of whether a new backup gains on the primary.
const GAIN_CHECK_TICKS: u32 = 4 * TICKS_PER_TIMEOUT;

#[derive(Clone, Debug)]
pub(super) struct Follower {
    pub(super) peer: Peer,
    /// `Some` once the output rule holds. The backup may then claim the epoch after this one.
    pub(super) epoch: Option<u64>,
    /// Whether the backup has confirmed that it may claim.
    pub(super) protects: bool,
    pub(super) received: u64,
    pub(super) ack_us: u64,
    /// Number of outputs before the backup's guest started. The backup cannot produce those.
    skipped_outputs: u64,
    sent: u64,
    replayed: u64,
    unreplayed: VecDeque<Batch>,
    unreplayed_bytes: u64,
    is_reading: bool,
    /// The end of the batch whose acknowledgement is being timed, and its send time.
    probe: Option<(u64, Instant)>,
    ticks: u32,
    /// The backup's lag in entries at the last check.
    checked_lag: u64,
    /// Whether that lag has ever failed to shrink between two checks.
    has_failed_to_gain: bool,
}

#[derive(Clone, Debug)]
struct Batch {
    end: u64,
    bytes: u64,
    sent_at: Instant,
    /// Whether the batch was read from the stored log, and so is older than `sent_at`.
    is_old: bool,
}

impl Follower {
    pub(super) fn new(id: NodeId, position: Position) -> Self {
        Self {
            peer: Peer::new(id),
            epoch: None,
            protects: false,
            received: position.entries,
            ack_us: 0,
            skipped_outputs: position.outputs,
            sent: position.entries,
            replayed: position.entries,
            unreplayed: VecDeque::new(),
            unreplayed_bytes: 0,
            is_reading: false,
            probe: None,
            ticks: 0,
            checked_lag: u64::MAX,
            has_failed_to_gain: false,
        }
    }

    /// Sends those of the entries that the backup needs next. If a catching-up backup has no room,
    /// it gets them later from the stored log. For a protecting backup, the guest waits instead.
    pub(super) fn offer(
        &mut self,
        core: &Core,
        cx: &mut Cx<'_>,
        ledger: &Ledger,
        first: u64,
        mut entries: Vec<Entry>,
        is_old: bool,
    ) {
        self.is_reading &= !is_old;
        let end = first + entries.len() as u64;
        if !(first..end).contains(&self.sent) || self.epoch.is_none() && self.is_full(&core.config)
        {
            return;
        }
        entries.drain(..(self.sent - first) as usize);
        let bytes = size_bytes(&entries);
        self.unreplayed.push_back(Batch { end, bytes, sent_at: cx.now(), is_old });
        self.unreplayed_bytes += bytes;
        self.probe.get_or_insert((end, cx.now()));
        self.send(cx, ledger, entries);
    }

    fn send(&mut self, cx: &mut Cx<'_>, ledger: &Ledger, entries: Vec<Entry>) {
        let (first, delivered) = (self.sent, ledger.outputs.acknowledged);
        self.sent += entries.len() as u64;
        cx.send(self.peer.id, Message::Log { first, entries, delivered, epoch: self.epoch });
    }

    pub(super) fn acknowledged(&mut self, now: Instant, received: u64, replayed: u64) {
        (self.received, self.replayed) = (received, replayed);
        if let Some((_, sent_at)) = self.probe.take_if(|(end, _)| *end <= received) {
            let took_us = now.since(sent_at).as_micros() as u64;
            self.ack_us = if self.ack_us == 0 { took_us } else { (7 * self.ack_us + took_us) / 8 };
        }
        while let Some(batch) = self.unreplayed.pop_front_if(|batch| batch.end <= replayed) {
            self.unreplayed_bytes -= batch.bytes;
        }
    }

    /// Feeds a new backup from the stored log, and turns on the output rule once it is close
    /// behind.
    pub(super) fn catch_up(
        &mut self,
        core: &mut Core,
        cx: &mut Cx<'_>,
        ledger: &Ledger,
        epoch: u64,
    ) {
        if self.epoch.is_some() || self.is_reading || self.is_full(&core.config) {
            return;
        }
        if self.sent < ledger.position.entries {
            self.is_reading = true;
            core.start(cx, Task::Read(self.sent));
        } else if self.sent == ledger.position.entries
            && self.skipped_outputs <= ledger.outputs.end
            && !self.unreplayed.front().is_some_and(|batch| batch.is_old)
            && !self.lags(&core.config, cx.now())
        {
            self.send_backlog(cx, ledger);
            self.epoch = Some(epoch);
            self.send(cx, ledger, Vec::new());
        }
    }

    /// Sends the skipped outputs that no relay has confirmed. There may be no relay to wait for.
    fn send_backlog(&self, cx: &mut Cx<'_>, ledger: &Ledger) {
        let first = ledger.outputs.first();
        if first < self.skipped_outputs {
            let skipped = ledger.outputs.items.range(..(self.skipped_outputs - first) as usize);
            cx.send(self.peer.id, Message::Backlog { first, outputs: skipped.cloned().collect() });
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Cx<'_>, ledger: &Ledger) {
        self.send(cx, ledger, Vec::new());
        self.ticks = self.ticks.wrapping_add(1);
        if self.ticks.is_multiple_of(GAIN_CHECK_TICKS) {
            let behind = ledger.position.entries.saturating_sub(self.replayed);
            self.has_failed_to_gain |= behind >= self.checked_lag;
            self.checked_lag = behind;
        }
    }

    /// Whether the guest must wait for the backup. A guest that never idles could outrun a new
    /// backup forever, so it waits every other tick once the backup has failed to gain on it.
    pub(super) fn must_pause_guest(&self, config: &Config, now: Instant) -> bool {
        match self.epoch {
            Some(_) => self.is_full(config) || self.lags(config, now),
            None => self.has_failed_to_gain && self.ticks.is_multiple_of(2),
        }
    }

    pub(super) fn lag(&self, now: Instant) -> Duration {
        self.unreplayed.front().map_or(Duration::ZERO, |batch| now.since(batch.sent_at))
    }

    fn lags(&self, config: &Config, now: Instant) -> bool {
        self.lag(now) > Duration::from_millis(config.max_lag_ms)
    }

    fn is_full(&self, config: &Config) -> bool {
        self.unreplayed_bytes >= config.buffer_bytes
    }
}
