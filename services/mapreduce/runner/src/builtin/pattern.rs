//! Regular expressions over lines that are not always UTF-8.
//!
//! In a UTF-8 pattern neither `.` nor `ü` matches a Latin-1 byte. Bytes that are not valid UTF-8 are
//! therefore converted before a line is matched. They are taken for Windows-1252, a superset of the
//! printable part of Latin-1.

use std::borrow::Cow;

use regex::bytes::{Regex, RegexBuilder};

use super::warnings::{Kind, Warnings};

/// The characters of Windows-1252 from 0x80 to 0x9f. Unassigned bytes keep their number.
const WINDOWS_1252: [char; 32] = [
    '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž', '\u{8f}',
    '\u{90}', '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}', 'ž', 'Ÿ',
];

/// Number of bytes that are tested for ASCII at once.
const BLOCK_BYTES: usize = 256;

pub(super) struct Pattern {
    pub(super) regex: Regex,
    /// Lines are not converted. The pattern asks for raw bytes, as `(?-u:\xFC)` does, or it matches
    /// only ASCII.
    is_bytewise: bool,
}

impl Pattern {
    pub(super) fn new(pattern: &str) -> Result<Self, regex::Error> {
        let regex = RegexBuilder::new(pattern).multi_line(true).build()?;
        // Only a flag lets a pattern match invalid UTF-8, and the type for strings then rejects it.
        let asks_for_bytes = pattern.contains("(?")
            && matches!(regex::Regex::new(pattern), Err(regex::Error::Syntax(_)));
        Ok(Self { regex, is_bytewise: asks_for_bytes || matches_only_ascii(pattern) })
    }

    /// Whether the pattern can be matched against `text` without conversion.
    pub(super) fn can_search(&self, text: &[u8]) -> bool {
        self.is_bytewise || is_utf8(text)
    }

    /// The form of `text` that the pattern is matched against.
    pub(super) fn searchable<'a>(&self, text: &'a [u8], warnings: &mut Warnings) -> Cow<'a, [u8]> {
        if self.can_search(text) {
            return Cow::Borrowed(text);
        }
        // The choice of the encoding matters only to a pattern that has such characters.
        if !self.regex.as_str().is_ascii() {
            let line = crate::functions::lines(text).find(|line| !is_utf8(line));
            warnings.note(Kind::NotUtf8, line.unwrap_or(text));
        }
        Cow::Owned(to_utf8(text).into_bytes())
    }
}

/// Whether the pattern certainly depends on ASCII characters alone. Any wildcard, escape, negated
/// class or flag counts against that.
fn matches_only_ascii(pattern: &str) -> bool {
    pattern.is_ascii() && ![".", "\\", "[^", ":^", "(?"].iter().any(|sign| pattern.contains(sign))
}

/// Like `str::from_utf8`, but faster for a text that is mostly ASCII.
fn is_utf8(mut text: &[u8]) -> bool {
    while let Some((block, rest)) = text.split_first_chunk::<BLOCK_BYTES>() {
        // The compiler turns this loop into vector instructions, because it has no early exit.
        if block.iter().fold(0_u8, |bits, byte| bits | byte).is_ascii() {
            text = rest;
            continue;
        }
        // A character may continue after the block.
        let more = rest.iter().take_while(|byte| matches!(byte, 0x80..0xc0)).count();
        let characters;
        (characters, text) = text.split_at(BLOCK_BYTES + more);
        if std::str::from_utf8(characters).is_err() {
            return false;
        }
    }
    std::str::from_utf8(text).is_ok()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_are_validated_across_the_borders_of_blocks() {
        let samples: [&[u8]; 5] =
            ["ü€😀".as_bytes(), b"\xfc", b"\x80", b"\xf0\x9f\x98", b"\xc3\xbc\xbc"];
        for sample in samples {
            for at in BLOCK_BYTES - 10..BLOCK_BYTES + 2 {
                for after in [0, BLOCK_BYTES] {
                    let text = [&vec![b'a'; at], sample, &vec![b'a'; after]].concat();
                    assert_eq!(
                        is_utf8(&text),
                        std::str::from_utf8(&text).is_ok(),
                        "{sample:?} at {at}"
                    );
                }
            }
        }
    }
}
