//! The fast paths of the sum job give the results of plain decimal arithmetic.

use std::collections::BTreeMap;

use synod_engine::Random;
use synod_mapreduce_core::{Counters, Failure};

use super::*;
use crate::functions::Sink;
use crate::sort::sorter::Sorter;
use crate::sort::source::by_key;

impl Sink for Vec<String> {
    fn put(&mut self, line: &[u8], _: &[u8]) -> Result<(), Failure> {
        self.push(String::from_utf8_lossy(line).into_owned());
        Ok(())
    }
}

/// A number of up to 18 digits. Many end with zeros.
fn number(random: &mut Random) -> (i64, u32) {
    let digits = random.between(1, 18) as u32;
    let zeros = 10_i64.pow(random.below(3) as u32);
    let units = random.below(10_u64.pow(digits)) as i64 / zeros * zeros;
    let most_places = if random.below(4) == 0 { 18 } else { 3 };
    (if random.below(3) == 0 { -units } else { units }, random.below(most_places) as u32)
}

#[test]
fn totals_of_many_short_and_long_keys_are_exact() {
    let mut random = Random::new(1);
    let folder = tempfile::tempdir().unwrap();
    let mut sorter = Sorter::new(&folder.path().join("run"), 1, 1 << 20, None);
    let mut counters = Counters::new();
    let mut out = Emit::new(&mut sorter, &mut counters);
    let mut partials = Partials::default();
    let mut expected: BTreeMap<String, Option<Totals>> = BTreeMap::new();
    for step in 1..=40_000 {
        let id = random.below(12_000) as usize;
        let key = format!("{id:0width$}", width = id % 20);
        let totals = expected.entry(key.clone()).or_default();
        let (units, scale) = number(&mut random);
        let mut sum = Decimal::new(units.into(), scale);
        match random.below(20) {
            0 => {
                partials.add_key(key.as_bytes());
                continue;
            }
            1 => {
                sum = Decimal::parse(format!("{units}e{}", scale * 2).as_bytes()).unwrap();
                partials.add_long(key.as_bytes(), &sum, &mut out);
            }
            _ => partials.add(key.as_bytes(), units, scale, &mut out),
        }
        let added = Totals { count: 1, min: sum.clone(), max: sum.clone(), sum };
        *totals = Totals::merge(totals.take(), Some(added));
        if step % 15_001 == 0 {
            partials.empty(&mut out);
            assert_eq!(partials.size_bytes(), 0);
        }
    }
    partials.empty(&mut out);

    let mut lines: Vec<String> = Vec::new();
    let mut out = Emit::new(&mut lines, &mut counters);
    let mut sum = Sum::new(Printer::default());
    by_key(&mut sorter.finish().unwrap().read(0).unwrap(), |key, values| {
        sum.reduce(key, values, &mut out).unwrap();
        Ok(())
    })
    .unwrap();
    assert_eq!(lines.len(), expected.len());
    for (line, (key, totals)) in lines.iter().zip(expected) {
        let results = totals.map_or("0\t0\t\t\t".to_owned(), |Totals { count, sum, min, max }| {
            let mean = sum.divided_by(count);
            let numbers = [sum, min, max, mean].map(|number| number.text()).join(&b'\t');
            format!("{count}\t{}", String::from_utf8(numbers).unwrap())
        });
        assert_eq!(*line, format!("{key}\t{results}"));
    }
}

#[test]
fn means_of_fixed_totals_are_rounded_like_those_of_decimals() {
    let sums = [0, 1, -2, 5, 1_000, 999_999_999_999_999_500, i128::MAX, i128::MIN];
    for (sum, count) in sums.into_iter().flat_map(|sum| [1, 3, 1_000, 1 << 60].map(|n| (sum, n))) {
        for scale in [0, 2, 50] {
            let mut text = Vec::new();
            Fixed { count, scale, sum, min: 0, max: 0 }.push_mean(&mut text);
            assert_eq!(text, Decimal::new(sum, scale).divided_by(count).text(), "{sum} / {count}");
        }
    }
}
