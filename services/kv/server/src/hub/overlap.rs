//! Lets the watches of one stream share a pass over the events.
//!
//! A watch normally examines all events from its first to its last pending revision. With thousands
//! of watches that lag, that takes longer than the next events take to arrive, and the stream never
//! catches up. The events are then sorted by key once, and each watch looks up its own.

use bytes::Bytes;
use synod_kv_core::message::Span;

use super::Revisions;

/// Mean number of watches that examine a revision, above which sorting its events costs less.
const MAX_PASSES: u64 = 16;

/// The revisions that cover all pending ones, if the watches should share a pass over them.
pub fn shared_revisions(pending: impl Iterator<Item = Revisions>) -> Option<Revisions> {
    let length = |revisions: Revisions| revisions.last - revisions.first + 1;
    let mut examined = 0_u64;
    let pending = pending.inspect(|own| examined = examined.saturating_add(length(*own)));
    let all = pending.reduce(|one, other| Revisions {
        first: one.first.min(other.first),
        last: one.last.max(other.last),
    })?;
    (examined / MAX_PASSES > length(all)).then_some(all)
}

/// The keys of some events in sorted order, each with the position of its event.
pub struct ByKey<'a>(Vec<(&'a Bytes, usize)>);

impl<'a> ByKey<'a> {
    /// Sorts the keys of the events.
    pub fn new(keys: impl Iterator<Item = &'a Bytes>) -> Self {
        let mut sorted = Vec::from_iter(keys.zip(0..));
        sorted.sort_unstable();
        Self(sorted)
    }

    /// The positions of the events in `keys`, in ascending order.
    pub fn positions(&self, keys: &Span) -> Vec<usize> {
        let (Span::One(start) | Span::Range { start, .. }) = keys;
        let later = &self.0[self.0.partition_point(|(key, _)| *key < start)..];
        let within = later.iter().take_while(|(key, _)| keys.contains(key));
        let mut positions = Vec::from_iter(within.map(|(_, position)| *position));
        positions.sort_unstable();
        positions
    }
}

#[cfg(test)]
mod tests {
    use synod_engine::Random;

    use super::*;

    #[test]
    fn a_watch_gets_only_the_events_that_a_scan_would_select_and_in_their_order() {
        let mut rng = Random::new(1);
        let mut key = || Bytes::from(vec![rng.below(40) as u8]);
        let keys = Vec::from_iter((0..100).map(|_| key()));
        let by_key = ByKey::new(keys.iter());
        for round in 0..300 {
            let span = match round % 3 {
                0 => Span::One(key()),
                1 => Span::Range { start: key(), end: None },
                _ => Span::Range { start: key(), end: Some(key()) },
            };
            let scanned = (0..keys.len()).filter(|position| span.contains(&keys[*position]));
            assert_eq!(by_key.positions(&span), Vec::from_iter(scanned));
        }
    }

    #[test]
    fn watches_share_a_pass_only_if_many_would_examine_the_same_revisions() {
        let shared = |watches: u64, step: u64, length: u64| {
            let own =
                |watch: u64| Revisions { first: 1 + watch * step, last: watch * step + length };
            shared_revisions((0..watches).map(own)).map(|all| (all.first, all.last))
        };
        assert_eq!(shared(0, 0, 1), None);
        assert_eq!(shared(3, 0, 1_000), None);
        assert_eq!(shared(1_000, 1, 1), None);
        // The deletion of a range puts an event for each watch into one revision.
        assert_eq!(shared(1_000, 0, 1), Some((1, 1)));
        assert_eq!(shared(1_000, 1, 5_000), Some((1, 5_999)));
    }
}
