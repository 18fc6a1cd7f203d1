//! Tracks which records are live and which segments hold them.
//!
//! A record is live from when it is written until a checkpoint of its group replaces it. The ledger
//! counts bytes per group and segment, not single records. If a checkpoint keeps any of a group's
//! records in a segment, all of that group's bytes there count as live.

use std::cmp::Reverse;

use synod_codec::hash;
use synod_engine::{GroupId, SmallMap};

use crate::format::{Kind, RawRecord, first_record};

/// Size up to which the records of a group are also kept in memory.
const SMALL_GROUP_BYTES: usize = 16 << 10;

/// Live bytes per group and segment.
#[derive(Default)]
pub(crate) struct Ledger {
    groups: SmallMap<GroupId, Group>,
    /// Live bytes per segment. Segments without live bytes have no entry.
    segments: SmallMap<u64, u64>,
    live_bytes: u64,
}

#[derive(Default)]
struct Group {
    /// The position of its last record; 0 if it has none.
    last: u64,
    /// The position of its oldest live record.
    oldest_live: u64,
    live: Vec<Share>,
    /// All live records, unless the group `is_large`. Elections and unused logs write no checkpoint on
    /// request, so only this copy can repair them.
    records: Vec<u8>,
    is_large: bool,
}

/// A group's live records in one segment.
#[derive(Clone, Copy)]
struct Share {
    segment: u64,
    bytes: u64,
    /// The position of the newest of these records.
    newest: u64,
    /// The position of the oldest of them, which may have died since.
    oldest: u64,
    /// Shows whether a damaged segment still has all of them.
    positions: PositionSum,
}

/// A checksum of a set of positions, in any order.
#[derive(Clone, Copy, Default, PartialEq)]
struct PositionSum(u64);

impl PositionSum {
    fn add(&mut self, position: u64) {
        self.0 = self.0.wrapping_add(hash(&position.to_le_bytes()));
    }
}

/// The records of each group that could be read in one segment.
#[derive(Default)]
pub(crate) struct Readable(SmallMap<GroupId, PositionSum>);

impl Ledger {
    /// Registers the group's next record and returns its position.
    pub(crate) fn append(&mut self, group: GroupId, kind: Kind, segment: u64, bytes: u64) -> u64 {
        let entry = self
            .groups
            .entry(group)
            .or_insert_with(|| Group { oldest_live: 1, ..Group::default() });
        entry.last += 1;
        let position = entry.last;

        if let Kind::Checkpoint { keeps } = kind {
            // A checkpoint cannot keep records that an earlier one replaced: they may be gone.
            let oldest_live = position.saturating_sub(keeps).max(entry.oldest_live);
            entry.oldest_live = oldest_live;
            for share in entry.live.extract_if(.., |share| share.newest < oldest_live) {
                release(&mut self.segments, share.segment, share.bytes);
                self.live_bytes -= share.bytes;
            }
        }

        self.add(group, position, segment, bytes);
        position
    }

    /// Registers a group's range of positions, as found during recovery.
    pub(crate) fn restore(&mut self, group: GroupId, oldest_live: u64, last: u64) {
        self.groups.insert(group, Group { last, oldest_live, ..Group::default() });
    }

    /// Registers that the live record of `group` at `position` takes `bytes` in `segment`.
    pub(crate) fn add(&mut self, group: GroupId, position: u64, segment: u64, bytes: u64) {
        let Some(entry) = self.groups.get_mut(&group) else { return };

        // The search starts at the end, where the share of the current segment usually is.
        let place = entry.live.iter().rposition(|share| share.segment == segment);
        let place = place.unwrap_or_else(|| {
            let positions = PositionSum::default();
            entry.live.push(Share { segment, bytes: 0, newest: 0, oldest: position, positions });
            entry.live.len() - 1
        });

        // A record that was copied forward may be older than others in its new segment.
        let share = &mut entry.live[place];
        share.newest = share.newest.max(position);
        share.oldest = share.oldest.min(position);
        share.positions.add(position);
        share.bytes += bytes;

        *self.segments.entry(segment).or_default() += bytes;
        self.live_bytes += bytes;
    }

