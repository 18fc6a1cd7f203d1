//! Partitions and orders keys as Hadoop's `KeyFieldBasedPartitioner` and `KeyFieldBasedComparator` do.

use serde::{Deserialize, Serialize};

use crate::sort::key::{Decimal, invert, push_text};

/// The key settings of a job of programs.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct KeyOptions {
    /// Separates the fields within a key. The default is a tab.
    pub(crate) separator: Option<u8>,
    /// Replaces the separator between key and value in the lines that combiner and reducer get.
    pub(crate) reducer_separator: Option<u8>,
    /// The parts of a key that choose its reduce task.
    pub(crate) partition: Vec<KeyPart>,
    /// The parts of a key that order it, the most significant first.
    pub(crate) order: Vec<KeyPart>,
}

/// The class that chooses the reduce task of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Partitioner {
    /// `HashPartitioner` on keys of the class `Text`.
    Text,
    /// `HashPartitioner` on offsets, whose class is `LongWritable`.
    Number,
    /// `KeyFieldBasedPartitioner`.
    KeyFields,
}

impl Partitioner {
    pub(crate) fn partition_of(self, keys: &KeyOptions, key: &[u8], reduces: u32) -> u32 {
        match self {
            _ if reduces == 1 => 0,
            Self::Text => by_java_hash(1, key.iter().map(signed), reduces),
            Self::Number => (crate::sort::source::number(key) & i32::MAX as u64) as u32 % reduces,
            // Without options, the whole key is hashed as a Java string.
            Self::KeyFields => {
                let key = String::from_utf8_lossy(key);
                let whole = || by_java_hash(0, key.encode_utf16().map(i32::from), reduces);
                keys.partition_of(key.as_bytes(), reduces).unwrap_or_else(whole)
            }
        }
    }
}

fn signed(byte: &u8) -> i32 {
    (*byte as i8).into()
}

/// The reduce task for Java's usual hash of a sequence.
fn by_java_hash(start: i32, items: impl Iterator<Item = i32>, reduces: u32) -> u32 {
    let hash = items.fold(start, |hash, item| hash.wrapping_mul(31).wrapping_add(item));
    (hash & i32::MAX) as u32 % reduces
}

/// A `-k` option.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct KeyPart {
    start: Position,
    /// `None` is the end of the key.
    end: Option<Position>,
    is_numeric: bool,
    is_reversed: bool,
}

/// `FIELD[.BYTE]`, both counted from 1. Byte 0 is the last byte of the field.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
struct Position {
    field: u16,
    byte: u16,
}

impl KeyOptions {
    /// Whether records are stored as a sort key and the whole line.
    pub(crate) fn has_order(&self) -> bool {
        !self.order.is_empty()
    }

    /// The reduce task of a key, if a partitioner is set. The hash is Hadoop's.
    pub(crate) fn partition_of(&self, key: &[u8], reduces: u32) -> Option<u32> {
        if self.partition.is_empty() {
            return None;
        }
        let parts = self.partition.iter().filter_map(|part| part.select(key, self.separator));
        Some(by_java_hash(0, parts.flatten().map(signed), reduces))
    }

    /// Replaces `out` with the sort key of `key`. Ties are ordered by the whole key, so that a
    /// reducer gets equal keys together.
    pub(crate) fn sort_key(&self, key: &[u8], out: &mut Vec<u8>) {
        out.clear();
        for part in &self.order {
            let start = out.len();
            // A missing part sorts before every present one.
            let text = part.select(key, self.separator);
            out.push(text.is_some().into());
            match text {
                Some(text) if part.is_numeric => Decimal::plain(text).0.push(out),
                Some(text) => push_text(out, text),
                None => {}
            }
            if part.is_reversed {
                invert(&mut out[start..]);
            }
        }
        out.extend_from_slice(key);
    }
}

impl KeyPart {
    const WHOLE_KEY: Self = Self {
        start: Position { field: 1, byte: 1 },
        end: None,
        is_numeric: false,
        is_reversed: false,
    };

    /// Parses options such as `-k1,1 -k2,2nr`. Returns `None` if they are invalid.
    pub(super) fn parse_all(options: &str) -> Option<Vec<Self>> {
        let mut global = Self::WHOLE_KEY;
        let mut parts = Vec::new();
        let mut words = options.split_whitespace();
        while let Some(word) = words.next() {
            match word.strip_prefix("-k") {
                Some("") => parts.push(Self::parse(words.next()?)?),
                Some(range) => parts.push(Self::parse(range)?),
                None if global.take_flags(word) == "-" && word != "-" => {}
                None => return None,
            }
        }
        for part in parts.iter_mut().filter(|part| !part.is_numeric && !part.is_reversed) {
            (part.is_numeric, part.is_reversed) = (global.is_numeric, global.is_reversed);
        }
        if parts.is_empty() && global != Self::WHOLE_KEY {
            parts.push(global);
        }
        Some(parts)
    }

    fn parse(range: &str) -> Option<Self> {
        let mut part = Self::WHOLE_KEY;
        let mut position = |text, default_byte| {
            let text = part.take_flags(text);
            let (field, byte) = text.split_once('.').unwrap_or((text, default_byte));
            let field = field.parse().ok().filter(|field| *field > 0)?;
            Some(Position { field, byte: byte.parse().ok()? })
        };
        let (start, end) = match range.split_once(',') {
            Some((start, end)) => (position(start, "1")?, Some(position(end, "0")?)),
            None => (position(range, "1")?, None),
        };
        (start.byte > 0).then_some(Self { start, end, ..part })
    }

    /// Applies the flags `n` and `r` at the end of `text`, and returns the text before them.
    fn take_flags<'a>(&mut self, text: &'a str) -> &'a str {
        let rest = text.trim_end_matches(['n', 'r']);
        self.is_numeric |= text[rest.len()..].contains('n');
        self.is_reversed |= text[rest.len()..].contains('r');
        rest
    }

    /// The selected bytes of `key`, or `None` if the key ends before them.
    fn select<'a>(&self, key: &'a [u8], separator: Option<u8>) -> Option<&'a [u8]> {
        // The offset of the separator that ends a field.
        let end_of = |field: u16| {
            memchr::memchr_iter(separator.unwrap_or(b'\t'), key).nth(usize::from(field) - 1)
        };
        let start_of = |field: u16| if field == 1 { Some(0) } else { Some(end_of(field - 1)? + 1) };
        let start = start_of(self.start.field)? + usize::from(self.start.byte) - 1;
        let end = self.end.and_then(|end| match end.byte {
            0 => end_of(end.field),
            byte => Some(start_of(end.field)? + usize::from(byte)),
        });
        (start < key.len()).then(|| &key[start..end.unwrap_or(key.len()).clamp(start, key.len())])
    }
}
