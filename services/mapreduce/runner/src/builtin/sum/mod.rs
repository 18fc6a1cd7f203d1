//! The sum job: count, sum, minimum, maximum and mean by key.
//!
//! All arithmetic is exact, so the result does not depend on the order of the records. Maps add in
//! 64 bits, or else in 128-bit [`Fixed`] totals. A number that does not fit either goes to the reduce
//! by itself, which then continues with [`Decimal`].

mod decimal;
mod fixed;
mod partials;

use self::fixed::{Fixed, push_number};
use super::print::Printer;
use crate::functions::{Emit, Failed, MapReduce};
use crate::sort::source::Values;

pub(super) use decimal::Decimal;
pub(super) use partials::Partials;

/// The names of the results, in the order in which they are printed.
pub(super) const RESULTS: [&str; 5] = ["count", "sum", "min", "max", "mean"];

/// The first byte of a map's value: a [`Fixed`] follows, or the text of one number.
const FIXED: u8 = 0;
const NUMBER: u8 = 1;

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
pub(super) struct Sum {
    printer: Printer,
    /// Buffers for the text of each of the [`RESULTS`].
    results: [Vec<u8>; RESULTS.len()],
}

impl Sum {
    pub(super) fn new(printer: Printer) -> Self {
        Self { printer, results: Default::default() }
    }

    /// Sets the results of a key to the totals of `fixed` and `large` together.
    fn format(&mut self, fixed: &Fixed, large: Option<Totals>) {
        if let Some(large) = large {
            let Totals { count, sum, min, max } =
                Totals::merge(Some(large), Totals::of_fixed(fixed)).expect("one of them exists");
            let mean = sum.divided_by(count).text();
            self.results = [count.to_string().into(), sum.text(), min.text(), max.text(), mean];
            return;
        }

        // The usual case allocates nothing.
        self.results.iter_mut().for_each(Vec::clear);
        let [count, sum, min, max, mean] = &mut self.results;
        push_number(fixed.count.into(), 0, count);
        push_number(fixed.sum, fixed.scale, sum);
        if fixed.count > 0 {
            push_number(fixed.min, fixed.scale, min);
            push_number(fixed.max, fixed.scale, max);
            fixed.push_mean(mean);
        }
    }
}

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
                    if fixed.merge(&partial).is_some() {
                        continue;
                    }
                    Totals::of_fixed(&partial)
                }
                [NUMBER, text @ ..] => {
                    let sum = Decimal::from_text(text);
                    Some(Totals { count: 1, min: sum.clone(), max: sum.clone(), sum })
                }
                _ => return Err("a partial sum is damaged".into()),
            };
            large = Totals::merge(large, overflow);
        }
        self.format(&fixed, large);
        self.printer.row(key, RESULTS.into_iter().zip(self.results.iter().map(Vec::as_slice)), out);
        Ok(())
    }

    fn end(&mut self, out: &mut Emit<'_>) -> Result<(), Failed> {
        self.printer.begin(out);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
