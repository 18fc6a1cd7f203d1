//! The versions of one key: a dotted version vector with its values.
//!
//! A version is identified by its *dot*: its author, and that author's counter. A row's clock
//! covers the dots that it has seen. A version that is covered but absent was replaced, and a
//! version that is not covered is new. Merging by this rule is commutative, associative and
//! idempotent, so rows may be sent in any order, any number of times.
//!
//! A clock may also hold a *cutoff*, a wall-clock time. Versions with an earlier timestamp are
//! deleted, seen or not. A weak deletion that cannot read every owner sets a cutoff, and so does a
//! write without a context after a recovery.
//!
//! A value may have a *deadline*. Once that has passed, a replica turns the version into a tombstone
//! with the same dot. In a merge the tombstone wins, so an expiry spreads like a deletion.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_engine::Without;

use crate::config::{MAX_ROW_BYTES, MAX_SIBLINGS};
use crate::{Conflicts, DiskIncarnation, Rules};

/// A deletion of round g is forgotten in round g plus this.
///
/// A call lasts into the next round at most, and a hint of one round is handed off by the end of the next. So every owner
/// has the deletion by the end of g + 2. A call that began until then with the old value may leave it in a hint in g + 3,
/// which is gone by the end of g + 4.
pub const GRACE_ROUNDS: u64 = 5;

/// The pseudo-incarnation under which a clock holds its cutoff, in microseconds. Older programs
/// carry it along like any dot, and learn of the deleted versions from rows that no longer have
/// them.
const CUTOFF: DiskIncarnation = DiskIncarnation(u64::MAX);

/// A version vector: the highest number seen of each incarnation that wrote the key, sorted by
/// incarnation.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Clock(Vec<Dot>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Dot {
    pub(crate) incarnation: DiskIncarnation,
    pub(crate) number: u64,
}

/// A node's copy of the versions of one key.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Row {
    pub(crate) seen: Clock,
    /// Oldest first.
    versions: Vec<Version>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
struct Version {
    /// A hybrid logical clock: the time of day, but above the stamp of everything that the row had.
    stamp_us: u64,
    dot: Dot,
    /// The round in which the version was written, or in which it expired.
    round: u64,
    content: Content,
}

/// The content of a version. The first two variants have the encoding of an `Option<Bytes>`, which
/// is all that programs below feature level 5 can read.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum Content {
    Deleted,
    Value(Bytes),
    /// A value with a deadline, in milliseconds since 1970.
    Expiring(Bytes, u64),
    Expired,
}

impl Content {
    pub(crate) fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Value(value) | Self::Expiring(value, _) => Some(value),
            Self::Deleted | Self::Expired => None,
        }
    }

    pub(crate) fn deadline_ms(&self) -> Option<u64> {
        match self {
            Self::Expiring(_, deadline_ms) => Some(*deadline_ms),
            Self::Deleted | Self::Value(_) | Self::Expired => None,
        }
    }
}

/// A write that has no dot yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Write {
    pub(crate) content: Content,
    pub(crate) replaces: Clock,
    /// Whether it also replaces whatever the row has.
    pub(crate) is_blind: bool,
    pub(crate) wall_us: u64,
}

impl Clock {
    fn of(&self, incarnation: DiskIncarnation) -> u64 {
        self.0.iter().find(|dot| dot.incarnation == incarnation).map_or(0, |dot| dot.number)
    }

    fn covers(&self, dot: Dot) -> bool {
        dot.number <= self.of(dot.incarnation)
    }

    fn see(&mut self, dot: Dot) {
        match self.0.binary_search_by_key(&dot.incarnation, |seen| seen.incarnation) {
            Ok(at) => self.0[at] = self.0[at].max(dot),
            Err(at) => self.0.insert(at, dot),
        }
    }

    /// Deletes every version that was stamped before `wall_us`.
    pub(crate) fn cut_off(&mut self, wall_us: u64) {
        self.see(Dot { incarnation: CUTOFF, number: wall_us });
    }

    pub(crate) fn join(&mut self, other: &Self) {
        other.0.iter().for_each(|dot| self.see(*dot));
    }

