//! Evens out the slots among the shards, and takes each move through its phases.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use synod_engine::Instant;

use super::{Members, Planner};
use crate::{Import, Map, Move, MoveId, Phase, SLOTS, ShardId};

/// Maximum number of slots in one move. It bounds the keys that wait during the seal, and the work
/// that a cancelled move wastes.
const MAX_SLOTS: u16 = 2048;
/// Time after which a sealed move is cancelled, so that its slots are served again.
const SEAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause before new moves after one was cancelled.
const RETRY_DELAY: Duration = Duration::from_secs(1);

enum Step {
    Wait,
    Seal,
    Finish,
    Cancel,
}

impl Planner {
    /// Seals, finishes or cancels the moves that are ready for it.
    pub(super) fn advance_moves(&mut self, map: &mut Map, now: Instant) {
        self.sealed_at.retain(|id, _| map.moves.iter().any(|moving| moving.id == *id));
        for moving in core::mem::take(&mut map.moves) {
            match self.next_step(&moving, map, now) {
                Step::Wait => map.moves.push(moving),
                Step::Seal => {
                    let phase = Phase::Sealed;
                    map.moves.push(Move { phase, sealed_in: map.version + 1, ..moving });
                }
                Step::Finish => map.assign(moving.slots, moving.to),
                Step::Cancel => self.next_move_at = now + RETRY_DELAY,
            }
        }
    }

    fn next_step(&mut self, moving: &Move, map: &Map, now: Instant) -> Step {
        let sides = [(moving.from, moving.from_epoch), (moving.to, moving.to_epoch)];
        let hosts = sides.iter().flat_map(|(shard, _)| &map.shards[shard].copies);
        let hosts: Option<Vec<_>> = hosts.map(|node| self.survey.host(*node)).collect();
        let has_primary = |(shard, epoch): &(ShardId, u64)| {
            self.survey.primary(*shard).is_some_and(|(_, primary)| primary.epoch == *epoch)
        };
        let Some(hosts) = hosts.filter(|_| sides.iter().all(has_primary)) else {
            return Step::Cancel;
        };
        let import = hosts.iter().find_map(|host| host.imports.get(&moving.id));
        let is_healthy =
            sides.iter().all(|(shard, epoch)| self.healthy_epoch(*shard, map) == Some(*epoch));
        let is_seal_known = hosts.iter().all(|host| host.version >= moving.sealed_in);
        match (moving.phase, import) {
            (_, Some(Import::Failed)) => Step::Cancel,
            (Phase::Copying, Some(_)) if is_healthy => Step::Seal,
            (Phase::Copying, _) => Step::Wait,
            (Phase::Sealed, Some(Import::Ready)) if is_healthy && is_seal_known => Step::Finish,
            (Phase::Sealed, _) => {
                match now.since(*self.sealed_at.entry(moving.id).or_insert(now)) {
                    age if age < SEAL_TIMEOUT => Step::Wait,
                    _ => Step::Cancel,
                }
            }
        }
    }

    /// Starts moves from the shards with too many slots to those with too few.
    pub(super) fn start_moves(&self, map: &mut Map, members: &Members, now: Instant) {
        if now < self.next_move_at {
            return;
        }
        let (mut sources, mut targets) = (Vec::new(), Vec::new());
        for (id, share) in shares(map) {
            let epoch = self.settled_epoch(id, map, members, now);
            let Some(epoch) = epoch.filter(|_| map.move_of(id).is_none()) else { continue };
            match map.slot_count(id) {
                count if count > share => sources.push((count - share, id, epoch)),
                count if count < share => targets.push((share - count, id, epoch)),
                _ => {}
            }
        }
        for ((surplus, from, from_epoch), (lack, to, to_epoch)) in sources.into_iter().zip(targets)
        {
            let last = map.slots_of(from).next_back().expect("a source has slots");
            let count = surplus.min(lack).min(MAX_SLOTS).min(last.end - last.start);
            map.last_move += 1;
            let (id, slots, phase) =
                (MoveId(map.last_move), last.end - count..last.end, Phase::Copying);
            map.moves.push(Move { id, slots, from, from_epoch, to, to_epoch, phase, sealed_in: 0 });
        }
    }
}

/// The number of slots that each shard should have. The largest shards keep the remainder.
fn shares(map: &Map) -> Vec<(ShardId, u16)> {
    let (mut homed, homeless): (Vec<_>, Vec<_>) =
        map.shards.keys().copied().partition(|id| map.shards[id].home.is_some());
    homed.sort_by_key(|id| Reverse(map.slot_count(*id)));
    let count = homed.len() as u16;
    let share =
        |(position, id): (u16, ShardId)| (id, SLOTS / count + u16::from(position < SLOTS % count));
    homeless.into_iter().map(|id| (id, 0)).chain((0..).zip(homed).map(share)).collect()
}
