//! Extracts the items to count from lines.

use super::compile_checked;
use super::doubts::Doubts;
use super::pattern::Pattern;
use crate::Items;
use crate::functions::lines;

pub(super) enum Finder {
    Words,
    Lines,
    Field(usize, Option<u8>),
    Matches(Pattern),
}

impl Finder {
    pub(super) fn new(items: &Items) -> Self {
        match items {
            Items::Words => Self::Words,
            Items::Lines => Self::Lines,
            Items::Field(number, separator) => Self::Field(*number as usize - 1, *separator),
            Items::Matches(pattern) => Self::Matches(compile_checked(pattern)),
        }
    }

    /// Calls `take` for each item of these lines.
    pub(super) fn find(&self, text: &[u8], doubts: &mut Doubts, mut take: impl FnMut(&[u8])) {
        match self {
            Self::Words => words(text, take),
            Self::Lines => lines(text).for_each(take),
            Self::Field(number, separator) => {
                lines(text)
                    .filter_map(|line| doubts.field(line, *number, *separator))
                    .for_each(take);
            }
            Self::Matches(pattern) => {
                let group = usize::from(pattern.regex.captures_len() > 1);
                for line in lines(&pattern.searchable(text, doubts)) {
                    let found = pattern.regex.captures_iter(line).filter_map(|all| all.get(group));
                    found.for_each(|found| take(found.as_bytes()));
                }
            }
        }
    }
}

const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// A lookup table of the white space bytes.
static SPACE: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < 256 {
        table[byte] = is_space(byte as u8);
        byte += 1;
    }
    table
};

fn words(text: &[u8], mut take: impl FnMut(&[u8])) {
    let mut begin = 0;
    while begin < text.len() {
        let end = space_after(text, begin);
        if begin < end {
            take(&text[begin..end]);
        }
        begin = end + 1;
    }
}

/// The offset of the next white space from `at` on. Scans eight bytes at a time for bytes up to the
/// space character, which include all white space.
#[inline]
fn space_after(text: &[u8], mut at: usize) -> usize {
    const ONES: u64 = u64::MAX / 255;
    while let Some(eight) = text.get(at..).and_then(|rest| rest.first_chunk()) {
        let eight = u64::from_le_bytes(*eight);
        let low = eight.wrapping_sub(ONES * 0x21) & !eight & (ONES * 0x80);
        if low == 0 {
            at += 8;
            continue;
        }
        at += low.trailing_zeros() as usize / 8;
        if SPACE[usize::from(text[at])] {
            return at;
        }
        at += 1;
    }
    let rest = text[at..].iter().position(|byte| SPACE[usize::from(*byte)]);
    rest.map_or(text.len(), |more| at + more)
}

/// The field of this number, from 0 on; fields between white space are never empty.
pub(super) fn field(line: &[u8], number: usize, separator: Option<u8>) -> Option<&[u8]> {
    match separator {
        Some(separator) => line.split(|byte| *byte == separator).nth(number),
        None => line.split(|byte| is_space(*byte)).filter(|field| !field.is_empty()).nth(number),
    }
}
