//! The leader's duties: it notices silent servers, and has chunks repaired and balanced.
//!
//! It walks over all chunks again and again, queues those that are not where they belong, and starts the
//! most endangered first, as far as the bandwidth allows. A repair that fails is found by a later walk.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use synod_chunks::{Handle, Lease, Rules};
use synod_consensus::Epoch;
use synod_engine::NodeId;
use synod_replica::{Duties, Orders};

use crate::leases::Stored;
use crate::{
    Answer, Command, Done, Duty, Entry, Error, Health, Heartbeat, Namespace, PAGE, Query, Response,
    Server, ServerHealth, placement,
};

/// How often it acts.
const BEAT_MS: u64 = 250;
/// How often it tells the log that time has passed, while anything can expire.
const TICK_MS: u64 = 2_000;
/// How many chunks it looks at in a beat: a million in a minute.
const WALK_CHUNKS: usize = 4_096;
/// What a repair counts for at least, since even the smallest takes its syncs.
const MIN_REPAIR_BYTES: u64 = 512 << 10;

/// The duties of the master's leader.
#[derive(Default)]
pub struct Steward {
    /// Counted in beats, so that a leader that stood still does not take all servers for dead.
    now_ms: u64,
    reports: BTreeMap<NodeId, Report>,
    /// Where the walk goes on.
    cursor: Handle,
    queue: BTreeSet<(Urgency, Handle)>,
    /// Repairs under way, and when each began.
    started: BTreeMap<Handle, u64>,
    /// Chunks without an intact copy whose repair has been tried.
    tried: BTreeSet<Handle>,
    /// Bytes that repairs have been granted ahead of the bandwidth.
    debt_bytes: u64,
}

/// What a server said last, and what it will be told next.
#[derive(Default)]
struct Report {
    heard_at_ms: u64,
    damaged: BTreeSet<Handle>,
    repairs: Vec<Lease>,
}

/// The lower, the sooner.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// It has only so many intact copies.
    Short(usize),
    /// It has enough, but not where they belong.
    Misplaced,
    /// It has none, and a repair has failed. It must not use up the bandwidth of those that can be saved.
    Lost,
}

fn entry(epoch: Epoch, duty: Duty) -> Bytes {
    Entry { now_ms: 0, command: Command::Duty(epoch, duty) }.encode()
}

fn propose(orders: &mut Orders<()>, duty: Duty) {
    orders.propose(entry(orders.epoch(), duty));
}

impl<R: Rules> Duties<Namespace<R>> for Steward {
    type Timer = ();

    fn begin(epoch: Epoch) -> Option<Bytes> {
        Some(entry(epoch, Duty::Begin))
    }

    fn has_begun(state: &Namespace<R>, epoch: Epoch) -> bool {
        state.counters.reign == epoch
    }

    fn start(_: &Namespace<R>, orders: &mut Orders<()>) -> Self {
        orders.set_timer((), Duration::from_millis(BEAT_MS));
        Self::default()
    }

    fn applied(&mut self, response: &Response, _: &mut Orders<()>) {
        if let Ok(Done::Committed(handle)) = response {
            self.tried.remove(handle);
        }
        if let Ok(Done::Repairing(lease)) = response
            && let Some(report) = lease.chain.first().and_then(|id| self.reports.get_mut(id))
            && report.repairs.len() < PAGE
        {
            report.repairs.push(Lease::clone(lease));
        }
    }

    fn fired(&mut self, state: &Namespace<R>, (): (), orders: &mut Orders<()>) {
        orders.set_timer((), Duration::from_millis(BEAT_MS));
        self.now_ms += BEAT_MS;
        for (id, server) in state.servers.iter().filter(|(_, server)| server.is_up) {
            let heard_at_ms = self.reports.entry(*id).or_default().heard_at_ms;
            if self.now_ms - heard_at_ms > state.policy.silence_ms {
                propose(orders, Duty::Register(*id, Server { is_up: false, ..server.clone() }));
            }
        }
        let is_idle = state.grants.is_empty() && state.trash.is_empty() && state.doomed.is_empty();
        if self.now_ms.is_multiple_of(TICK_MS) && !is_idle {
            propose(orders, Duty::Tick { elapsed_ms: TICK_MS, trash_ms: state.policy.trash_ms });
        }
        self.started.retain(|_, at_ms| self.now_ms - *at_ms <= state.policy.silence_ms);
        self.walk(state);
        self.start_repairs(state, orders);
    }