    /// Releases `segment` after all its live records were copied elsewhere.
    pub(crate) fn abandon(&mut self, segment: u64) {
        self.abandon_if(segment, |_, _| true);
    }

    /// Keeps a copy of a group's newest record, while the group is small.
    pub(crate) fn remember(&mut self, record: &RawRecord<'_>) {
        let Some(entry) = self.groups.get_mut(&record.group) else { return };
        if record.kind == (Kind::Checkpoint { keeps: 0 }) {
            entry.records.clear();
            entry.is_large = false;
        }
        entry.is_large |= entry.records.len() + record.size_bytes() > SMALL_GROUP_BYTES;
        match entry.is_large {
            true => entry.records = Vec::new(),
            false => record.encode(&mut entry.records),
        }
    }

    /// A small group that holds `segment`, and its live records.
    pub(crate) fn small_group_in(&self, segment: u64) -> Option<(GroupId, Vec<RawRecord<'_>>)> {
        let (group, entry) = self.groups.iter().find(|(_, entry)| {
            !entry.is_large && entry.live.iter().any(|share| share.segment == segment)
        })?;
        let mut rest = &entry.records[..];
        let records = std::iter::from_fn(|| {
            first_record(rest).inspect(|record| rest = &rest[record.size_bytes()..])
        });
        Some((*group, records.filter(|record| record.position >= entry.oldest_live).collect()))
    }

    /// Like `abandon`, for the records of one group.
    pub(crate) fn abandon_group(&mut self, segment: u64, group: GroupId) {
        self.abandon_if(segment, |other, _| other == group);
    }

    /// Adds a record that was read in `segment` to `readable`.
    pub(crate) fn note(
        &self,
        readable: &mut Readable,
        segment: u64,
        group: GroupId,
        position: u64,
    ) {
        let mut shares = self.groups.get(&group).into_iter().flat_map(|entry| &entry.live);
        if shares.any(|share| share.segment == segment && share.oldest <= position) {
            readable.0.entry(group).or_default().add(position);
        }
    }

    /// Like `abandon`, for a damaged segment. A group that has lost a record there keeps the segment
    /// until its next checkpoint.
    pub(crate) fn abandon_readable(&mut self, segment: u64, readable: &Readable) {
        self.abandon_if(segment, |group, share| readable.0.get(&group) == Some(&share.positions));
    }

    fn abandon_if(&mut self, segment: u64, is_copied: impl Fn(GroupId, &Share) -> bool) {
        for (group, entry) in &mut self.groups {
            let is_copied =
                |share: &mut Share| share.segment == segment && is_copied(*group, share);
            for share in entry.live.extract_if(.., is_copied) {
                release(&mut self.segments, segment, share.bytes);
                self.live_bytes -= share.bytes;
            }
        }
    }

    /// The groups with live records in `segment` or before it.
    pub(crate) fn groups_up_to(&self, segment: u64) -> Vec<GroupId> {
        let holds = |entry: &Group| entry.live.iter().any(|share| share.segment <= segment);
        self.groups.iter().filter(|(_, entry)| holds(entry)).map(|(group, _)| *group).collect()
    }

    /// Whether this record is still needed.
    pub(crate) fn is_live(&self, group: GroupId, position: u64) -> bool {
        self.groups.get(&group).is_some_and(|entry| entry.oldest_live <= position)
    }

    /// The first segment with live records.
    pub(crate) fn oldest_segment(&self) -> Option<u64> {
        self.segments.keys().next().copied()
    }

