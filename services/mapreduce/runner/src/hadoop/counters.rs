//! Negative amounts in `reporter:counter:` lines.
//!
//! Counters are unsigned. A negative total is therefore stored as its absolute value, under the
//! counter's name followed by [`NEGATIVE`].

use std::collections::BTreeMap;

use synod_mapreduce_core::Counters;

/// Ends the name of a counter whose total is below zero.
pub const NEGATIVE: &str = " (negative)";

pub(crate) fn unsigned(totals: BTreeMap<String, i128>) -> Counters {
    let counters = totals.into_iter().map(|(name, total)| {
        let amount = u64::try_from(total.unsigned_abs()).unwrap_or(u64::MAX);
        (if total < 0 { name + NEGATIVE } else { name }, amount)
    });
    counters.collect()
}

/// Subtracts the negative sums of a job's tasks from the positive ones.
pub(crate) fn net(counters: Counters) -> Counters {
    let mut totals = BTreeMap::<String, i128>::new();
    for (name, amount) in counters {
        match name.strip_suffix(NEGATIVE) {
            Some(name) => *totals.entry(name.into()).or_default() -= i128::from(amount),
            None => *totals.entry(name).or_default() += i128::from(amount),
        }
    }
    unsigned(totals)
}
