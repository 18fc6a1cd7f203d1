//! Remembers how the cache's state developed: for readiness, for health findings and for the log.

use std::time::Duration;

use synod_engine::{Instant, SmallMap, SmallSet};
use synod_redis_core::{Picture, ShardId, Survey};

/// Time without progress after which a starting node is ready although the cache is not.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which a missing primary or replica is reported. A handover takes less.
const TROUBLE_DELAY: Duration = Duration::from_secs(2);
/// Time for which a loss of data is reported.
const LOSS_DURATION: Duration = Duration::from_secs(600);

/// The condition of a shard that is not healthy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Trouble {
    NoPrimary,
    NoReplica,
}

/// The data that a shard has lost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Lost {
    Keys,
    Writes,
}

#[derive(Clone, Default, Debug)]
pub(super) struct History {
    /// Whether the cache has served since the node's start, or was awaited for long enough.
    pub has_started: bool,
    /// The number of keys that full copies have brought so far, and the time of its last change.
    progress: Option<(u64, Instant)>,
    troubles: SmallMap<(ShardId, Trouble), Instant>,
    /// The epoch and the time of each shard's latest loss.
    losses: SmallMap<(ShardId, Lost), (u64, Instant)>,
    logged: SmallSet<String>,
}

impl History {
    /// `safe` is the mode in this node's file.
    pub(super) fn observe(
        &mut self,
        picture: &Picture,
        survey: &Survey,
        safe: Option<bool>,
        now: Instant,
    ) {
        let map = &picture.map;
        self.has_started = self.has_started
            || is_serving(picture, survey) && safe.is_none_or(|safe| safe == map.safe)
            || self.is_start_stalled(picture, survey, now);
        let earlier = std::mem::take(&mut self.troubles);
        for &shard in map.shards.keys().filter(|shard| map.slot_count(**shard) > 0) {
            let mut copies = map.shards[&shard].copies.iter();
            let trouble = match survey.primary(shard) {
                None => Trouble::NoPrimary,
                Some(_) if map.hosts.len() == 1 => continue,
                Some((primary, _))
                    if copies.any(|node| *node != primary && survey.is_current(*node, shard)) =>
                {
                    continue;
                }
                Some(_) => Trouble::NoReplica,
            };
            self.troubles
                .insert((shard, trouble), earlier.get(&(shard, trouble)).copied().unwrap_or(now));
        }
        self.losses.retain(|(shard, _), _| map.shards.contains_key(shard));
        for &shard in map.shards.keys() {
            let Some((_, copy)) = survey.primary(shard) else { continue };
            let losses = [(copy.lost_keys, Lost::Keys), (copy.lost_writes, Lost::Writes)];
            for (_, lost) in losses.into_iter().filter(|(has_happened, _)| *has_happened) {
                if self.losses.get(&(shard, lost)).is_none_or(|(epoch, _)| *epoch < copy.epoch) {
                    self.losses.insert((shard, lost), (copy.epoch, now));
                }
            }
        }
        self.log(picture, safe);
    }

    /// The shards that have had this trouble for a while.
    pub(super) fn troubled(&self, trouble: Trouble, now: Instant) -> Vec<ShardId> {
        let lasting = self.troubles.iter().filter(|(_, since)| now.since(**since) >= TROUBLE_DELAY);
        lasting.filter(|(key, _)| key.1 == trouble).map(|(key, _)| key.0).collect()
    }

    /// The shards that have recently had this loss.
    pub(super) fn lost(&self, lost: Lost, now: Instant) -> Vec<ShardId> {
        let recent = self.losses.iter().filter(|(_, (_, at))| now.since(*at) < LOSS_DURATION);
        recent.filter(|(key, _)| key.1 == lost).map(|(key, _)| key.0).collect()
    }

    fn is_start_stalled(&mut self, picture: &Picture, survey: &Survey, now: Instant) -> bool {
        let copies = survey.host(picture.me).into_iter().flat_map(|host| host.copies.values());
        let keys = copies.filter(|copy| copy.offset.is_none()).map(|copy| copy.keys).sum();
        self.progress.take_if(|(earlier, _)| *earlier < keys);
        now.since(self.progress.get_or_insert((keys, now)).1) >= READY_TIMEOUT
    }

    /// Logs the lines that were not true at the last call.
    fn log(&mut self, picture: &Picture, safe: Option<bool>) {
        let map = &picture.map;
        let (mut notes, mut warnings) = (SmallSet::new(), SmallSet::new());
        for (id, shard) in &map.shards {
            let (slots, nodes) =
                (map.slot_count(*id), Vec::from_iter(shard.copies.iter().map(|node| node.0)));
            notes.insert(format!("shard {id} has {slots} slots, on nodes {nodes:?}"));
        }
        for (id, assignment) in &picture.assignments {
            let Some(primary) = assignment.primary else { continue };
            notes.insert(format!(
                "node {} is the primary of shard {id} in epoch {}",
                primary.0, assignment.epoch
            ));
            warnings.extend(assignment.loss.map(|loss| format!("shard {id}: {loss}")));
        }
        if map.version > 0 && safe == Some(!map.safe) {
            warnings.insert(format!(
                "this node has safe = {}, but follows the cluster's safe = {}",
                !map.safe, map.safe
            ));
        }
        notes.difference(&self.logged).for_each(|line| tracing::info!("cache: {line}"));
        warnings.difference(&self.logged).for_each(|line| tracing::warn!("cache: {line}"));
        self.logged = notes.into_iter().chain(warnings).collect();
    }
}

/// Whether every shard has a primary, and the copies on this host are current.
fn is_serving(picture: &Picture, survey: &Survey) -> bool {
    let (me, map) = (picture.me, &picture.map);
    let is_led = |shard: &ShardId| {
        picture.assignments.get(shard).is_some_and(|assignment| {
            assignment.primary.is_some_and(|primary| primary != me || assignment.lease.is_some())
        })
    };
    map.version > 0
        && map.shards.keys().all(is_led)
        && map.copies_on(me).all(|shard| survey.is_current(me, shard))
}
