//! The sum job: count, sum, minimum, maximum and mean by key.
//!
//! All arithmetic is exact, so the result does not depend on the order of the records. Maps add in
//! 128-bit [`Fixed`] totals. A number that does not fit goes to the reduce by itself, which then
//! continues with [`Decimal`].

mod decimal;
mod fixed;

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

/// The totals of one map task.
#[derive(Default)]
pub(super) struct Partials {
    /// The position in `totals` of each key, from 1.
    positions: Table,
    totals: Vec<Fixed>,
}

impl Partials {
    #[inline]
    fn total(&mut self, key: &[u8]) -> &mut Fixed {
        let position = self.positions.entry(key);
        if *position == 0 {
            self.totals.push(Fixed::default());
            *position = self.totals.len() as u64;
        }
        &mut self.totals[*position as usize - 1]
    }

    /// Makes a key appear in the result, even if it has no numbers.
    pub(super) fn add_key(&mut self, key: &[u8]) {
        self.total(key);
    }

    /// Adds the number `units / 10^scale`.
    #[inline]
    pub(super) fn add(&mut self, key: &[u8], units: i128, scale: u32, out: &mut Emit<'_>) {
        if self.total(key).add(units, scale).is_none() {
            emit_number(key, &Decimal::new(units, scale), out);
        }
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
