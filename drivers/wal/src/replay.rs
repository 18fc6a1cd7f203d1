//! Collects the records of a log by group, in their original order.
//!
//! Copying forward moves records but keeps their positions, so positions define the order.

use std::cmp::Reverse;

use synod_engine::{GroupId, SmallMap};

use crate::format::{Kind, RECORD_HEADER_BYTES, RawRecord};
use crate::ledger::Ledger;

/// A durable record recovered from the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    pub group: GroupId,
    /// The record's position in its group, counted from 1 since the group was created.
    pub position: u64,
    /// The record's kind. A group's entries begin with the oldest record that its newest checkpoint
    /// keeps, or with that checkpoint.
    pub kind: Kind,
    pub payload: Vec<u8>,
}

/// Live records as they are found.
#[derive(Default)]
pub(crate) struct Replay {
    groups: SmallMap<GroupId, Group>,
}

#[derive(Default)]
struct Group {
    /// Records before this one are dead.
    oldest_live: u64,
    records: Vec<Found>,
}

struct Found {
    position: u64,
    segment: u64,
    kind: Kind,
    payload: Vec<u8>,
}

/// A gap in the live records of a group.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
#[error("record {position} of group {group} is nowhere in the log")]
pub(crate) struct MissingRecord {
    group: GroupId,
    position: u64,
}

impl Replay {
    /// Adds a record found in `segment`. Must be called in segment order.
    pub(crate) fn take(&mut self, record: RawRecord<'_>, segment: u64) {
        let group = self.groups.entry(record.group).or_default();
        if let Kind::Checkpoint { keeps } = record.kind {
            // The bound never decreases: a checkpoint cannot keep what an earlier one replaced, and
            // copying forward may have put an older checkpoint behind a newer one.
            group.oldest_live = group.oldest_live.max(record.position.saturating_sub(keeps));
            group.records.retain(|found| found.position >= group.oldest_live);
        }

        if record.position < group.oldest_live {
            return;
        }
        group.records.push(Found {
            position: record.position,
            segment,
            kind: record.kind,
            payload: record.payload.to_vec(),
        });
    }

    /// Orders the records, drops duplicates, and checks that none is missing.
    pub(crate) fn check(&mut self) -> Result<(), MissingRecord> {
        for (group, found) in &mut self.groups {
            // Keep the newest copy, because the segments of older copies may be free.
            found.records.sort_by_key(|record| (record.position, Reverse(record.segment)));
            found.records.dedup_by_key(|record| record.position);

            // A group without a checkpoint needs every record from position 1.
            let first = found.oldest_live.max(1);
            for (record, position) in found.records.iter().zip(first..) {
                if record.position != position {
                    return Err(MissingRecord { group: *group, position });
                }
            }
        }
        Ok(())
    }

    /// Returns the records and a ledger of them.
    pub(crate) fn finish(self) -> (Vec<Entry>, Ledger) {
        let mut ledger = Ledger::default();
        let mut entries = Vec::new();
        for (group, found) in self.groups {
            let last = found.records.last().map_or(0, |record| record.position);
            ledger.restore(group, found.oldest_live.max(1), last);
            for Found { position, segment, kind, payload } in found.records {
                let size_bytes = RECORD_HEADER_BYTES + payload.len();
                ledger.add(group, position, segment, size_bytes as u64);
                ledger.remember(&RawRecord { group, position, kind, payload: &payload });
                entries.push(Entry { group, position, kind, payload });
            }
        }
        (entries, ledger)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(position: u64, kind: Kind, payload: &[u8]) -> RawRecord<'_> {
        RawRecord { group: GroupId(1), position, kind, payload }
    }

    #[test]
    fn copies_made_later_take_their_old_place() {
        let mut replay = Replay::default();
        replay.take(record(1, Kind::Fact, b"dead"), 1);
        replay.take(record(2, Kind::Checkpoint { keeps: 0 }, b"base"), 1);
        replay.take(record(3, Kind::Fact, b"c"), 1);
        replay.take(record(4, Kind::Fact, b"d"), 2);
        replay.take(record(1, Kind::Fact, b"dead"), 2);
        replay.take(record(2, Kind::Checkpoint { keeps: 0 }, b"base"), 3);
        replay.take(record(3, Kind::Fact, b"c"), 3);
        assert_eq!(replay.check(), Ok(()));
        let (entries, ledger) = replay.finish();
        let payloads: Vec<&[u8]> = entries.iter().map(|entry| &entry.payload[..]).collect();
        assert_eq!(payloads, [&b"base"[..], b"c", b"d"]);
        assert_eq!(ledger.oldest_segment(), Some(2));
        assert_eq!(ledger.last(GroupId(1)), 4);
    }

    #[test]
    fn what_a_checkpoint_keeps_comes_back_before_it() {
        let mut replay = Replay::default();
        for position in 1..=4 {
            replay.take(record(position, Kind::Fact, b"fact"), 1);
        }
        replay.take(record(5, Kind::Checkpoint { keeps: 2 }, b"base"), 2);
        replay.take(record(6, Kind::Fact, b"fact"), 2);
        assert_eq!(replay.check(), Ok(()));
        let (entries, ledger) = replay.finish();
        let positions: Vec<_> = entries.iter().map(|entry| entry.position).collect();
        assert_eq!(positions, [3, 4, 5, 6]);
        assert!(ledger.is_live(GroupId(1), 3) && !ledger.is_live(GroupId(1), 2));
        assert_eq!(ledger.oldest_segment(), Some(1));
    }

    #[test]
    fn a_missing_record_is_noticed() {
        let mut replay = Replay::default();
        replay.take(record(1, Kind::Fact, b"a"), 1);
        replay.take(record(3, Kind::Fact, b"c"), 1);
        assert!(replay.check().unwrap_err().to_string().contains("record 2"));
    }
}
