//! Records what clients observe of leases and watches, and checks it. The simulator and the torture
//! tests share these rules:
//!
//! 1. Unless a client revokes it, a lease lasts for its time to live after the last confirmed grant
//!    or renewal was *sent*.
//! 2. All keys of a lease are deleted at one revision, and none is set afterwards.
//! 3. A watch receives every event once and in order, or learns that its next one is compacted.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use synod_check::watch::{Batch, Event, Watched, check_watch};

/// The part of a key that precedes the id of its lease.
const MARKER: &str = "lease/";

/// The observations of all leases. Times count from any common start.
#[derive(Debug, Default)]
pub struct Leases(BTreeMap<i64, Lease>);

#[derive(Debug)]
struct Lease {
    ttl: Duration,
    /// The time at which the last confirmed grant or renewal was sent.
    renewed_at: Duration,
    revoked_at: Option<Duration>,
    /// The time at which a client first saw that the lease had ended.
    ended_at: Option<Duration>,
    /// The acknowledged puts, with their revisions.
    puts: Vec<(Bytes, u64)>,
}

/// The name of a key of `lease`. Such a key must be deleted only by the end of its lease.
pub fn key(prefix: &str, lease: i64, number: u64) -> Bytes {
    format!("{prefix}{MARKER}{lease}/{number}").into()
}

/// The lease in the name of a [`key`].
pub(crate) fn lease_of(key: &[u8]) -> Option<i64> {
    let (_, rest) = std::str::from_utf8(key).ok()?.split_once(MARKER)?;
    rest.split_once('/')?.0.parse().ok()
}

impl Leases {
    /// Records a confirmed grant that was sent at `sent_at`.
    pub fn granted(&mut self, id: i64, ttl: Duration, sent_at: Duration) {
        let lease =
            Lease { ttl, renewed_at: sent_at, revoked_at: None, ended_at: None, puts: Vec::new() };
        self.0.entry(id).or_insert(lease);
    }

    /// Records a confirmed renewal that was sent at `sent_at`.
    pub fn renewed(&mut self, id: i64, sent_at: Duration) {
        self.0.entry(id).and_modify(|lease| lease.renewed_at = lease.renewed_at.max(sent_at));
    }

    /// Records an acknowledged put of a [`key`].
    pub fn stored(&mut self, id: i64, key: Bytes, revision: u64) {
        self.0.entry(id).and_modify(|lease| lease.puts.push((key, revision)));
    }

    /// Records that a revocation is about to be sent.
    pub fn revoking(&mut self, id: i64, now: Duration) {
        self.0.entry(id).and_modify(|lease| lease.revoked_at = lease.revoked_at.or(Some(now)));
    }

    /// Records that the store no longer knows the lease.
    pub fn ended(&mut self, id: i64, now: Duration) {
        self.0.entry(id).and_modify(|lease| lease.ended_at = lease.ended_at.or(Some(now)));
    }

    /// Records the ends of the leases whose keys `events` delete.
    pub fn watched(&mut self, events: &[Event], now: Duration) {
        let deletions = events.iter().filter(|event| event.value.is_none());
        deletions.filter_map(|event| lease_of(&event.key)).for_each(|id| self.ended(id, now));
    }

    pub fn contains(&self, id: i64) -> bool {
        self.0.contains_key(&id)
    }

    /// The number of leases that were seen to end without a revocation.
    pub fn expired(&self) -> usize {
        self.0
            .values()
            .filter(|lease| lease.ended_at.is_some() && lease.revoked_at.is_none())
            .count()
    }