    /// Encodes the clock as a client context. The context is bound to its row, because on another
    /// row it would replace unread versions.
    pub(crate) fn context(&self, row: u64) -> String {
        const MAX_DOT_BYTES: usize = 34;
        const SEAL_DIGITS: u32 = 8;
        let mut context =
            String::with_capacity(MAX_DOT_BYTES * self.0.len() + SEAL_DIGITS as usize);
        for dot in &self.0 {
            push_hex(&mut context, dot.incarnation.0, 1);
            context.push('.');
            push_hex(&mut context, dot.number, 1);
            context.push('-');
        }
        let seal = synod_codec::hash_chained(row, context.as_bytes()) >> 32;
        push_hex(&mut context, seal, SEAL_DIGITS);
        context
    }

    /// Decodes a client context. `None` if it is invalid or belongs to another row.
    pub(crate) fn of_context(context: &str, row: u64) -> Option<Self> {
        const MAX_DOTS: usize = 1_024;
        let mut clock = Self::default();
        for dot in context.rsplit('-').skip(1).take(MAX_DOTS) {
            let (incarnation, number) = dot.split_once('.')?;
            let [incarnation, number] =
                [incarnation, number].map(|hex| u64::from_str_radix(hex, 16).ok());
            // Real counters never get this high, and accepting such a number could exhaust the
            // counter.
            clock.see(Dot {
                incarnation: DiskIncarnation(incarnation?),
                number: number.filter(|number| number >> 60 == 0)?,
            });
        }
        (clock.context(row) == context).then_some(clock)
    }
}

/// Appends `number` in hexadecimal. Every get builds a context, for which `format!` is too slow.
fn push_hex(text: &mut String, number: u64, min_digits: u32) {
    let digits = (u64::BITS - number.leading_zeros()).div_ceil(4).max(min_digits);
    for place in (0..digits).rev() {
        text.push(char::from(b"0123456789abcdef"[(number >> (4 * place) & 15) as usize]));
    }
}

impl Row {
    /// Merges another copy into this row.
    pub(crate) fn merge(&mut self, other: &Self, rules: Without) {
        let has = |dot| other.versions.iter().any(|version| version.dot == dot);
        self.versions.retain(|version| has(version.dot) || !other.seen.covers(version.dot));
        for expired in other.versions.iter().filter(|version| version.content == Content::Expired) {
            if let Some(own) = self.versions.iter_mut().find(|own| own.dot == expired.dot) {
                // Of two rounds of expiry, the later one keeps the tombstone for long enough.
                own.round = match own.content {
                    Content::Expired => own.round.max(expired.round),
                    Content::Deleted | Content::Value(_) | Content::Expiring(..) => expired.round,
                };
                own.content = Content::Expired;
            }
        }
        let news = other.versions.iter().filter(|version| !self.seen.covers(version.dot));
        self.versions.extend(news.cloned());
        self.versions.sort_by_key(|version| (version.stamp_us, version.dot));
        self.seen.join(&other.seen);
        self.apply_cutoff();
        if !rules.merge_keeps_siblings() {
            self.versions.drain(..self.versions.len().saturating_sub(1));
        }
    }

    /// Adds a version with this dot, or with the next unseen one. The row must have seen every
    /// earlier dot of that incarnation, because its clock will cover them.
    pub(crate) fn write(&mut self, write: Write, dot: Dot, round: u64) {
        let Write { content, replaces, is_blind, wall_us } = write;
        self.seen.join(&replaces);
        let dot = Dot { number: dot.number.max(self.seen.of(dot.incarnation) + 1), ..dot };
        self.seen.see(dot);
        let stamp_us =
            self.versions.last().map_or(wall_us, |version| wall_us.max(version.stamp_us + 1));
        self.versions.retain(|version| !is_blind && !replaces.covers(version.dot));
        // Expired siblings must not crowd the row. The new version takes over their job of keeping
        // the row's clock alive.
        self.versions.retain(|version| version.content != Content::Expired);
        self.apply_cutoff();
        let stamp_us = stamp_us.max(self.seen.of(CUTOFF));
        self.versions.push(Version { stamp_us, dot, round, content });
    }