    fn asked(
        &mut self,
        state: &Namespace<R>,
        query: &Query,
        orders: &mut Orders<()>,
    ) -> Option<Result<Answer, Error>> {
        let Query::Repairs(id, Heartbeat { server, range, damaged }) = query else {
            return matches!(query, Query::Health).then(|| Ok(Answer::Health(self.health(state))));
        };
        if state.servers.get(id) != Some(server) {
            propose(orders, Duty::Register(*id, server.clone()));
        }
        let damaged = damaged.iter().take(PAGE).copied().filter(|it| state.chunks.contains_key(it));
        let report = self.reports.entry(*id).or_default();
        report.heard_at_ms = self.now_ms;
        report.damaged.retain(|handle| !range.contains(handle));
        report.damaged.extend(damaged.clone());
        let repairs = core::mem::take(&mut report.repairs);
        damaged.for_each(|handle| self.consider(state, handle));
        Some(Ok(Answer::Repairs(repairs)))
    }
}

impl Steward {
    fn walk<R: Rules>(&mut self, state: &Namespace<R>) {
        let mut handles = state.chunks.range(self.cursor..).map(|(handle, _)| *handle);
        handles.by_ref().take(WALK_CHUNKS).for_each(|handle| self.consider(state, handle));
        self.cursor = handles.next().unwrap_or_default();
        if self.cursor == Handle::default() {
            self.tried.retain(|handle| state.chunks.contains_key(handle));
        }
    }

    fn consider<R: Rules>(&mut self, state: &Namespace<R>, handle: Handle) {
        if let Some((urgency, _)) = self.need(state, handle) {
            self.queue.insert((urgency, handle));
        }
    }

    fn start_repairs<R: Rules>(&mut self, state: &Namespace<R>, orders: &mut Orders<()>) {
        let allowance = state.policy.repair_bytes_per_s / (1_000 / BEAT_MS);
        self.debt_bytes = self.debt_bytes.saturating_sub(allowance);
        while self.debt_bytes < allowance
            && let Some((_, handle)) = self.queue.pop_first()
        {
            let Some((urgency, chain)) = self.need(state, handle) else { continue };
            self.tried.extend((urgency == Urgency::Short(0)).then_some(handle));
            let chunk = &state.chunks[&handle];
            let fetches = chain.iter().filter(|id| !self.is_intact(**id, handle, chunk)).count();
            self.debt_bytes +=
                MIN_REPAIR_BYTES.max(u64::from(chunk.length) * fetches.max(1) as u64);
            self.started.insert(handle, self.now_ms);
            propose(orders, Duty::Repair(handle, chain));
        }
    }

    /// How urgently a chunk should go to which chain, if that is possible and would help.
    fn need<R: Rules>(
        &self,
        state: &Namespace<R>,
        handle: Handle,
    ) -> Option<(Urgency, Vec<NodeId>)> {
        let chunk = state.chunks.get(&handle)?;
        if self.started.contains_key(&handle) || !chunk.holders.iter().any(|id| state.is_up(*id)) {
            return None;
        }
        let (chain, copies) = (placement::ideal(&state.servers, chunk), usize::from(chunk.copies));
        let intact = self.intact(state, handle, chunk);
        // The commit disowns the holders that are down, and that must not leave a single copy.
        if chain.len() < chunk.holders.len().min(copies).min(2) {
            return None;
        }
        if intact == 0 && self.tried.contains(&handle) {
            return Some((Urgency::Lost, chain));
        }
        if intact < chain.len() {
            return Some((Urgency::Short(intact), chain));
        }
        let is_misplaced = chain.iter().any(|id| !self.is_intact(*id, handle, chunk))
            || chain.len() == copies && chunk.holders.len() > copies;
        // Balance is no reason to interrupt a writer.
        (is_misplaced && !state.grants.contains_key(&handle)).then_some((Urgency::Misplaced, chain))
    }

    fn is_intact(&self, server: NodeId, handle: Handle, chunk: &Stored) -> bool {
        chunk.holders.contains(&server)
            && self.reports.get(&server).is_none_or(|report| !report.damaged.contains(&handle))
    }

    fn intact<R: Rules>(&self, state: &Namespace<R>, handle: Handle, chunk: &Stored) -> usize {
        chunk
            .holders
            .iter()
            .filter(|id| state.is_up(**id) && self.is_intact(**id, handle, chunk))
            .count()
    }

    fn health<R: Rules>(&self, state: &Namespace<R>) -> Health {
        let mut health = Health { chunks: state.chunks.len() as u64, ..Health::default() };
        for (id, server) in state.servers.clone() {
            health.servers.insert(id, ServerHealth { server, chunks: 0, bytes: 0, damaged: 0 });
        }
        for (handle, chunk) in &state.chunks {
            let intact = self.intact(state, *handle, chunk);
            let wanted = state.servers.len().min(chunk.copies.into());
            health.unavailable += u64::from(intact == 0);
            health.under_replicated += u64::from(intact < wanted);
            for id in &chunk.holders {
                let server = health.servers.get_mut(id).expect("holders have registered");
                server.chunks += 1;
                server.bytes += u64::from(chunk.length);
                server.damaged += u64::from(!self.is_intact(*id, *handle, chunk));
            }
        }
        health
    }
}
