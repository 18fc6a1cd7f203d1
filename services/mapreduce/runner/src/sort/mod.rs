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

/// The first eight bytes of a key as a number: most comparisons end here.
pub(crate) fn prefix(key: &[u8]) -> u64 {
    match key.first_chunk::<8>() {
        Some(first) => u64::from_be_bytes(*first),
        None => {
            let mut first = [0; 8];
            first[..key.len()].copy_from_slice(key);
            u64::from_be_bytes(first)
        }
    }
}
