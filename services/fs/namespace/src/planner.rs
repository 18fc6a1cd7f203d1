//! Decides whether a chunk needs a repair, and to which servers it moves.
//!
//! The leader builds one [`Planner`] per tick. Judging a chunk then takes time in proportion to its
//! copies. Only the choice of a new server looks at all servers.
//!
//! Balancing cannot oscillate. Each move either lowers the number of copies that share a rack or a
//! host, or keeps that number and lowers the sum of `used² / capacity` over all servers.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Reverse;

use synod_engine::NodeId;

use crate::chunks::Handle;
use crate::placement::{Candidate, Draw, candidates, fill};
use crate::tables::Stored;
use crate::{Namespace, Reports};

/// A chunk moves for balance only if its source is this much fuller than its target.
const IMBALANCE_PERCENT: u128 = 5;

/// The order of repairs, most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// The chunk has only this many intact copies.
    Short(usize),
    /// A draining server holds the chunk.
    Draining,
    /// The chunk is in the master's state, and is due to move to chunk servers.
    Logged,
    /// The chunk has enough copies, and a surplus or damaged one.
    Misplaced,
    /// Moving one copy may improve the spread over racks and hosts, or the balance.
    Unbalanced,
    /// The chunk has no intact copy, and a repair has failed. It must not use up the bandwidth of
    /// chunks that can be saved.
    Lost,
}

/// The repair that a chunk needs.
#[derive(Clone, Copy)]
pub(crate) struct Need {
    pub(crate) urgency: Urgency,
    /// The number of servers in the new chain.
    length: usize,
    /// Whether an earlier repair of the chunk has failed.
    is_retry: bool,
}

/// The servers at one tick of the leader.
pub(crate) struct Planner<'a> {
    pub(crate) state: &'a Namespace,
    pub(crate) reports: &'a Reports,
    /// The servers that are up and not draining, in the order of their ids.
    servers: Vec<Candidate<'a>>,
    /// The number of servers that are not draining.
    staying: usize,
    /// The number of those that are up or in a planned restart.
    present: usize,
    open: Open,
}

/// A summary of the servers that take new copies.
#[derive(Default)]
struct Open {
    servers: usize,
    racks: usize,
    hosts: usize,
    mean_fill: u128,
    lowest_fill: u128,
    largest_bytes: u64,
}

impl Open {
    fn new(servers: &[Candidate<'_>]) -> Self {
        let open = || servers.iter().filter(|candidate| !candidate.server.is_full);
        let capacities = || open().map(|candidate| candidate.capacity_bytes);
        let used_bytes = open().map(|candidate| candidate.used_bytes).sum();
        Self {
            servers: open().count(),
            racks: open().map(|candidate| &candidate.server.rack).collect::<BTreeSet<_>>().len(),
            hosts: open().filter_map(|candidate| candidate.host).collect::<BTreeSet<_>>().len(),
            mean_fill: fill(used_bytes, capacities().fold(0, u64::saturating_add)),
            lowest_fill: open().map(Candidate::fill).min().unwrap_or_default(),
            largest_bytes: capacities().max().unwrap_or_default(),
        }
    }
}

/// Whether a chunk should leave `source` for a server that has `target_fill` with half of the chunk.
fn is_worth_moving(source: &Candidate<'_>, chunk: &Stored, target_fill: u128) -> bool {
    let used_bytes = source.used_bytes.saturating_sub(half(chunk));
    chunk.length > 0
        && fill(used_bytes, source.capacity_bytes) * 100 > target_fill * (100 + IMBALANCE_PERCENT)
}

fn half(chunk: &Stored) -> u64 {
    u64::from(chunk.length).div_ceil(2)
}

impl<'a> Planner<'a> {
    /// `moving` has the bytes that repairs in flight add to servers or take from them.
    pub(crate) fn new(
        state: &'a Namespace,
        reports: &'a Reports,
        moving: impl Iterator<Item = (NodeId, i64)>,
    ) -> Self {
        let mut servers = candidates(&state.servers, &state.chunks);
        servers.retain(|candidate| !state.servers.is_draining(candidate.id));
        let is_present = |id: &NodeId| state.servers.is_up(*id) || reports.is_restarting(*id);
        let (staying, present) =
            (state.servers.staying().count(), state.servers.staying().filter(is_present).count());
        let mut planner = Self { state, reports, servers, staying, present, open: Open::default() };
        moving.for_each(|(id, bytes)| planner.add_bytes(id, bytes));
        planner.open = Open::new(&planner.servers);
        planner
    }

