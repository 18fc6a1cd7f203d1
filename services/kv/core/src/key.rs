//! The map's key type. Short keys are stored inline.
//!
//! A lookup compares about twenty keys. If each comparison follows a pointer, a lookup among
//! 100,000 keys mostly waits for memory. Inline keys halve the time.

use core::cmp::Ordering;
use core::ops::Deref;

use bytes::Bytes;
use synod_codec::hash;

const IN_PLACE_BYTES: usize = 38;

#[derive(Clone)]
pub(crate) enum Key {
    Short { len: u8, bytes: [u8; IN_PLACE_BYTES] },
    Long(Bytes),
}

impl From<&Bytes> for Key {
    fn from(key: &Bytes) -> Self {
        if key.len() > IN_PLACE_BYTES {
            return Self::Long(key.clone());
        }
        let mut bytes = [0; IN_PLACE_BYTES];
        bytes[..key.len()].copy_from_slice(key);
        Self::Short { len: key.len() as u8, bytes }
    }
}

impl From<&Key> for Bytes {
    fn from(key: &Key) -> Self {
        match key {
            Key::Short { .. } => Self::copy_from_slice(key),
            Key::Long(bytes) => bytes.clone(),
        }
    }
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Short { len, bytes } => &bytes[..usize::from(*len)],
            Self::Long(bytes) => bytes,
        }
    }
}

impl PartialEq for Key {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Short { len, bytes }, Self::Short { len: other_len, bytes: other_bytes }) => {
                len == other_len && bytes == other_bytes
            }
            (Self::Long(bytes), Self::Long(other)) => bytes == other,
            (Self::Short { .. }, Self::Long(_)) | (Self::Long(_), Self::Short { .. }) => false,
        }
    }
}

impl Eq for Key {}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Key {
    /// A one-byte hash of the key.
    #[inline]
    pub(crate) fn tag(&self) -> u8 {
        match self {
            Self::Short { len, bytes } => {
                let words = (0..IN_PLACE_BYTES).step_by(WORD).map(|offset| word(bytes, offset));
                let mixed = words.fold(u64::from(*len), |mixed, word| {
                    // The factor of FxHash: odd, and without a pattern.
                    (mixed.rotate_left(5) ^ word).wrapping_mul(0x517c_c1b7_2722_0a95)
                });
                (mixed >> 56) as u8
            }
            Self::Long(bytes) => hash(bytes) as u8,
        }
    }
}

impl Key {
    /// The eight bytes from offset `offset`, zero-padded, as a big-endian number. Keys that agree
    /// before `offset` sort by this number.
    #[inline]
    pub(crate) fn word(&self, offset: usize) -> u64 {
        match self {
            Self::Short { bytes, .. } if offset + WORD <= IN_PLACE_BYTES => word(bytes, offset),
            Self::Short { .. } | Self::Long(_) => padded(self.get(offset..).unwrap_or(&[])),
        }
    }
}

impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let (Self::Short { len, bytes }, Self::Short { len: other_len, bytes: other_bytes }) =
            (self, other)
        else {
            return (**self).cmp(&**other);
        };
        // Short keys are zero-padded, so they compare eight bytes at a time. If all words are
        // equal, the keys differ at most in trailing zeros, and the length decides.
        for offset in (0..IN_PLACE_BYTES).step_by(WORD) {
            let (word, other_word) = (word(bytes, offset), word(other_bytes, offset));
            if word != other_word {
                return word.cmp(&other_word);
            }
        }
        len.cmp(other_len)
    }
}

impl Default for Key {
    /// The empty key, which sorts first.
    fn default() -> Self {
        Self::Short { len: 0, bytes: [0; IN_PLACE_BYTES] }
    }
}

const WORD: usize = 8;

/// Up to eight bytes from offset `offset`, zero-padded, as a big-endian number.
#[inline]
fn word(bytes: &[u8; IN_PLACE_BYTES], offset: usize) -> u64 {
    match bytes[offset..].first_chunk::<WORD>() {
        Some(word) => u64::from_be_bytes(*word),
        None => padded(&bytes[offset..]),
    }
}

/// The first eight bytes, zero-padded, as a big-endian number.
#[inline]
fn padded(bytes: &[u8]) -> u64 {
    let mut word = [0; WORD];
    let len = bytes.len().min(WORD);
    word[..len].copy_from_slice(&bytes[..len]);
    u64::from_be_bytes(word)
}

impl core::fmt::Debug for Key {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        Bytes::copy_from_slice(self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_ordered_by_their_bytes_wherever_they_are_kept() {
        let texts = [&b""[..], b"\0", b"a", b"a\0", &[b'a'; 38], &[b'a'; 39], b"b", &[b'b'; 40]];
        let keys = texts.map(|text| Key::from(&Bytes::copy_from_slice(text)));
        for (offset, key) in keys.iter().enumerate() {
            for (other_place, other) in keys.iter().enumerate() {
                assert_eq!(key.cmp(other), offset.cmp(&other_place), "{key:?} and {other:?}");
                assert_eq!(key == other, offset == other_place);
                let differ =
                    key.iter().zip(other.iter()).take_while(|(one, two)| one == two).count();
                for same in 0..=differ {
                    let words = (key.word(same), other.word(same));
                    assert!(words.0 == words.1 || (words.0 < words.1) == (key < other));
                }
            }
        }
        for (key, text) in keys.iter().zip(texts) {
            assert_eq!(**key, *text);
        }
    }
}
