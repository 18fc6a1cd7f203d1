//! Regular expressions over lines that are not always UTF-8.
//!
//! In a UTF-8 pattern neither `.` nor `ü` matches a Latin-1 byte. Bytes that are not valid UTF-8 are
//! therefore converted before a line is matched. They are taken for Windows-1252, a superset of the
//! printable part of Latin-1.

use std::borrow::Cow;

use encoding_rs::{Encoding, WINDOWS_1252};
use regex::bytes::{Regex, RegexBuilder};

use super::doubts::{Doubt, Doubts};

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
    pub(super) fn searchable<'a>(&self, text: &'a [u8], doubts: &mut Doubts) -> Cow<'a, [u8]> {
        if self.can_search(text) {
            return Cow::Borrowed(text);
        }
        // The choice of the encoding matters only to a pattern that has such characters.
        if !self.regex.as_str().is_ascii() {
            let line = crate::functions::lines(text).find(|line| !is_utf8(line));
            doubts.note(Doubt::NotUtf8, line.unwrap_or(text));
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
fn is_utf8(text: &[u8]) -> bool {
    Encoding::utf8_valid_up_to(text) == text.len()
}

/// Converts a text, and takes the bytes that are not UTF-8 for Windows-1252.
pub(super) fn to_utf8(text: &[u8]) -> String {
    let mut converted = String::with_capacity(text.len() + 16);
    for chunk in text.utf8_chunks() {
        converted.push_str(chunk.valid());
        converted.push_str(&WINDOWS_1252.decode_without_bom_handling(chunk.invalid()).0);
    }
    converted
}