    /// The segments, oldest first, that may have live records of `group` from `position` on.
    pub(crate) fn segments_with(&self, group: GroupId, position: u64) -> Vec<u64> {
        let Some(entry) = self.groups.get(&group).filter(|entry| entry.oldest_live <= position)
        else {
            return Vec::new();
        };

        let shares = entry.live.iter().filter(|share| share.newest >= position);
        let mut segments: Vec<_> = shares.map(|share| share.segment).collect();

        // Recovery adds shares in the order of positions, which differs after copying forward.
        segments.sort_unstable();
        segments
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// The position of the last record of `group`; 0 if it has none.
    pub(crate) fn last(&self, group: GroupId) -> u64 {
        self.groups.get(&group).map_or(0, |entry| entry.last)
    }

    /// All groups that have live records, with their live bytes, largest first.
    pub(crate) fn by_size(&self) -> Vec<(u64, GroupId)> {
        let sizes = self.groups.iter().map(|(group, entry)| (entry.live_bytes(), *group));
        let mut sizes: Vec<_> = sizes.filter(|(size, _)| *size > 0).collect();
        sizes.sort_unstable_by_key(|(size, group)| (Reverse(*size), *group));
        sizes
    }

    /// The group with the most live bytes, and how many.
    pub(crate) fn largest(&self) -> Option<(GroupId, u64)> {
        let sizes = self.groups.iter().map(|(group, entry)| (*group, entry.live_bytes()));
        sizes.max_by_key(|(_, bytes)| *bytes)
    }
}

impl Group {
    fn live_bytes(&self) -> u64 {
        self.live.iter().map(|share| share.bytes).sum()
    }
}

fn release(segments: &mut SmallMap<u64, u64>, segment: u64, bytes: u64) {
    if let Some(live) = segments.get_mut(&segment) {
        *live -= bytes;

        // `oldest_segment` takes the first key, so an empty entry would pin its segment.
        if *live == 0 {
            segments.remove(&segment);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: GroupId = GroupId(1);
    const B: GroupId = GroupId(2);

    #[test]
    fn a_checkpoint_frees_the_segments_that_only_its_group_held() {
        let mut ledger = Ledger::default();
        assert_eq!(ledger.append(A, Kind::Fact, 1, 10), 1);
        assert_eq!(ledger.append(B, Kind::Fact, 1, 10), 1);
        assert_eq!(ledger.append(A, Kind::Fact, 2, 10), 2);
        assert_eq!(ledger.append(A, Kind::Checkpoint { keeps: 0 }, 3, 5), 3);
        assert_eq!(ledger.oldest_segment(), Some(1));
        assert_eq!(ledger.live_bytes(), 15);
        ledger.append(B, Kind::Checkpoint { keeps: 0 }, 3, 5);
        assert_eq!(ledger.oldest_segment(), Some(3));
        assert!(!ledger.is_live(A, 2) && ledger.is_live(A, 3));
    }

    #[test]
    fn a_segment_is_kept_as_long_as_a_checkpoint_keeps_one_of_its_records() {
        let mut ledger = Ledger::default();
        for segment in [1, 1, 2, 3] {
            ledger.append(A, Kind::Fact, segment, 10);
        }
        ledger.append(A, Kind::Checkpoint { keeps: 2 }, 3, 5);
        assert_eq!(ledger.oldest_segment(), Some(2));
        assert_eq!(ledger.live_bytes(), 25);
        assert!(ledger.is_live(A, 3) && !ledger.is_live(A, 2));
    }

    #[test]
    fn what_was_copied_no_longer_holds_its_segment() {
        let mut ledger = Ledger::default();
        ledger.append(A, Kind::Fact, 1, 10);
        ledger.append(B, Kind::Fact, 2, 30);
        ledger.add(A, 1, 2, 10);
        ledger.abandon(1);
        assert_eq!(ledger.oldest_segment(), Some(2));
        assert_eq!(ledger.live_bytes(), 40);
        assert_eq!(ledger.largest(), Some((B, 30)));
        assert_eq!((ledger.last(A), ledger.last(GroupId(9))), (1, 0));
        assert_eq!(ledger.by_size(), [(30, B), (10, A)]);
    }
}
