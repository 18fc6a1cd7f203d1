//! Decodes a history file to text. Handles gzip, byte order marks and UTF-16.
//!
//! The whole text is kept, up to a limit, so that reports can quote operations.

use std::io::{Cursor, Read};

use encoding_rs::UTF_8;
use flate2::read::MultiGzDecoder;

use crate::file::ReadError;

/// Longest text of a history in bytes, unpacked. Reading it takes four to five times as much memory.
pub const MAX_TEXT_BYTES: u64 = 1 << 30;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Source {
    text: String,
}

impl Source {
    /// Reads and decodes the whole input.
    pub(crate) fn read(from: impl Read) -> Result<Self, ReadError> {
        Self::read_at_most(from, MAX_TEXT_BYTES)
    }

    fn read_at_most(mut from: impl Read, bound: u64) -> Result<Self, ReadError> {
        const GZIP: &[u8] = &[0x1f, 0x8b];
        let mut begin = Vec::new();
        let failed = |error| ReadError::at(1, error);
        from.by_ref().take(2).read_to_end(&mut begin).map_err(failed)?;
        let is_packed = begin == GZIP;
        let whole = Cursor::new(begin).chain(from);
        let mut bytes = Vec::new();
        if is_packed {
            let unpacked = MultiGzDecoder::new(whole).take(bound + 1).read_to_end(&mut bytes);
            let why = "the gzip file is damaged or cut off; copy it again";
            unpacked.map_err(|error| ReadError::at(lines(&bytes), format!("{error}: {why}")))?;
        } else {
            let read = whole.take(bound + 1).read_to_end(&mut bytes);
            read.map_err(|error| ReadError::at(lines(&bytes), error))?;
        }
        if bytes.len() as u64 > bound {
            let why = format!(
                "the history is longer than {bound} bytes; divide it by keys, which are checked independently"
            );
            return Err(ReadError::at(lines(&bytes), why));
        }
        Ok(Self { text: decode(&bytes)? })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Returns the line number of a byte offset, starting at 1.
    pub(crate) fn line(&self, place: usize) -> u64 {
        lines(&self.text.as_bytes()[..place])
    }
}

/// Returns the line number at the end of `bytes`.
fn lines(bytes: &[u8]) -> u64 {
    1 + bytes.iter().filter(|byte| **byte == b'\n').count() as u64
}

fn decode(bytes: &[u8]) -> Result<String, ReadError> {
    if bytes.starts_with(b"JEPSEN") {
        let why = "this is Jepsen's binary store; take the history.edn beside it";
        return Err(ReadError::at(1, why));
    }
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        let why = format!("this is not {} text", encoding.name());
        return Err(ReadError::at(lines(valid.as_bytes()), why));
    }
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn packed(text: &str) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text.as_bytes()).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn text_is_read_whatever_it_is_wrapped_in() {
        let text = "é {\n}";
        let units: Vec<_> = "\u{feff}é {\n}".encode_utf16().collect();
        let wrapped = [
            text.into(),
            ["\u{feff}".as_bytes(), text.as_bytes()].concat(),
            packed(text),
            [packed("é {"), packed("\n}")].concat(),
            units.iter().flat_map(|unit| unit.to_le_bytes()).collect(),
            units.iter().flat_map(|unit| unit.to_be_bytes()).collect(),
        ];
        for bytes in wrapped {
            let source = Source::read(&bytes[..]).unwrap();
            assert_eq!((source.text(), source.line(text.len())), (text, 2), "{bytes:?}");
        }
    }

    #[test]
    fn binary_or_overlong_input_is_refused_with_its_line() {
        let half = &packed(&"a\n".repeat(9_000))[..30];
        for (bytes, line, words) in [
            (&b"a\nb\xff"[..], 2, "UTF-8"),
            (half, 1, "cut off"),
            (b"JEPSEN\0\0", 1, "history.edn"),
        ] {
            let error = Source::read(bytes).unwrap_err();
            assert!(error.line >= line && error.why.contains(words), "{error}");
        }
        for bytes in [b"a\nb\nc".to_vec(), packed("a\nb\nc")] {
            assert!(Source::read_at_most(&bytes[..], 5).is_ok());
            let error = Source::read_at_most(&bytes[..], 4).unwrap_err();
            assert!(error.line == 3 && error.why.contains("longer than 4 bytes"), "{error}");
        }
    }
}
