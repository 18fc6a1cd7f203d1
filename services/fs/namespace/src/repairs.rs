//! Finds the chunks that need a repair, and starts the most urgent ones within each server's
//! bandwidth.
//!
//! A chunk is examined when a holder reports damage or changes its state, after each repair, and by
//! an endless scan. Every server has its own budget, so repair gets faster as the cluster grows.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem::take;

use synod_codec::hash_chained;
use synod_engine::{NodeId, SmallMap};

use crate::chunks::Handle;
use crate::features::Feature;
use crate::planner::{Planner, Urgency};
use crate::{Namespace, Reports};

/// Chunks scanned per tick: a million in a minute.
const SCAN_CHUNKS: usize = 4_096;
/// Chunks examined per tick because the state of a holder has changed.
const SWEEP_CHUNKS: usize = 8_192;
/// Queued chunks that one tick tries to start.
const MAX_ATTEMPTS: usize = 4_096;
/// Searches for a chain per tick. Each looks at all servers.
const MAX_SEARCHES: usize = 1_024;
/// Repairs started per tick. Each takes two entries of the log.
const MAX_STARTS: usize = 512;
/// Chunks that one tick tries to move for balance.
const MAX_BALANCE_MOVES: usize = 256;
/// Minimum cost of a repair, since even the smallest needs its syncs.
const MIN_REPAIR_BYTES: u64 = 512 << 10;
/// Pause after a successful repair, in which heartbeats withdraw their reports of damage.
const SETTLE_MS: u64 = 1_000;
/// Pause of balancing after a server has returned. Its surplus copies distort the fill of the others
/// until they are dropped, and a chunk that was just repaired keeps its surplus for [`SETTLE_MS`].
const RETURN_MS: u64 = 2 * SETTLE_MS;
/// A server that is silent for longer takes part in no new repair.
const SILENT_MS: u64 = 3_000;

/// The leader's repairs, queued and in flight.
#[derive(Default)]
pub(crate) struct Repairs {
    /// The next chunk to scan.
    cursor: Handle,
    /// The servers that were down, draining or restarting at the last tick.
    unusual: SmallMap<NodeId, [bool; 3]>,
    /// Servers whose chunks are being examined, with the next chunk of each.
    sweeps: SmallMap<NodeId, Handle>,
    /// Chunks to examine at the next tick.
    suspects: BTreeSet<Handle>,
    queue: BTreeSet<(Urgency, Handle)>,
    /// A random sample of the unbalanced chunks that this tick has seen.
    unbalanced: BTreeSet<(u64, Handle)>,
    /// No chunk moves for balance before this time.
    balance_from_ms: u64,
    started: BTreeMap<Handle, Started>,
    /// The urgency of each repair that has started and not succeeded.
    tried: BTreeMap<Handle, Urgency>,
    /// Bytes that each server has been granted ahead of its bandwidth.
    debt_bytes: SmallMap<NodeId, u64>,
}

/// A repair that was proposed.
#[derive(Default)]
struct Started {
    /// No other repair of the chunk starts until then.
    until_ms: u64,
    /// The bytes that the commit will add to servers or take from them.
    moving: Vec<(NodeId, i64)>,
}

/// The work of one tick.
#[derive(Default)]
struct Round {
    /// Each server's bandwidth per tick.
    allowance_bytes: u64,
    searches: usize,
    /// Servers that a repair of this urgency waits for. Less urgent repairs leave them alone.
    awaited: SmallMap<NodeId, Urgency>,
    chains: Vec<(Handle, Vec<NodeId>)>,
}

impl Round {
    fn is_over(&self) -> bool {
        self.searches == MAX_SEARCHES || self.chains.len() == MAX_STARTS
    }
}

impl Repairs {
    pub(crate) fn suspect(&mut self, handles: impl Iterator<Item = Handle>) {
        self.suspects.extend(handles);
    }

    /// A write or repair has made its chain the holders.
    pub(crate) fn committed(&mut self, handle: Handle) {
        self.tried.remove(&handle);
        self.started.entry(handle).and_modify(|started| started.moving.clear());
    }

    pub(crate) fn moved(&mut self, handle: Handle, now_ms: u64) {
        self.tried.remove(&handle);
        self.started.insert(handle, Started { until_ms: now_ms + SETTLE_MS, moving: Vec::new() });
    }

    /// Returns the chunks to repair now, with their chains.
    pub(crate) fn tick(
        &mut self,
        state: &Namespace,
        reports: &Reports,
        allowance_bytes: u64,
    ) -> Vec<(Handle, Vec<NodeId>)> {
        self.started.retain(|handle, started| {
            let is_over = started.until_ms < reports.now_ms;
            self.suspects.extend(is_over.then_some(*handle));
            !is_over
        });
        self.debt_bytes.retain(|_, debt_bytes| {
            *debt_bytes = debt_bytes.saturating_sub(allowance_bytes);
            *debt_bytes > 0
        });
        let moving = self.started.values().flat_map(|started| started.moving.iter().copied());
        let mut planner = Planner::new(state, reports, moving);
        self.begin_sweeps(state, reports);
        self.examine(&planner);

        let mut round = Round { allowance_bytes, ..Round::default() };
        let queued = self.queue.iter().copied().take(MAX_ATTEMPTS);
        let (urgent, lost): (Vec<_>, Vec<_>) = queued.partition(|entry| entry.0 != Urgency::Lost);
        // From feature level 5 on, logged chunks move in packs.
        let logged = state.chunks.logged().due(state.context.uptime_ms());
        let logged = logged.take_while(|_| !state.context.has(Feature::Packs));
        let logged = logged.filter(|handle| !self.started.contains_key(handle));
        let logged = logged.take(MAX_STARTS).map(|handle| (Urgency::Logged, handle));
        let mut entries: Vec<_> = urgent.into_iter().chain(logged).collect();
        entries.sort_unstable();
        let unbalanced = take(&mut self.unbalanced).into_iter();
        entries.extend(unbalanced.map(|(_, handle)| (Urgency::Unbalanced, handle)).chain(lost));
        for entry in entries {
            if round.is_over() {
                break;
            }
            if self.try_start(&mut planner, &mut round, entry) {
                self.queue.remove(&entry);
            }
        }
        round.chains
    }