    /// Checks rule 1, for servers whose clocks run up to `drift_ppm` millionths too fast.
    pub fn check_expiry(&self, drift_ppm: u32) -> Result<(), String> {
        for (id, Lease { ttl, renewed_at, revoked_at, ended_at, .. }) in &self.0 {
            let Some(ended_at) = *ended_at else { continue };
            let guaranteed = *ttl * 1_000_000 / (1_000_000 + drift_ppm);
            if ended_at < *renewed_at + guaranteed && revoked_at.is_none_or(|at| at > ended_at) {
                return Err(format!(
                    "lease {id:016x} expired early: it has a time to live of {ttl:?}, was renewed \
                     at {renewed_at:?}, and had ended at {ended_at:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks rule 2 against all events, after every lease has ended.
    pub fn check_keys(&self, history: &[Event]) -> Result<(), String> {
        let mut by_lease = BTreeMap::<i64, Vec<&Event>>::new();
        for event in history {
            lease_of(&event.key).inspect(|id| by_lease.entry(*id).or_default().push(event));
        }
        for (id, lease) in &self.0 {
            let events = by_lease.remove(id).unwrap_or_default();
            let (puts, deletions): (Vec<&Event>, Vec<&Event>) =
                events.into_iter().partition(|event| event.value.is_some());
            for (key, revision) in &lease.puts {
                if !puts.iter().any(|put| put.key == key && put.revision == *revision) {
                    return Err(format!("the put of {key:?} at revision {revision} has no event"));
                }
            }
            let end = deletions.first().map_or(0, |deletion| deletion.revision);
            for put in puts {
                let at_end =
                    |deletion: &&Event| deletion.key == put.key && deletion.revision == end;
                if put.revision >= end || !deletions.iter().any(at_end) {
                    return Err(format!(
                        "the keys of lease {id:016x} were not deleted at one revision: {put:?} is \
                         not covered by {deletions:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// The events that a watch of all keys received, across reconnections and compactions.
#[derive(Debug)]
pub struct Watch {
    /// The first revision and the batches of each stretch between two compactions.
    stretches: Vec<(u64, Vec<Batch>)>,
    through: u64,
    has_prev: bool,
}

impl Watch {
    /// A watch that starts after `revision`. With `has_prev`, it requests previous values.
    pub fn after(revision: u64, has_prev: bool) -> Self {
        Self { stretches: vec![(revision + 1, Vec::new())], through: revision, has_prev }
    }

    /// The revision up to which the watch is complete. It resumes at the next one.
    pub fn through(&self) -> u64 {
        self.through
    }

    /// The number of times that a compaction made the watch skip events.
    pub fn compactions(&self) -> usize {
        self.stretches.len() - 1
    }

    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.stretches.iter().flat_map(|(_, batches)| batches).flat_map(|batch| &batch.events)
    }

    /// Records a batch of events, or a progress notification.
    pub fn received(&mut self, batch: Batch) {
        self.through = self.through.max(batch.through);
        self.stretches.last_mut().expect("a watch has a stretch").1.push(batch);
    }

    /// Records that the events up to `compacted` are no longer retained. The watch skips them.
    /// Fails if the watch needs none of them.
    pub fn compacted(&mut self, compacted: u64) -> Result<(), String> {
        if compacted <= self.through {
            let next = self.through + 1;
            return Err(format!("a watch from {next} ended because {compacted} is compacted"));
        }
        self.stretches.push((compacted + 1, Vec::new()));
        self.through = compacted;
        Ok(())
    }

    /// Checks rule 3 against `history`, which has all events up to revision `through`.
    pub fn check(&self, history: &[Event], through: u64) -> Result<(), String> {
        let known = |batch: &Batch| Batch {
            through: batch.through.min(through),
            events: batch
                .events
                .iter()
                .filter(|event| event.revision <= through)
                .cloned()
                .collect(),
        };
        self.stretches.iter().try_for_each(|(from, batches)| {
            let batches = batches.iter().map(known).collect();
            let watched = Watched { from: *from, wants: &|_| true, prev: self.has_prev, batches };
            check_watch(history, &watched).map_err(|broken| broken.to_string())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn event(revision: u64, number: u64, value: Option<&'static str>) -> Event {
        let (key, value) = (key("run/", 7, number), value.map(Bytes::from));
        Event { revision, key, is_create: value.is_some(), value, prev: None }
    }

    /// Lease 7, with a time to live of 10 s, renewed at second 5.
    fn renewed_lease() -> Leases {
        let mut leases = Leases::default();
        leases.granted(7, seconds(10), seconds(0));
        leases.renewed(7, seconds(5));
        leases
    }

    #[test]
    fn a_lease_must_last_its_time_from_the_last_renewal() {
        let cases = [(15, None, true), (14, None, false), (9, Some(8), true), (9, Some(10), false)];
        for (ended_at, revoked_at, is_correct) in cases {
            let mut leases = renewed_lease();
            revoked_at.into_iter().for_each(|at| leases.revoking(7, seconds(at)));
            leases.watched(&[event(2, 1, None)], seconds(ended_at));
            assert_eq!(leases.check_expiry(0).is_ok(), is_correct, "{ended_at} {revoked_at:?}");
        }
    }

    #[test]
    fn the_keys_of_a_lease_must_go_at_one_revision() {
        let mut leases = renewed_lease();
        leases.stored(7, key("run/", 7, 1), 1);
        let puts = [event(1, 1, Some("a")), event(2, 2, Some("b"))];
        let check = |rest: &[Event]| leases.check_keys(&[&puts, rest].concat());
        assert_eq!(check(&[event(3, 1, None), event(3, 2, None)]), Ok(()));
        assert!(check(&[event(3, 1, None), event(4, 2, None)]).is_err(), "two revisions");
        assert!(check(&[event(3, 1, None)]).is_err(), "a key stays");
        assert!(check(&[event(3, 1, None), event(3, 2, None), event(4, 1, Some("c"))]).is_err());
        assert!(leases.check_keys(&[]).is_err(), "the acknowledged put is lost");
    }

    #[test]
    fn a_watch_may_skip_only_compacted_events() {
        let history: Vec<_> =
            (1..=4).map(|revision| event(revision, revision, Some("a"))).collect();
        let check = |before: &[usize], compacted, after: &[usize]| {
            let mut watch = Watch::after(0, false);
            let batch = |revision: &usize| Batch {
                through: *revision as u64,
                events: vec![history[revision - 1].clone()],
            };
            before.iter().for_each(|revision| watch.received(batch(revision)));
            watch.compacted(compacted)?;
            after.iter().for_each(|revision| watch.received(batch(revision)));
            watch.check(&history, 4)
        };
        assert_eq!(check(&[1], 2, &[3, 4]), Ok(()));
        assert!(check(&[1], 2, &[4]).is_err(), "lost");
        assert!(check(&[1], 2, &[3, 3, 4]).is_err(), "repeated");
        assert!(check(&[1], 2, &[4, 3]).is_err(), "reordered");
        assert!(check(&[1, 2], 2, &[3, 4]).is_err(), "ended without need");
    }
}
