//! Summaries of measurements.

use std::cmp::Ordering;

/// The middle value, or the upper of the two middle ones. Returns `None` if there are no values.
pub fn median<T: PartialOrd>(values: impl IntoIterator<Item = T>) -> Option<T> {
    let mut values = Vec::from_iter(values);
    // A value that is not comparable with itself is a NaN, and sorts last.
    let is_nan = |value: &T| value.partial_cmp(value).is_none();
    let order = |a: &T, b: &T| -> Ordering {
        a.partial_cmp(b).unwrap_or_else(|| is_nan(a).cmp(&is_nan(b)))
    };
    values.sort_unstable_by(order);
    let middle = values.len() / 2;
    values.into_iter().nth(middle)
}