    /// Turns the values whose deadlines have passed into tombstones of this round.
    pub(crate) fn expire(&mut self, now_ms: u64, round: u64) {
        for version in &mut self.versions {
            if version.content.deadline_ms().is_some_and(|deadline_ms| deadline_ms <= now_ms) {
                version.content = Content::Expired;
                version.round = version.round.max(round);
            }
        }
    }

    /// The earliest deadline of any value, also of one that a later write hides.
    pub(crate) fn next_deadline_ms(&self) -> Option<u64> {
        self.versions.iter().filter_map(|version| version.content.deadline_ms()).min()
    }

    /// Whether programs without expiry cannot read this row.
    pub(crate) fn uses_expiry(&self) -> bool {
        self.versions
            .iter()
            .any(|version| matches!(version.content, Content::Expiring(..) | Content::Expired))
    }

    fn apply_cutoff(&mut self) {
        let cutoff_us = self.seen.of(CUTOFF);
        self.versions.retain(|version| version.stamp_us >= cutoff_us);
    }

    /// The values of all concurrent versions, oldest first.
    pub fn siblings(&self) -> impl Iterator<Item = &Bytes> {
        self.values(Conflicts::Siblings)
    }

    fn values(&self, conflicts: Conflicts) -> impl Iterator<Item = &Bytes> {
        self.timed_values(conflicts).map(|(value, _)| value)
    }

    /// The values that a reader gets before their deadlines, each with its deadline, oldest first.
    pub(crate) fn timed_values(
        &self,
        conflicts: Conflicts,
    ) -> impl Iterator<Item = (&Bytes, Option<u64>)> {
        // The last writer wins even after it has expired, or the value before it would return.
        let losers = match conflicts {
            Conflicts::Siblings => 0,
            Conflicts::LastWriterWins => self.versions.len().saturating_sub(1),
        };
        let contents = self.versions[losers..].iter().map(|version| &version.content);
        contents.filter_map(|content| Some((content.value()?, content.deadline_ms())))
    }

    /// The round in which the row was deleted; `None` if it has a visible value.
    pub(crate) fn deleted_in(&self, conflicts: Conflicts) -> Option<u64> {
        let newest = self.versions.iter().map(|version| version.round).max();
        self.values(conflicts).next().is_none().then(|| newest.unwrap_or(0))
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.values(Conflicts::Siblings).map(Bytes::len).sum()
    }

    pub(crate) fn has_values(&self) -> bool {
        self.values(Conflicts::Siblings).next().is_some()
    }

    /// Approximate size of the encoded row.
    pub(crate) fn stored_bytes(&self) -> usize {
        self.size_bytes() + 12 * self.seen.0.len() + 24 * self.versions.len()
    }

    pub(crate) fn is_crowded(&self) -> bool {
        self.versions.len() > MAX_SIBLINGS || self.size_bytes() > MAX_ROW_BYTES
    }

