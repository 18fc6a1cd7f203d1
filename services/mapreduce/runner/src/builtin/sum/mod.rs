//! The sum job: count, sum, minimum, maximum and mean by key.
//!
//! All arithmetic is exact, so the result does not depend on the order of the records. Maps add in
//! 128-bit [`Fixed`] totals. A number that does not fit goes to the reduce by itself, which then
//! continues with [`Decimal`].

mod decimal;
mod fixed;

use std::hint::black_box;
use std::mem::take;
use std::ops::Range;

use self::fixed::Fixed;
use super::print::Printer;
use super::table::Table;
use crate::functions::{Emit, Failed, MapReduce};
use crate::sort::source::Values;

pub(super) use decimal::Decimal;

/// The names of the results, in the order in which they are printed.
pub(super) const RESULTS: [&str; 5] = ["count", "sum", "min", "max", "mean"];

/// The first byte of a map's value: a [`Fixed`] follows, or the text of one number.
const FIXED: u8 = 0;
const NUMBER: u8 = 1;

/// With more keys than this, the totals exceed the processor's cache.
const CACHED_KEYS: usize = 8_192;
/// Number of additions whose cache misses overlap.
const BATCH: usize = 64;

/// The totals of one map task.
#[derive(Default)]
pub(super) struct Partials {
    /// The position in `totals` of each key, from 1.
    positions: Table,
    totals: Vec<Fixed>,
    /// The numbers that are not added yet: the key's range in `pending_keys`, units and scale.
    pending: Vec<(Range<usize>, i128, u32)>,
    pending_keys: Vec<u8>,
}

impl Partials {
    /// The index of a key in `totals`. The key appears in the result even if it gets no numbers.
    #[inline]
    pub(super) fn add_key(&mut self, key: &[u8]) -> usize {
        let position = self.positions.entry(key);
        if *position == 0 {
            self.totals.push(Fixed::default());
            *position = self.totals.len() as u64;
        }
        *position as usize - 1
    }

    /// Adds the number `units / 10^scale`.
    #[inline]
    pub(super) fn add(&mut self, key: &[u8], units: i128, scale: u32, out: &mut Emit<'_>) {
        if self.totals.len() < CACHED_KEYS {
            let index = self.add_key(key);
            if self.totals[index].add(units, scale).is_none() {
                emit_number(key, &Decimal::new(units, scale), out);
            }
            return;
        }
        let start = self.pending_keys.len();
        self.pending_keys.extend_from_slice(key);
        self.pending.push((start..self.pending_keys.len(), units, scale));
        if self.pending.len() == BATCH || self.pending_keys.len() > BATCH << 10 {
            self.add_pending(out);
        }
    }

    /// Adds in several passes, each of which waits for memory about once.
    fn add_pending(&mut self, out: &mut Emit<'_>) {
        let (mut pending, mut keys) = (take(&mut self.pending), take(&mut self.pending_keys));
        pending.iter().for_each(|(key, ..)| self.positions.prefetch(&keys[key.clone()]));
        let mut indexes = [0; BATCH];
        for (index, (key, ..)) in indexes.iter_mut().zip(&pending) {
            *index = self.add_key(&keys[key.clone()]);
        }
        for index in &indexes[..pending.len()] {
            black_box(self.totals[*index].count);
        }
        for (index, (key, units, scale)) in indexes.into_iter().zip(pending.drain(..)) {
            if self.totals[index].add(units, scale).is_none() {
                emit_number(&keys[key], &Decimal::new(units, scale), out);
            }
        }
        keys.clear();
        (self.pending, self.pending_keys) = (pending, keys);
    }

    pub(super) fn add_long(&mut self, key: &[u8], number: &Decimal, out: &mut Emit<'_>) {
        match number.to_fixed() {
            Some((units, scale)) => self.add(key, units, scale, out),
            None => emit_number(key, number, out),
        }
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.positions.size_bytes() + self.totals.len() * size_of::<Fixed>()
    }

    /// Emits all totals and forgets them.
    pub(super) fn empty(&mut self, out: &mut Emit<'_>) {
        self.add_pending(out);
        let mut value = vec![FIXED];
        self.positions.drain(|key, position| {
            value.truncate(1);
            self.totals[position as usize - 1].encode(&mut value);
            out.emit(key, &value);
        });
        self.totals.clear();
    }
}

#[cold]
fn emit_number(key: &[u8], number: &Decimal, out: &mut Emit<'_>) {
    out.emit(key, [&[NUMBER], number.text().as_slice()].concat());
}

/// The totals of one or more numbers of any size.
struct Totals {
    count: u64,
    sum: Decimal,
    min: Decimal,
    max: Decimal,
}

impl Totals {
    fn of_fixed(fixed: &Fixed) -> Option<Self> {
        let decimal = |units| Decimal::new(units, fixed.scale);
        let Fixed { count, sum, min, max, .. } = *fixed;
        (count > 0).then(|| Self { count, sum: decimal(sum), min: decimal(min), max: decimal(max) })
    }

    fn merge(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        match (one, other) {
            (Some(one), Some(other)) => Some(Self {
                count: one.count + other.count,
                sum: one.sum.plus(&other.sum),
                min: one.min.min(other.min),
                max: one.max.max(other.max),
            }),
            (one, other) => one.or(other),
        }
    }
}

/// The reduce side of the sum job.
pub(super) struct Sum(pub(super) Printer);

impl MapReduce for Sum {
    fn map(&mut self, _: &[u8], _: &mut Emit<'_>) -> Result<(), Failed> {
        unreachable!("the input of a sum is read as a table")
    }

    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut Values<'_>,
        out: &mut Emit<'_>,
    ) -> Result<(), Failed> {
        let (mut fixed, mut large) = (Fixed::default(), None);
        while let Some(value) = values.next() {
            let overflow = match value {
                [FIXED, encoded @ ..] => {
                    let partial = Fixed::decode(encoded).ok_or("a partial sum is damaged")?;
                    if fixed.merge(&partial).is_some() { None } else { Totals::of_fixed(&partial) }
                }
                [NUMBER, text @ ..] => {
                    let sum = Decimal::from_text(text);
                    Some(Totals { count: 1, min: sum.clone(), max: sum.clone(), sum })
                }
                _ => return Err("a partial sum is damaged".into()),
            };
            large = Totals::merge(large, overflow);
        }
        let results = match Totals::merge(large, Totals::of_fixed(&fixed)) {
            Some(Totals { count, sum, min, max }) => {
                let mean = sum.divided_by(count).text();
                [count.to_string().into_bytes(), sum.text(), min.text(), max.text(), mean]
            }
            None => ["0", "0", "", "", ""].map(Vec::from),
        };
        self.0.row(key, RESULTS.into_iter().zip(results.iter().map(Vec::as_slice)), out);
        Ok(())
    }

    fn end(&mut self, out: &mut Emit<'_>) -> Result<(), Failed> {
        self.0.begin(out);
        Ok(())
    }
}