    pub(crate) fn add_bytes(&mut self, id: NodeId, bytes: i64) {
        if let Ok(index) = self.servers.binary_search_by_key(&id, |candidate| candidate.id) {
            let used_bytes = &mut self.servers[index].used_bytes;
            *used_bytes = used_bytes.saturating_add_signed(bytes);
        }
    }

    /// The holders that are up, are not draining and have an intact copy.
    fn keepers(&self, handle: Handle, chunk: &Stored) -> Vec<&Candidate<'a>> {
        let intact = chunk.holders.iter().filter(|id| self.reports.is_intact(**id, handle, chunk));
        let find = |id| self.servers.binary_search_by_key(id, |candidate| candidate.id).ok();
        intact.filter_map(find).map(|index| &self.servers[index]).collect()
    }

    /// Judges a chunk. `failed` is the urgency of its last repair, if that has not succeeded.
    pub(crate) fn need(&self, handle: Handle, failed: Option<Urgency>) -> Option<Need> {
        let (state, reports) = (self.state, self.reports);
        let chunk = state.chunks.get(handle)?;
        let (copies, keepers) = (usize::from(chunk.copies), self.keepers(handle, chunk));
        // A chain of one would let writers continue with a single copy.
        let least = copies.min(self.staying.clamp(1, 2));
        // A full server keeps an intact copy, and gets no new one.
        let full = keepers.iter().filter(|keeper| keeper.server.is_full).count();
        // A drain waits for a full server no more than for one that is down. Otherwise one full disk
        // would prevent every replacement in a cluster of three. It does wait if all are full.
        let closed = self.servers.len() - self.open.servers - full;
        let usable = if self.open.servers > 0 { self.present - closed } else { self.present };
        let wanted = usable.clamp(least, copies);
        let placed = copies.min(self.open.servers + full);
        // A draining server keeps its copy only while fewer than `wanted` others can have one.
        let available = reports.available(&state.servers, handle, chunk);
        let retained = (available - keepers.len()).min(wanted.saturating_sub(placed));
        let length = placed + retained;
        let need = |urgency| Some(Need { urgency, length, is_retry: failed.is_some() });
        if chunk.holders.is_empty() && state.chunks.logged().contains(handle) {
            return if length >= least { need(Urgency::Logged) } else { None };
        }
        let up = chunk.holders.iter().filter(|id| state.servers.is_up(**id)).count();
        if up == 0 || length < least.min(chunk.holders.len()) {
            return None;
        }
        if available == 0 && matches!(failed, Some(Urgency::Short(0) | Urgency::Lost)) {
            return need(Urgency::Lost);
        }
        if available + reports.awaited(&state.servers, chunk) < length {
            return need(Urgency::Short(available));
        }
        let draining = chunk.holders.iter().filter(|id| state.servers.is_draining(**id)).count();
        if length >= wanted && draining > retained {
            return need(Urgency::Draining);
        }
        let urgency = if keepers.len() < placed || length == copies && up > copies {
            Urgency::Misplaced
        } else if keepers.len() == copies && self.may_improve(chunk, &keepers) {
            Urgency::Unbalanced
        } else {
            return None;
        };
        // Balance does not interrupt a writer, and would only move chunks back after a restart.
        if state.leases.contains(handle) || !reports.roster.restarting.is_empty() {
            return None;
        }
        need(urgency)
    }

