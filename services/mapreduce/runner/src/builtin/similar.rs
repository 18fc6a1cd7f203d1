//! Finds keys that are counted apart although they probably mean the same, such as `Rome` and `ROME`.

use std::collections::BTreeMap;

use super::pattern::to_utf8;
use super::warnings::{Kind, Warnings};

/// Maximum number of distinct keys that a map task compares.
pub(super) const SAMPLE_KEYS: usize = 4_096;
/// Maximum length of a key that is compared. Longer keys are rarely typed by hand.
const KEY_BYTES: usize = 128;
/// Maximum number of keys with combining accents. Each is compared with the whole sample.
const DECOMPOSED_KEYS: usize = 16;

/// The first distinct keys that a map task has emitted.
#[derive(Default)]
pub(super) struct SimilarKeys {
    /// Each key by its folded form.
    sample: BTreeMap<String, Vec<u8>>,
    offered: usize,
    pair: Option<[Vec<u8>; 2]>,
}

impl SimilarKeys {
    pub(super) fn add(&mut self, key: &[u8]) {
        if self.pair.is_some() || self.offered >= SAMPLE_KEYS || key.len() > KEY_BYTES {
            return;
        }
        self.offered += 1;
        let earlier = self.sample.entry(fold(key)).or_insert_with(|| key.to_vec());
        if earlier != key {
            self.pair = Some([earlier.clone(), key.to_vec()]);
        }
    }

    /// Notes one pair of similar keys, if there is any.
    pub(super) fn report(&self, warnings: &mut Warnings) {
        if let Some(example) = self.example() {
            warnings.note(Kind::SimilarKeys, example.as_bytes());
        }
    }

    fn example(&self) -> Option<String> {
        let decomposed = self.sample.iter().filter(|(folded, _)| folded.contains(is_accent));
        let composed = || {
            decomposed.take(DECOMPOSED_KEYS).find_map(|(folded, key)| {
                let (_, other) =
                    self.sample.iter().find(|(other, _)| composes_to(folded, other))?;
                Some([key.clone(), other.clone()])
            })
        };
        let show = |key: Vec<u8>| to_utf8(&key).trim_end_matches('\0').replace('\0', ",");
        Some(self.pair.clone().or_else(composed)?.map(show).join(" and "))
    }
}

/// A key in lower case, without full-width forms and without a period at the end of a column. The
/// columns of a key end with a zero byte if there are several.
fn fold(key: &[u8]) -> String {
    let narrow = |letter: char| match u32::from(letter) {
        code @ 0xff01..=0xff5e => char::from((code - 0xfee0) as u8),
        0x3000 => ' ',
        _ => letter,
    };
    // The way through upper case makes `ß` equal to `SS`.
    let text = to_utf8(key).chars().map(narrow).collect::<String>().to_uppercase().to_lowercase();
    let columns = text.split('\0').map(|column| column.strip_suffix('.').unwrap_or(column));
    columns.collect::<Vec<_>>().join("\0")
}

/// Whether this is a combining accent, or a combining voicing mark of Japanese.
fn is_accent(letter: char) -> bool {
    matches!(letter, '\u{300}'..='\u{36f}' | '\u{3099}' | '\u{309a}')
}

/// Whether `composed` has one letter outside ASCII for each letter with combining accents in
/// `decomposed`, and is otherwise equal. This approximates Unicode's NFC without its tables.
fn composes_to(decomposed: &str, composed: &str) -> bool {
    let mut letters = decomposed.chars().peekable();
    let matches = composed.chars().all(|other| {
        let Some(letter) = letters.next() else { return false };
        let accents = std::iter::from_fn(|| letters.next_if(|next| is_accent(*next))).count();
        if accents == 0 { other == letter } else { other != letter && !other.is_ascii() }
    });
    matches && letters.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example<'a>(keys: impl IntoIterator<Item = &'a str>) -> Option<String> {
        let mut similar = SimilarKeys::default();
        keys.into_iter().for_each(|key| similar.add(key.as_bytes()));
        similar.example()
    }

    #[test]
    fn other_spellings_of_a_key_are_found() {
        for [one, other] in [
            ["Rome", "ROME"],
            ["Rome", "Rome."],
            ["New York", "Ｎｅｗ　Ｙｏｒｋ"],
            ["Straße", "STRASSE"],
            ["Sa\u{303}o", "São"],
            ["Vie\u{323}\u{302}t", "Việt"],
        ] {
            assert_eq!(example(["Oslo", one, other]), Some(format!("{one} and {other}")));
        }
        assert_eq!(example(["a.\0x\0", "a\0x\0"]).unwrap(), "a.,x and a,x");
    }

    #[test]
    fn different_keys_are_not_reported_and_the_sample_is_bounded() {
        assert_eq!(example(["a", "a", "ä", "1.5", "15", "Sao", "Sa\u{303}o", "Sãos"]), None);
        let numbers: Vec<_> = (0..SAMPLE_KEYS).map(|number| number.to_string()).collect();
        assert_eq!(example(numbers.iter().map(String::as_str).chain(["a", "A"])), None);
    }
}
