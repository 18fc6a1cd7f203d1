//! External sorting: sorts more records than fit in memory, and reads them back in order.
//!
//! ```text
//!   emit ─▶ Sorter ── full? ─▶ run ─┐
//!             └────── end ───▶ run ─┴▶ merged into one file: partition after partition, each sorted
//!
//!   a reduce task: that partition of every file ─▶ Merge ─▶ groups of equal keys
//! ```
//!
//! [`sorter`] gathers records in memory, [`run`] is their file format, [`merge`] reads many runs as
//! one, and [`source`] is the common interface for reading in order.

pub(crate) mod key;
pub(crate) mod merge;
pub(crate) mod run;
pub(crate) mod sorter;
pub(crate) mod source;

const PREFIX_BYTES: usize = size_of::<u64>();

/// The first eight bytes of a key as a number, filled up with zeros. Most comparisons end here.
#[inline]
pub(crate) fn prefix(key: &[u8]) -> u64 {
    if let Some(first) = key.first_chunk() {
        return u64::from_be_bytes(*first);
    }
    let four = |bytes: &[u8; 4]| u64::from(u32::from_be_bytes(*bytes));
    match key.first_chunk().zip(key.last_chunk()) {
        // The two halves overlap, which is faster than a copy of variable length.
        Some((first, last)) => four(first) << 32 | four(last) << (8 * (PREFIX_BYTES - key.len())),
        None => key.iter().zip([56, 48, 40]).map(|(byte, shift)| u64::from(*byte) << shift).sum(),
    }
}