    /// Equal for equal rows of a key. A dot stands for its value, which need not be read.
    pub(crate) fn checksum(&self) -> u64 {
        let dots = self.seen.0.iter().chain(self.versions.iter().map(|version| &version.dot));
        let sum = dots.fold(self.versions.len() as u64, |sum, dot| {
            let dot = u128::from(dot.incarnation.0) << 64 | u128::from(dot.number);
            synod_codec::hash_chained(sum, &dot.to_le_bytes())
        });

        // Replicas that expire a value on their own reach the same sum. One that has not done so
        // differs, and gets the tombstone by repair before the others forget it.
        let places = (0_u64..).zip(&self.versions);
        let expired = places.filter(|(_, version)| version.content == Content::Expired);
        expired.fold(sum, |sum, (place, version)| {
            let expiry = u128::from(place) << 64 | u128::from(version.round);
            synod_codec::hash_chained(sum, &expiry.to_le_bytes())
        })
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use synod_engine::Random;

    use super::*;

    fn write(row: &mut Row, (incarnation, number): (u64, u64), replaces: &Clock, wall_us: u64) {
        // Every fourth value has a deadline.
        let content = match format!("{number}").into() {
            value if number.is_multiple_of(4) => Content::Expiring(value, number),
            value => Content::Value(value),
        };
        let write = Write { content, replaces: replaces.clone(), is_blind: false, wall_us };
        row.write(write, Dot { incarnation: DiskIncarnation(incarnation), number }, 0);
    }

    fn merged(one: &Row, other: &Row) -> Row {
        let mut both = one.clone();
        both.merge(other, Without::default());
        both
    }

    #[test]
    fn rows_merge_to_the_same_in_any_order_and_any_number_of_times() {
        let (mut random, mut rows) = (Random::new(1), <[Row; 3]>::default());
        for number in 1..2_000 {
            let [one, other] = [0; 2].map(|_| random.below(3) as usize);
            let mut read = rows[other].clone();
            if random.chance(50_000) {
                read.seen.cut_off(random.below(number));
                read.apply_cutoff();
            }
            if random.chance(300_000) {
                rows[other].expire(number - random.below(5).min(number), random.below(3));
            }
            match random.chance(500_000) {
                true => write(&mut rows[one], (one as u64, number), &read.seen, random.below(99)),
                false => rows[one].merge(&read, Without::default()),
            }
            let [a, b, c] = &rows;
            assert_eq!(merged(&merged(a, b), c), merged(&merged(c, a), &merged(b, a)));
            assert_eq!(a == b, a.checksum() == b.checksum());
        }
    }

    #[test]
    fn two_clients_that_take_turns_at_one_node_leave_two_siblings() {
        let (mut row, mut read) = (Row::default(), <[Clock; 2]>::default());
        for number in 1..=100 {
            write(&mut row, (1, number), &read[number as usize % 2], 0);
            read[number as usize % 2] = row.seen.clone();
        }
        assert!(row.values(Conflicts::Siblings).eq(["99", "100"]));
    }

    #[test]
    fn a_later_write_wins_though_its_clock_is_behind() {
        let mut row = Row::default();
        write(&mut row, (2, 1), &Clock::default(), 900);
        write(&mut row, (1, 2), &Clock::default(), 100);
        assert!(merged(&Row::default(), &row).values(Conflicts::LastWriterWins).eq(["2"]));
    }

    #[test]
    fn an_expired_last_writer_still_hides_the_value_that_it_beat() {
        let (mut loser, mut winner) = (Row::default(), Row::default());
        write(&mut loser, (1, 1), &Clock::default(), 100);
        write(&mut winner, (2, 4), &Clock::default(), 200);
        let unexpired = winner.clone();
        winner.expire(4, 7);

        let row = merged(&merged(&unexpired, &loser), &winner);
        assert_eq!(row.deleted_in(Conflicts::LastWriterWins), Some(7));
        assert!(row.values(Conflicts::Siblings).eq(["1"]));
    }

    #[test]
    fn a_context_is_good_for_its_own_row_and_only_whole() {
        let mut row = Row::default();
        write(&mut row, (7, 1), &Clock::default(), 0);
        let context = row.seen.context(1);
        assert_eq!(Clock::of_context(&context, 1), Some(row.seen));
        assert_eq!(Clock::of_context(&context, 2), None);
        assert!((0..context.len()).all(|cut| Clock::of_context(&context[..cut], 1).is_none()));
    }

    #[test]
    fn a_context_has_the_released_text() {
        let mut clock = Clock::default();
        clock.see(Dot { incarnation: DiskIncarnation(0), number: 0x10 });
        clock.cut_off(0xabc_def0);
        let dots = "0.10-ffffffffffffffff.abcdef0-";
        // Some of these seals have leading zeros.
        for row in 0..100 {
            let seal = synod_codec::hash_chained(row, dots.as_bytes()) >> 32;
            assert_eq!(clock.context(row), format!("{dots}{seal:08x}"));
        }
    }

    #[test]
    fn a_row_is_stored_as_format_1_has_it() {
        let (mut row, mut bytes) = (Row::default(), Vec::new());
        write(&mut row, (7, 3), &Clock::default(), 9);
        synod_codec::encode(&row, &mut bytes);
        assert_eq!(bytes, [1, 7, 3, 1, 9, 7, 3, 0, 1, 1, b'3']);

        let deletion = Write {
            content: Content::Deleted,
            replaces: row.seen.clone(),
            is_blind: true,
            wall_us: 9,
        };
        bytes.clear();
        synod_codec::encode(&deletion, &mut bytes);
        assert_eq!(bytes, [0, 1, 7, 3, 1, 9]);
    }
}