    /// A quick test that every chunk passes for which [`Self::improve`] finds a new rack, a new
    /// host or an emptier server.
    fn may_improve(&self, chunk: &Stored, keepers: &[&Candidate<'a>]) -> bool {
        let Open { servers, racks, hosts, mean_fill, lowest_fill, largest_bytes } = self.open;
        if servers == keepers.iter().filter(|keeper| !keeper.server.is_full).count() {
            return false;
        }
        let (mut used_racks, mut used_hosts) = (0, 0);
        for (index, keeper) in keepers.iter().enumerate() {
            let overlap = keeper.overlap(&keepers[..index]);
            used_racks += usize::from(overlap.rack == 0);
            used_hosts += usize::from(overlap.host == 0);
        }
        let best_fill = lowest_fill + fill(half(chunk), largest_bytes);
        used_racks < racks.min(keepers.len())
            || used_hosts < hosts.min(keepers.len())
            || keepers.iter().any(|keeper| {
                keeper.fill() > mean_fill && is_worth_moving(keeper, chunk, best_fill)
            })
    }

    /// The holders that a repair of this chunk will probably read.
    pub(crate) fn sources(&self, handle: Handle) -> Vec<NodeId> {
        let chunk = &self.state.chunks[handle];
        let keepers = self.keepers(handle, chunk);
        if keepers.is_empty() {
            return chunk
                .holders
                .iter()
                .copied()
                .filter(|id| self.state.servers.is_up(*id))
                .collect();
        }
        keepers.iter().map(|keeper| keeper.id).collect()
    }

    /// The chain that meets `need`, with the present holders first. `None` if no move would help.
    pub(crate) fn chain(
        &self,
        handle: Handle,
        need: Need,
        is_busy: impl Fn(NodeId) -> bool,
    ) -> Option<Vec<NodeId>> {
        let chunk = &self.state.chunks[handle];
        let keepers = self.keepers(handle, chunk);
        // The time is part of the seed, so that a repair that has failed tries other servers.
        let draw = Draw::new(handle.0 ^ self.reports.now_ms.rotate_left(32), chunk.copies);
        let is_kept = |id| keepers.iter().any(|keeper| keeper.id == id);
        let others =
            self.servers.iter().filter(|other| !other.server.is_full && !is_kept(other.id));
        let others = others.map(|other| (other, is_busy(other.id)));
        let mut chain = Vec::new();
        if need.urgency == Urgency::Unbalanced {
            chain = self.improve(chunk, &keepers, draw, &others)?;
        } else {
            let kept = keepers.iter().map(|keeper| (*keeper, false));
            Draw::LEAST_FILLED.extend(&mut chain, need.length, kept);
            if !need.is_retry {
                let damaged = others.clone().filter(|(other, _)| chunk.holders.contains(&other.id));
                draw.extend(&mut chain, need.length, damaged);
            }
            let taken: Vec<_> = chain.iter().map(|candidate| candidate.id).collect();
            draw.extend(
                &mut chain,
                need.length,
                others.filter(|(other, _)| !taken.contains(&other.id)),
            );
        }
        let mut chain: Vec<_> = chain.iter().map(|candidate| candidate.id).collect();
        chain.sort_by_key(|id| {
            chunk.holders.iter().position(|held| held == id).unwrap_or(usize::MAX)
        });
        let draining = chunk.holders.iter().copied().filter(|id| {
            self.state.servers.is_draining(*id)
                && self.state.servers.is_up(*id)
                && self.reports.is_intact(*id, handle, chunk)
        });
        chain.extend(draining.take(need.length - chain.len()));
        Some(chain)
    }

    /// Replaces one of the `keepers` with one of the `others`, the fullest keeper if possible.
    fn improve<'b>(
        &self,
        chunk: &Stored,
        keepers: &[&'b Candidate<'a>],
        draw: Draw,
        others: &(impl Iterator<Item = (&'b Candidate<'a>, bool)> + Clone),
    ) -> Option<Vec<&'b Candidate<'a>>> {
        let mut sources = keepers.to_vec();
        sources.sort_by_key(|source| Reverse(source.fill()));
        sources.into_iter().find_map(|source| {
            let mut chain = keepers.to_vec();
            chain.retain(|keeper| keeper.id != source.id);
            let (rest, mean_fill) = (chain.clone(), self.open.mean_fill);
            let (before, is_above_mean) = (source.overlap(&rest), source.fill() > mean_fill);
            let targets = others.clone().filter(|(target, _)| {
                let after = target.overlap(&rest);
                if after != before {
                    return after.rack <= before.rack && after.host <= before.host;
                }
                let midpoint = || fill(target.used_bytes + half(chunk), target.capacity_bytes);
                is_above_mean
                    && target.fill() < mean_fill
                    && is_worth_moving(source, chunk, midpoint())
            });
            draw.extend(&mut chain, keepers.len(), targets);
            (chain.len() == keepers.len()).then_some(chain)
        })
    }
}
