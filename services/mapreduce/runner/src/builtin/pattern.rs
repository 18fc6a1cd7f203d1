//! Regular expressions over lines that are not always UTF-8.
//!
//! In a UTF-8 pattern neither `.` nor `ü` matches a Latin-1 byte. Bytes that are not valid UTF-8 are
//! therefore converted before a line is matched. They are taken for Windows-1252, a superset of the
//! printable part of Latin-1.

use std::borrow::Cow;

use regex::bytes::{Regex, RegexBuilder};

/// The characters of Windows-1252 from 0x80 to 0x9f. Unassigned bytes keep their number.
const WINDOWS_1252: [char; 32] = [
    '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž', '\u{8f}',
    '\u{90}', '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}', 'ž', 'Ÿ',
];

pub(super) struct Pattern {
    pub(super) regex: Regex,
    /// The pattern asks for raw bytes, as `(?-u:\xFC)` does. Lines are not converted.
    is_bytewise: bool,
}

impl Pattern {
    pub(super) fn new(pattern: &str) -> Result<Self, regex::Error> {
        let regex = RegexBuilder::new(pattern).multi_line(true).build()?;
        // The type for strings rejects the patterns that can match invalid UTF-8.
        let is_bytewise = matches!(regex::Regex::new(pattern), Err(regex::Error::Syntax(_)));
        Ok(Self { regex, is_bytewise })
    }

    /// Whether the pattern can be matched against `text` without conversion.
    pub(super) fn can_search(&self, text: &[u8]) -> bool {
        self.is_bytewise || std::str::from_utf8(text).is_ok()
    }

    /// The form of `text` that the pattern is matched against.
    pub(super) fn searchable<'a>(&self, text: &'a [u8]) -> Cow<'a, [u8]> {
        if self.can_search(text) {
            return Cow::Borrowed(text);
        }
        Cow::Owned(to_utf8(text).into_bytes())
    }
}

/// Converts a text, and takes the bytes that are not UTF-8 for Windows-1252.
pub(super) fn to_utf8(text: &[u8]) -> String {
    let mut converted = String::with_capacity(text.len() + 16);
    for chunk in text.utf8_chunks() {
        converted.push_str(chunk.valid());
        converted.extend(chunk.invalid().iter().map(|byte| match byte {
            0x80..0xa0 => WINDOWS_1252[usize::from(byte - 0x80)],
            _ => char::from(*byte),
        }));
    }
    converted
}
