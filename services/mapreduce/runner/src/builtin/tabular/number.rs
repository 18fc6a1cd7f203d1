//! Reads the numbers in a table, exactly. A form that could mean two numbers is an error.

use synod_error::{ErrorMessage, message};

use super::TableOptions;
use super::rows::Rows;
use crate::builtin::doubts::{Doubt, Doubts};
use crate::builtin::pattern::to_utf8;
use crate::builtin::sum::Decimal;

/// Characters that separate thousands, besides the one of `.` and `,` that is not the decimal mark.
const GROUP_MARKS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];

pub(super) enum Number {
    Missing,
    /// The number `units / 10^scale`.
    Short {
        units: i64,
        scale: u32,
    },
    Long(Decimal),
}

/// The number in a column of the current row.
#[inline(always)]
pub(super) fn read(
    row: &Rows<'_>,
    column: usize,
    options: &TableOptions,
    doubts: &mut Doubts,
) -> Result<Number, ErrorMessage> {
    let text = row.cell(column).trim_ascii();
    if text.is_empty() || options.missing.iter().any(|missing| missing.as_bytes() == text) {
        return Ok(Number::Missing);
    }
    let Some((units, scale)) = short(text, options.decimal_mark.unwrap_or(b'.')) else {
        return long(text, options.decimal_mark).map(Number::Long);
    };
    if scale == 3
        && options.decimal_mark.is_none()
        && row.has_semicolons()
        && (1_000..1_000_000).contains(&units.abs())
    {
        doubts.note(Doubt::AmbiguousPoint, row.text());
    }
    Ok(Number::Short { units, scale })
}

/// Parses the usual form: an optional `-`, and up to 18 digits with an optional decimal mark.
#[inline(always)]
fn short(text: &[u8], mark: u8) -> Option<(i64, u32)> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    if digits.len() > 18 || !digits.last()?.is_ascii_digit() {
        return None;
    }
    let (units, scale) = match digits.first_chunk().zip(digits.last_chunk()) {
        Some((first, last)) if digits.len() <= 8 => in_one_word(*first, *last, digits.len(), mark)?,
        _ => digit_by_digit(digits, mark)?,
    };
    Some((if digits.len() < text.len() { -units } else { units }, scale))
}

/// Parses four to eight bytes, given the first and the last four. No branch depends on the length or
/// on the position of the mark, which a processor cannot predict.
#[inline(always)]
fn in_one_word(first: [u8; 4], last: [u8; 4], length: usize, mark: u8) -> Option<(i64, u32)> {
    const ONES: u64 = u64::MAX / 255;
    const ZEROS: u32 = u32::from_le_bytes(*b"0000");
    // Each byte becomes the value of its digit. The last digit is the highest byte, and the unused
    // low bytes are leading zeros.
    let values = |bytes| u64::from(u32::from_le_bytes(bytes) ^ ZEROS);
    let word = values(first) << (8 * (8 - length)) | values(last) << 32;

    // The top bit of each byte above 9. There may be one such byte, and it must be the mark.
    let others = (((word & (ONES * 0x7f)) + ONES * 0x76) | word) & (ONES * 0x80);
    let mark_bit = others >> 7;
    let has_one_at_most = others & others.wrapping_sub(1) == 0;
    if !has_one_at_most || word & (mark_bit * 0xff) != mark_bit * u64::from(mark ^ b'0') {
        return None;
    }

    // The digits before the mark move up by one byte, and replace it.
    let before = mark_bit.saturating_sub(1);
    let word = (word & before) << 8 | word & !(before | (mark_bit * 0xff));
    let scale = others.leading_zeros() / 8 % 8;

    // Neighbours are joined to numbers of two, four and eight digits.
    let pairs = (word * 10 + (word >> 8)) & 0x00ff_00ff_00ff_00ff;
    let fours = (pairs * 100 + (pairs >> 16)) & 0x0000_ffff_0000_ffff;
    let units = (fours & 0xffff) * 10_000 + (fours >> 32);
    Some((units as i64, scale))
}

/// Parses up to 18 bytes that end with a digit.
#[inline]
fn digit_by_digit(digits: &[u8], mark: u8) -> Option<(i64, u32)> {
    let (mut units, mut scale) = (0, 0);
    for (at, byte) in digits.iter().enumerate() {
        match byte.wrapping_sub(b'0') {
            digit @ 0..10 => units = units * 10 + i64::from(digit),
            _ if *byte == mark && scale == 0 => scale = (digits.len() - at - 1) as u32,
            _ => return None,
        }
    }
    Some((units, scale))
}

#[inline(never)]
fn long(text: &[u8], mark: Option<u8>) -> Result<Decimal, ErrorMessage> {
    if mark != Some(b',')
        && let Some(number) = Decimal::parse(text)
    {
        return Ok(number);
    }
    let text = to_utf8(text);
    let with_mark = |mark: u8| Decimal::parse(ungrouped(&text, char::from(mark))?.as_bytes());
    mark.and_then(with_mark).ok_or_else(|| {
        let advice = match (with_mark(b'.'), with_mark(b',')) {
            (Some(_), Some(_)) => {
                "pass --decimal-mark . or --decimal-mark , to say how it is meant"
            }
            (Some(_), None) => "--decimal-mark . reads it",
            (None, Some(_)) => "--decimal-mark , reads it",
            (None, None) => "if it stands for no value, name it with --missing; a header needs --header, and a title --skip-lines",
        };
        message!("{:?} is not a number such as -1234.5; {advice}", format!("{text:.60}"))
    })
}

/// Removes thousands separators, and makes the decimal mark a point. `None` if the groups do not
/// have three digits, or two as in India.
fn ungrouped(text: &str, mark: char) -> Option<String> {
    let other = if mark == '.' { ',' } else { '.' };
    let (integer, fraction) = text.split_once(mark).unwrap_or((text, ""));
    let groups: Vec<_> =
        integer.split(|found| found == other || GROUP_MARKS.contains(&found)).collect();
    if let [first, middle @ .., last] = groups.as_slice() {
        let first = first.trim_start_matches(['-', '+']);
        let is_grouped = (1..=3).contains(&first.len())
            && !first.starts_with('0')
            && middle.iter().all(|group| (2..=3).contains(&group.len()))
            && last.len() == 3;
        if !is_grouped {
            return None;
        }
    }
    Some(groups.concat() + if fraction.is_empty() { "" } else { "." } + fraction)
}

#[cfg(test)]
mod tests {
    use synod_engine::Random;

    use super::*;

    #[test]
    fn short_numbers_are_parsed_as_they_are_digit_by_digit() {
        let mut random = Random::new(1);
        let bytes = b"01234567890999..,/:e \0\xb0\xae";
        for _ in 0..50_000 {
            let length = random.below(10);
            let mut text: Vec<_> =
                (0..length).map(|_| bytes[random.below(bytes.len() as u64) as usize]).collect();
            text.push(b'0' + random.below(10) as u8);
            for mark in [b'.', b','] {
                assert_eq!(short(&text, mark), digit_by_digit(&text, mark), "{text:?}");
            }
        }
    }
}