    fn begin_sweeps(&mut self, state: &Namespace, reports: &Reports) {
        let states = state.servers.all().iter().map(|(id, server)| {
            (*id, [!server.is_up, state.servers.is_draining(*id), reports.is_restarting(*id)])
        });
        let unusual: SmallMap<_, _> = states.filter(|(_, flags)| flags.contains(&true)).collect();
        for id in unusual.keys().chain(self.unusual.keys()) {
            if unusual.get(id) != self.unusual.get(id) {
                self.sweeps.insert(*id, Handle::default());
            }
        }
        if self.unusual.keys().any(|id| !unusual.contains_key(id)) {
            self.balance_from_ms = reports.now_ms + RETURN_MS;
        }
        self.unusual = unusual;
    }

    fn examine(&mut self, planner: &Planner<'_>) {
        let (state, mut handles) = (planner.state, Vec::new());
        while handles.len() < SWEEP_CHUNKS
            && let Some((id, from)) = self.sweeps.pop_first()
        {
            let mut held = state.chunks.held().by(id, from);
            handles.extend(held.by_ref().take(SWEEP_CHUNKS - handles.len()));
            self.sweeps.extend(held.next().map(|next| (id, next)));
        }
        let mut scanned = state.chunks.chunks_from(self.cursor).map(|(handle, _)| *handle);
        handles.extend(scanned.by_ref().take(SCAN_CHUNKS));
        self.cursor = scanned.next().unwrap_or_default();
        if self.cursor == Handle::default() {
            self.tried.retain(|handle, _| state.chunks.contains(*handle));
        }
        handles.extend(take(&mut self.suspects));
        for handle in handles.into_iter().filter(|handle| !self.started.contains_key(handle)) {
            match planner.need(handle, self.tried.get(&handle).copied()).map(|need| need.urgency) {
                None | Some(Urgency::Logged) => {}
                Some(Urgency::Unbalanced) if planner.reports.now_ms < self.balance_from_ms => {}
                Some(Urgency::Unbalanced) => {
                    let rank = hash_chained(handle.0, &planner.reports.now_ms.to_le_bytes());
                    self.unbalanced.insert((rank, handle));
                    if self.unbalanced.len() > MAX_BALANCE_MOVES {
                        self.unbalanced.pop_last();
                    }
                }
                Some(urgency) => drop(self.queue.insert((urgency, handle))),
            }
        }
    }

    /// Starts the chunk's repair if it still needs one. Returns false if it must wait for a server.
    fn try_start(
        &mut self,
        planner: &mut Planner<'_>,
        round: &mut Round,
        (queued_as, handle): (Urgency, Handle),
    ) -> bool {
        let need = planner.need(handle, self.tried.get(&handle).copied());
        let Some(need) = need.filter(|_| !self.started.contains_key(&handle)) else { return true };
        if need.urgency != queued_as {
            self.suspects.insert(handle);
            return true;
        }
        let (state, reports) = (planner.state, planner.reports);
        let is_busy = |id: NodeId| {
            self.debt_bytes.get(&id).copied().unwrap_or(0) >= round.allowance_bytes
                || round.awaited.get(&id).is_some_and(|urgency| *urgency < need.urgency)
                || reports.silent_ms(id) > SILENT_MS
        };
        let mut servers = planner.sources(handle);
        if !servers.iter().any(|id| is_busy(*id)) {
            round.searches += 1;
            let Some(chain) = planner.chain(handle, need, is_busy) else { return true };
            let chunk = &state.chunks[handle];
            // Servers outside the chain are read only if the chain has no copy.
            if chain.iter().any(|id| reports.is_intact(*id, handle, chunk)) {
                servers.clear();
            }
            servers.retain(|id| !chain.contains(id));
            servers.extend(&chain);
            if !servers.iter().any(|id| is_busy(*id)) {
                for id in servers {
                    let cost_bytes = MIN_REPAIR_BYTES.max(chunk.length.into());
                    *self.debt_bytes.entry(id).or_default() += cost_bytes;
                }
                self.tried.insert(handle, need.urgency);
                self.record(planner, handle, &chain);
                round.chains.push((handle, chain));
                return true;
            }
        }
        // A repair that waits for a silent server must not hold up the others.
        if servers.iter().all(|id| reports.silent_ms(*id) <= SILENT_MS) {
            for id in servers {
                round.awaited.entry(id).or_insert(need.urgency);
            }
        }
        false
    }

    /// Notes a repair that starts, so that later choices count its bytes.
    fn record(&mut self, planner: &mut Planner<'_>, handle: Handle, chain: &[NodeId]) {
        let chunk = &planner.state.chunks[handle];
        let bytes = i64::from(chunk.length);
        let added = chain.iter().filter(|id| !chunk.holders.contains(id)).map(|id| (*id, bytes));
        let dropped = chunk.holders.iter().filter(|id| !chain.contains(id)).map(|id| (*id, -bytes));
        let moving: Vec<_> = added.chain(dropped).collect();
        for (id, bytes) in &moving {
            planner.add_bytes(*id, *bytes);
        }
        let until_ms = planner.reports.now_ms + planner.state.policy.silence_ms;
        self.started.insert(handle, Started { until_ms, moving });
    }
}
