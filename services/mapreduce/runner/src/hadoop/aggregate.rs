//! `-reducer aggregate`. A key has the form `FUNCTION:NAME`, and the result is `NAME` with the
//! function of its values.

use std::collections::BTreeMap;
use std::str::FromStr;

use synod_mapreduce_core::Failure;

use crate::failure::Try;

/// The state of one key's function.
pub(crate) enum Aggregator {
    Long(fn(i64, i64) -> i64, i64),
    DoubleSum(f64),
    /// The value so far, and the order in which another value replaces it.
    Extreme(Option<String>, std::cmp::Ordering),
    UniqueCount(BTreeMap<Vec<u8>, i64>),
    Histogram(BTreeMap<Vec<u8>, i64>),
}

impl Aggregator {
    /// The aggregator of a key, and the name in the key.
    pub(crate) fn for_key(key: &[u8]) -> Try<(Self, &[u8])> {
        let invalid = || {
            Failure::Fatal(format!(
                "aggregate needs keys such as LongValueSum:NAME, and the mapper printed {}",
                quoted(key)
            ))
        };
        let colon = memchr::memchr(b':', key).ok_or_else(invalid)?;
        let aggregator = match &key[..colon].to_ascii_lowercase()[..] {
            b"longvaluesum" => Self::Long(i64::wrapping_add, 0),
            b"longvaluemax" => Self::Long(i64::max, i64::MIN),
            b"longvaluemin" => Self::Long(i64::min, i64::MAX),
            b"doublevaluesum" => Self::DoubleSum(0.0),
            b"stringvaluemax" => Self::Extreme(None, std::cmp::Ordering::Greater),
            b"stringvaluemin" => Self::Extreme(None, std::cmp::Ordering::Less),
            b"uniqvaluecount" => Self::UniqueCount(BTreeMap::new()),
            b"valuehistogram" => Self::Histogram(BTreeMap::new()),
            _ => return Err(invalid()),
        };
        Ok((aggregator, &key[colon + 1..]))
    }

    pub(crate) fn add(&mut self, value: &[u8]) -> Try<()> {
        match self {
            Self::Long(function, total) => *total = function(*total, number(value)?),
            Self::DoubleSum(sum) => *sum += number::<f64>(value.trim_ascii())?,
            Self::Extreme(best, order) => {
                // Java compares strings by their UTF-16 code units.
                let value = String::from_utf8_lossy(value);
                let beats = |best: &String| value.encode_utf16().cmp(best.encode_utf16()) == *order;
                if best.as_ref().is_none_or(beats) {
                    *best = Some(value.into_owned());
                }
            }
            Self::UniqueCount(counts) => drop(counts.insert(value.into(), 1)),
            Self::Histogram(counts) => {
                let (item, amount) = match memchr::memrchr(b'\t', value) {
                    Some(tab) => (&value[..tab], number(&value[tab + 1..])?),
                    None => (value, 1),
                };
                let count = counts.entry(item.into()).or_default();
                *count = count.wrapping_add(amount);
            }
        }
        Ok(())
    }

    /// Values that stand for all added ones, for the combiner.
    pub(crate) fn into_values(self) -> Vec<Vec<u8>> {
        match self {
            Self::UniqueCount(counts) => counts.into_keys().collect(),
            Self::Histogram(counts) => {
                let counts = counts.into_iter();
                counts.map(|(item, count)| [item, format!("\t{count}").into()].concat()).collect()
            }
            single => vec![single.into_result().into()],
        }
    }

    pub(crate) fn into_result(self) -> String {
        match self {
            Self::Long(_, total) => total.to_string(),
            Self::DoubleSum(sum) => java_double(sum),
            Self::Extreme(best, _) => best.unwrap_or_default(),
            Self::UniqueCount(counts) => counts.len().to_string(),
            Self::Histogram(counts) => statistics(counts.into_values().collect()),
        }
    }
}

/// The number, minimum, median, maximum, mean and standard deviation of at least one count.
fn statistics(mut counts: Vec<i64>) -> String {
    counts.sort_unstable();
    let length = counts.len();
    let mean = counts.iter().copied().fold(0, i64::wrapping_add) as f64 / length as f64;
    let squares: f64 = counts.iter().map(|count| (*count as f64 - mean).powi(2)).sum();
    let (mean, deviation) = (java_double(mean), java_double((squares / length as f64).sqrt()));
    let (least, median, most) = (counts[0], counts[length / 2], counts[length - 1]);
    format!("{length}\t{least}\t{median}\t{most}\t{mean}\t{deviation}")
}

/// Formats a number as Java's `Double.toString` does.
fn java_double(number: f64) -> String {
    if number.is_infinite() {
        return if number < 0.0 { "-Infinity" } else { "Infinity" }.into();
    }
    if number == 0.0 || number.is_nan() || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

fn number<T: FromStr>(text: &[u8]) -> Try<T> {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    let invalid = || format!("aggregate needs a number, and the mapper printed {}", quoted(text));
    number.ok_or_else(|| Failure::Fatal(invalid()))
}

fn quoted(text: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(&text[..text.len().min(80)]))
}
