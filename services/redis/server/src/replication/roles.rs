//! Applies the map and the election's assignment to one copy, and describes the result.

use std::ops::Range;

use synod_consensus::Epoch;
use synod_election::failover::Progress;
use synod_election::failover::hosted::{self, Assignment};
use synod_engine::NodeId;
use synod_redis_core::replication::{History, Replica};
use synod_redis_core::{CopyReport, Map, Picture, SLOTS, ShardId};
use tracing::info;

use super::follow::Source;
use super::state::{Ended, Role, ShardReplication};
use crate::clock;
use crate::shard::ShardState;

/// Makes a copy obey `assignment` and the picture's map.
pub(super) fn obey(state: &mut ShardState, picture: &Picture, assignment: &Assignment) {
    let (id, now_ms) = (ShardId(assignment.shard), clock::now_ms());
    let is_new_map = state.replication.map_version != picture.map.version;
    if is_new_map {
        apply_map(state, id, &picture.map);
    }
    let epoch = (assignment.role == hosted::Role::Primary).then_some(assignment.epoch);
    if state.replication.epoch() != epoch {
        demote(state, id);
        if epoch.is_some() {
            promote(state, assignment, now_ms);
        }
    }
    let replication = &mut state.replication;
    let is_new_serial = replication.serial != assignment.serial;
    replication.serial = assignment.serial;
    replication.lease = assignment.lease;
    replication.handover_to = assignment.handover_to;
    let followed = assignment.primary.filter(|_| assignment.role == hosted::Role::Replica);
    replication.source = followed.map(|host| Source { host, epoch: assignment.epoch });
    replication.replicas.clone_from(&assignment.copies);
    replication.replicas.retain(|host| *host != picture.me);
    // Expiry and eviction are writes, which must pause during a handover.
    state.keyspace.set_primary(epoch.is_some() && assignment.handover_to.is_none());
    let Role::Primary(primary) = &mut replication.role else { return };
    primary.set_replicas(&replication.replicas);
    primary.set_safe(replication.is_safe);
    primary.observe_map(replication.map_version);
    primary.recorded(assignment.recorded);
    primary.tick(now_ms);
    if is_new_map || is_new_serial {
        replication.request_ack();
    }
    sweep(state);
}

fn apply_map(state: &mut ShardState, id: ShardId, map: &Map) {
    let replication = &mut state.replication;
    let mut owned = vec![false; SLOTS.into()];
    map.slots_of(id).flatten().for_each(|slot| owned[usize::from(slot)] = true);
    for (slot, (is_owned, was_owned)) in (0..SLOTS).zip(owned.iter().zip(&replication.owned)) {
        if is_owned != was_owned {
            state.keyspace.set_hidden(slot, !is_owned);
        }
    }
    replication.owned = owned;
    replication.map_version = map.version;
    replication.is_safe = map.safe;
    let moving = map.move_of(id).cloned();
    if moving.as_ref().map(|new| new.id) != replication.moving.as_ref().map(|old| old.id) {
        (replication.export, replication.import) = (None, None);
    }
    replication.moving = moving;
}

/// Ends the role of primary, if the copy has it. The copy keeps its data.
pub(super) fn demote(state: &mut ShardState, id: ShardId) {
    let replication = &mut state.replication;
    let Some(primary) = replication.primary() else { return };
    let (history, released) = (primary.position().history, primary.released());
    let confirmed = replication.replicas.iter().filter_map(|host| primary.confirmed(*host)).max();
    info!(shard = %id, epoch = history.epoch, "this node is no longer the primary of a cache shard");
    replication.ended = Some(Ended { history, released, confirmed });
    replication.disconnect_replicas();
    (replication.export, replication.import) = (None, None);
    replication.role = Role::Replica(take_replica(replication));
    state.keyspace.set_primary(false);
}

fn promote(state: &mut ShardState, assignment: &Assignment, now_ms: u64) {
    let replication = &mut state.replication;
    let replica = take_replica(replication);
    if replica.position().is_none() {
        state.keyspace.clear();
    }
    let (shard, epoch, keys) = (assignment.shard, assignment.epoch, state.keyspace.len());
    info!(shard, epoch, keys, "this node is now the primary of a cache shard");
    let history = History { epoch, nonce: getrandom::u64().unwrap_or(clock::now().as_nanos()) };
    replication.role = Role::Primary(replica.promote(history, replication.settings, now_ms));
    replication.swept_version = 0;
}

fn take_replica(replication: &mut ShardReplication) -> Replica {
    match std::mem::replace(&mut replication.role, Role::Replica(Replica::default())) {
        Role::Primary(primary) => primary.demote(),
        Role::Replica(replica) => replica,
    }
}

/// Drops the slots that a finished move has taken away, or that a cancelled move has left behind.
fn sweep(state: &mut ShardState) {
    let replication = &mut state.replication;
    if replication.is_map_current()
        && replication.handover_to.is_none()
        && replication.swept_version != replication.map_version
    {
        replication.swept_version = replication.map_version;
        // The slots of a move may be about to become this shard's, even if it has a new primary.
        let kept = replication.moving.as_ref().map_or(0..0, |moving| moving.slots.clone());
        drop_foreign_slots(state, 0..kept.start);
        drop_foreign_slots(state, kept.end..SLOTS);
    }
}

/// Drops those of `slots` that the shard does not own, here and on the replicas.
pub(super) fn drop_foreign_slots(state: &mut ShardState, slots: Range<u16>) {
    for slot in slots {
        if !state.replication.owned[usize::from(slot)] && state.keyspace.slot_len(slot) > 0 {
            state.keyspace.drop_slot(slot, &mut state.replication.effects);
        }
    }
    state.replication.commit();
}

/// The facts about a copy that the election and the planner need.
pub(super) fn report(state: &ShardState, id: ShardId) -> CopyReport {
    let replication = &state.replication;
    let position = match &replication.role {
        Role::Primary(primary) => Some(primary.position()),
        Role::Replica(replica) => replica.position(),
    };
    let wanted = replication.primary().map(|primary| primary.wanted().clone()).unwrap_or_default();
    let election = hosted::CopyReport {
        shard: id.0,
        serial: replication.serial,
        progress: position.map(|position| Progress {
            epoch: Epoch(position.history.epoch),
            offset: position.offset,
        }),
        caught_up: wanted.replicas.clone(),
        wanted: hosted::InSync { version: wanted.version, replicas: wanted.replicas },
        handover_ready: handover_ready(replication),
    };
    let stats = state.keyspace.stats();
    CopyReport { election, keys: stats.keys, used_bytes: stats.used_bytes }
}

/// The successor in a handover, once it has every write.
pub(super) fn handover_ready(replication: &ShardReplication) -> Option<NodeId> {
    let primary = replication.primary()?;
    replication.handover_to.filter(|successor| primary.has_everything(*successor))
}
