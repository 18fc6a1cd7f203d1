//! The leader's duties: detecting silent servers, and repairing, draining and balancing chunks.
//!
//! The leader scans all chunks in a loop, queues those that are not where they belong, and starts
//! the most endangered first, as far as the bandwidth allows. A later scan finds failed repairs.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use synod_chunks::{Handle, Lease, Rules};
use synod_consensus::Epoch;
use synod_engine::NodeId;
use synod_replica::{Duties, Orders};

use crate::{
    Answer, Command, Done, Duty, Entry, Error, Heartbeat, Namespace, PAGE, Query, Reports,
    Response, Roster, Server, placement,
};

/// Interval of the maintenance timer.
const INTERVAL_MS: u64 = 250;
/// Interval between [`Duty::Tick`]s, while a lease or the trash can expire.
const TICK_MS: u64 = 2_000;
/// Chunks scanned per interval: a million in a minute.
const SCAN_CHUNKS: usize = 4_096;
/// Minimum cost of a repair, since even the smallest needs its syncs.
const MIN_REPAIR_BYTES: u64 = 512 << 10;
/// Pause after a successful repair, in which heartbeats withdraw their reports of damage.
const SETTLE_MS: u64 = 1_000;
/// A server that is no member is down after this much silence, if `silence_ms` is longer.
const REMOVED_SILENCE_MS: u64 = 3_000;

/// The duties of the master's leader.
#[derive(Default)]
pub struct Maintenance {
    reports: Reports,
    /// Repairs wait for the first [`Roster`], which may show that a silent server is restarting.
    has_roster: bool,
    /// Leases of repairs, by their primary. Each goes out with the answer to its next heartbeat.
    unsent: BTreeMap<NodeId, Vec<Lease>>,
    /// The next chunk to scan.
    cursor: Handle,
    /// Removed servers that the current scan has not found among any chunk's holders.
    unused: BTreeSet<NodeId>,
    queue: BTreeSet<(Urgency, Handle)>,
    /// Chunks whose repair has started, and the time until which no other is started.
    busy_until_ms: BTreeMap<Handle, u64>,
    /// Chunks without an intact copy whose repair has been tried.
    tried: BTreeSet<Handle>,
    /// Bytes that repairs have been granted ahead of the bandwidth.
    debt_bytes: u64,
}

/// The order of repairs, most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// The chunk has only this many intact copies.
    Short(usize),
    /// A draining server holds the chunk.
    Draining,
    /// The chunk has enough copies, but not where they belong.
    Misplaced,
    /// The chunk has no intact copy, and a repair has failed. It must not use up the bandwidth of
    /// chunks that can be saved.
    Lost,
}

fn entry(epoch: Epoch, duty: Duty) -> Bytes {
    Entry { now_ms: 0, command: Command::Duty(epoch, duty) }.encode()
}

fn propose(orders: &mut Orders<()>, duty: Duty) {
    orders.propose(entry(orders.epoch(), duty));
}

impl<R: Rules> Duties<Namespace<R>> for Maintenance {
    type Timer = ();

    fn begin(epoch: Epoch) -> Option<Bytes> {
        Some(entry(epoch, Duty::Begin))
    }

    fn has_begun(state: &Namespace<R>, epoch: Epoch) -> bool {
        state.counters.epoch == epoch
    }

    fn start(_: &Namespace<R>, orders: &mut Orders<()>) -> Self {
        orders.set_timer((), Duration::from_millis(INTERVAL_MS));
        Self::default()
    }

    fn applied(&mut self, response: &Response, _: &mut Orders<()>) {
        match response {
            Ok(Done::Committed(handle)) => drop(self.tried.remove(handle)),
            Ok(Done::Moved(handle)) => {
                self.tried.remove(handle);
                self.busy_until_ms.insert(*handle, self.reports.now_ms + SETTLE_MS);
            }
            Ok(Done::Repairing(lease)) => {
                let Some(primary) = lease.chain.first() else { return };
                let unsent = self.unsent.entry(*primary).or_default();
                if unsent.len() < PAGE {
                    unsent.push(Lease::clone(lease));
                }
            }
            _ => {}
        }
    }

