//! Chooses the byte ranges into which a file is cut.

use std::ops::Range;

/// Number of splits of one file above which a split takes several small chunks.
const MAX_CHUNK_SPLITS: u64 = 1_000;

/// Cuts a file into even ranges of about `split_bytes`. If the file is stored in chunks, every
/// range lies within one chunk or consists of whole chunks, so that one host can have all of it.
pub(super) fn ranges(bytes: u64, chunk_bytes: Option<u64>, split_bytes: u64) -> Vec<Range<u64>> {
    let unit_bytes = chunk_bytes.map_or(bytes, |chunk_bytes| {
        let chunks = bytes.div_ceil(chunk_bytes).div_ceil(MAX_CHUNK_SPLITS);
        chunk_bytes * chunks.min(split_bytes / chunk_bytes).max(1)
    });
    let evenly = |unit: Range<u64>| {
        let bytes = unit.end - unit.start;
        let is_large = bytes > split_bytes.saturating_add(split_bytes / 4);
        steps(unit, if is_large { bytes.div_ceil(bytes.div_ceil(split_bytes)) } else { bytes })
    };
    steps(0..bytes, unit_bytes).flat_map(evenly).collect()
}

fn steps(range: Range<u64>, step: u64) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range.step_by(step.max(1) as usize).map(move |start| start..end.min(start + step))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_range_crosses_into_a_part_of_another_chunk() {
        assert_eq!(ranges(150, None, 32), [0..30, 30..60, 60..90, 90..120, 120..150]);
        assert_eq!(ranges(150, Some(64), 32), [0..32, 32..64, 64..96, 96..128, 128..150]);
        assert_eq!(ranges(25, Some(10), 32), [0..10, 10..20, 20..25]);
        assert_eq!(ranges(20_000, Some(10), 32)[..2], [0..20, 20..40]);
    }
}
