//! Reads the numbers in a table, exactly. A form that could mean two numbers is an error.

use super::TableOptions;
use super::rows::Rows;
use crate::builtin::pattern::to_utf8;
use crate::builtin::sum::Decimal;
use crate::builtin::warnings::{Kind, Warnings};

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
#[inline]
pub(super) fn read(
    row: &Rows<'_>,
    column: usize,
    options: &TableOptions,
    warnings: &mut Warnings,
) -> Result<Number, String> {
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
        warnings.note(Kind::AmbiguousPoint, row.text());
    }
    Ok(Number::Short { units, scale })
}

/// Parses the usual form: an optional `-`, and up to 18 digits with an optional decimal mark.
#[inline]
fn short(text: &[u8], mark: u8) -> Option<(i64, u32)> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    if digits.len() > 18 || !digits.last()?.is_ascii_digit() {
        return None;
    }
    let (mut units, mut scale) = (0, 0);
    for (at, byte) in digits.iter().enumerate() {
        match byte.wrapping_sub(b'0') {
            digit @ 0..10 => units = units * 10 + i64::from(digit),
            _ if *byte == mark && scale == 0 => scale = (digits.len() - at - 1) as u32,
            _ => return None,
        }
    }
    Some((if digits.len() < text.len() { -units } else { units }, scale))
}

fn long(text: &[u8], mark: Option<u8>) -> Result<Decimal, String> {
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
            (None, None) => "if it stands for no value, name it with --missing",
        };
        format!("{:?} is not a number such as -1234.5; {advice}", format!("{text:.60}"))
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