    fn fired(&mut self, state: &Namespace<R>, (): (), orders: &mut Orders<()>) {
        orders.set_timer((), Duration::from_millis(INTERVAL_MS));
        self.reports.now_ms += INTERVAL_MS;
        let (now_ms, policy) = (self.reports.now_ms, state.policy);
        for (&id, server) in state.servers.iter().filter(|(_, server)| server.is_up) {
            let silent_ms = self.reports.silent_ms(id);
            if silent_ms > policy.silence_ms
                || silent_ms > REMOVED_SILENCE_MS && self.is_removed(id)
            {
                propose(orders, Duty::Register(id, Server { is_up: false, ..server.clone() }));
                // By the time the server returns, other chains may be better.
                self.unsent.remove(&id);
            }
        }
        let is_idle = state.grants.is_empty() && state.trash.is_empty() && state.freeing.is_empty();
        if now_ms.is_multiple_of(TICK_MS) && !is_idle {
            let trash_ms = state.shortened_trash_ms().unwrap_or(u64::MAX).min(policy.trash_ms);
            propose(orders, Duty::Tick { elapsed_ms: TICK_MS, trash_ms });
        }
        self.busy_until_ms.retain(|_, until_ms| now_ms <= *until_ms);
        if self.has_roster {
            self.scan(state, orders);
            self.start_repairs(state, orders);
        }
    }

    fn asked(
        &mut self,
        state: &Namespace<R>,
        query: &Query,
        orders: &mut Orders<()>,
    ) -> Option<Result<Answer, Error>> {
        Some(Ok(match query {
            Query::Repairs(id, heartbeat) => {
                self.receive_heartbeat(state, *id, heartbeat, orders);
                Answer::Repairs(self.unsent.remove(id).unwrap_or_default())
            }
            Query::Roster(roster) => {
                self.receive_roster(state, roster, orders);
                Answer::Roster
            }
            Query::Health => Answer::Health(state.health(&self.reports)),
            Query::Reports if self.has_roster => Answer::Reports(self.reports.clone()),
            _ => return None,
        }))
    }
}

impl Maintenance {
    fn receive_heartbeat<R: Rules>(
        &mut self,
        state: &Namespace<R>,
        id: NodeId,
        Heartbeat { server, range, damaged }: &Heartbeat,
        orders: &mut Orders<()>,
    ) {
        if state.servers.get(&id) != Some(server) {
            propose(orders, Duty::Register(id, server.clone()));
        }
        self.reports.last_heartbeat_ms.insert(id, self.reports.now_ms);
        let damaged = damaged.iter().take(PAGE).copied().filter(|h| state.chunks.contains_key(h));
        let known = self.reports.damaged.entry(id).or_default();
        known.retain(|handle| !range.contains(handle));
        known.extend(damaged.clone());
        damaged.for_each(|handle| self.consider(state, handle));
    }

    fn receive_roster<R: Rules>(
        &mut self,
        state: &Namespace<R>,
        roster: &Roster,
        orders: &mut Orders<()>,
    ) {
        (self.reports.roster, self.has_roster) = (roster.clone(), true);
        let servers = state.servers.keys().copied();
        let draining =
            servers.filter(|id| roster.draining.contains(id) || self.is_removed(*id)).collect();
        if roster.is_upgraded && (!state.is_upgraded || state.draining != draining) {
            propose(orders, Duty::Drain(draining));
        }
    }

    fn is_removed(&self, server: NodeId) -> bool {
        self.has_roster && !self.reports.roster.members.contains(&server)
    }

    fn scan<R: Rules>(&mut self, state: &Namespace<R>, orders: &mut Orders<()>) {
        let mut chunks = state.chunks.range(self.cursor..);
        for (handle, chunk) in chunks.by_ref().take(SCAN_CHUNKS) {
            self.unused.retain(|id| !chunk.holders.contains(id));
            self.consider(state, *handle);
        }
        self.cursor = chunks.next().map(|(handle, _)| *handle).unwrap_or_default();
        if self.cursor == Handle::default() {
            self.tried.retain(|handle| state.chunks.contains_key(handle));
            let removed: BTreeSet<_> =
                state.draining.iter().copied().filter(|id| self.is_removed(*id)).collect();
            removed.intersection(&self.unused).for_each(|id| propose(orders, Duty::Forget(*id)));
            self.unused = removed;
        }
    }

    fn consider<R: Rules>(&mut self, state: &Namespace<R>, handle: Handle) {
        if let Some((urgency, _)) = self.need(state, handle) {
            self.queue.insert((urgency, handle));
        }
    }

    fn start_repairs<R: Rules>(&mut self, state: &Namespace<R>, orders: &mut Orders<()>) {
        let allowance = state.policy.repair_bytes_per_s / (1_000 / INTERVAL_MS);
        self.debt_bytes = self.debt_bytes.saturating_sub(allowance);
        while self.debt_bytes < allowance
            && let Some((_, handle)) = self.queue.pop_first()
        {
            let Some((urgency, chain)) = self.need(state, handle) else { continue };
            self.tried.extend((urgency == Urgency::Short(0)).then_some(handle));
            let chunk = &state.chunks[&handle];
            let fetches = chain.iter().filter(|id| !self.reports.is_intact(**id, handle, chunk));
            self.debt_bytes +=
                MIN_REPAIR_BYTES.max(u64::from(chunk.length) * fetches.count().max(1) as u64);
            self.busy_until_ms.insert(handle, self.reports.now_ms + state.policy.silence_ms);
            propose(orders, Duty::Repair(handle, chain));
        }
    }

    /// Returns the chain that a chunk should move to, if a move is possible and would help.
    fn need<R: Rules>(
        &self,
        state: &Namespace<R>,
        handle: Handle,
    ) -> Option<(Urgency, Vec<NodeId>)> {
        let (chunk, reports) = (state.chunks.get(&handle)?, &self.reports);
        let up = chunk.holders.iter().filter(|id| state.is_up(**id)).count();
        if up == 0 || self.busy_until_ms.contains_key(&handle) {
            return None;
        }
        let is_intact = |id: NodeId| reports.is_intact(id, handle, chunk);
        let copies = usize::from(chunk.copies);
        // A chain of one would let writers continue with a single copy.
        let least = copies.min(state.staying().count().clamp(1, 2));
        let present = state.staying().filter(|id| state.is_up(*id) || reports.is_restarting(*id));
        let wanted = present.count().clamp(least, copies);
        let chain = placement::ideal(state, chunk, wanted, is_intact);
        if chain.len() < least.min(chunk.holders.len()) {
            return None;
        }
        let available = reports.available(state, handle, chunk);
        if available == 0 && self.tried.contains(&handle) {
            return Some((Urgency::Lost, chain));
        }
        if available + reports.awaited(state, chunk) < chain.len() {
            return Some((Urgency::Short(available), chain));
        }
        let is_replaced = |id: &NodeId| state.draining.contains(id) && !chain.contains(id);
        if chain.len() >= wanted && chunk.holders.iter().any(is_replaced) {
            return Some((Urgency::Draining, chain));
        }
        let is_misplaced =
            chain.iter().any(|id| !is_intact(*id)) || chain.len() == copies && up > copies;
        // Balance does not interrupt a writer, and would only move chunks back after a restart.
        let may_balance =
            !state.grants.contains_key(&handle) && reports.roster.restarting.is_empty();
        (is_misplaced && may_balance).then_some((Urgency::Misplaced, chain))
    }
}
