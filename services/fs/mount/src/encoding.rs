//! Converts between the kernel's names, which are bytes, and stored names, which are UTF-8.
//!
//! A name that is not UTF-8 is stored as [`MARK`] and its percent-encoding, which all other clients
//! can type and list. So is a name that equals such an encoding, because the two must not collide.
//! Every other name is stored as it is. The conversion is therefore one to one in both directions.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use percent_encoding::{percent_decode_str, percent_encode_byte};

const MARK: &str = "not-utf8~";

pub(crate) fn to_stored(name: &OsStr) -> String {
    if let Some(text) = name.to_str().filter(|text| to_local(text) == name) {
        return text.into();
    }
    let mut stored = String::from(MARK);
    for chunk in name.as_bytes().utf8_chunks() {
        stored.push_str(&chunk.valid().replace('%', "%25"));
        stored.extend(chunk.invalid().iter().copied().map(percent_encode_byte));
    }
    stored
}

pub(crate) fn to_local(stored: &str) -> Cow<'_, OsStr> {
    let encoded = stored.strip_prefix(MARK);
    let decoded = encoded.map(|text| OsString::from_vec(percent_decode_str(text).collect()));
    // Only the one encoding of a name stands for it. The recursion ends, since each step removes a mark.
    let name = decoded.filter(|name| to_stored(name) == stored);
    name.map_or(Cow::Borrowed(stored.as_ref()), Cow::Owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_is_not_utf8_or_looks_encoded_changes() {
        assert_eq!(to_stored(OsStr::from_bytes(b"caf\xe9 5%.txt")), "not-utf8~caf%E9 5%25.txt");
        assert_eq!(to_stored("not-utf8~%E9".as_ref()), "not-utf8~not-utf8~%25E9");
        for name in ["café", "caf%E9", "not-utf8~a", "not-utf8~%e9", "not-utf8~%E9%2F"] {
            assert_eq!(to_stored(name.as_ref()), name);
            assert_eq!(to_local(name), OsStr::new(name));
        }
    }

    #[test]
    fn every_name_survives_the_way_there_and_back() {
        let parts: [&[u8]; 8] =
            [b"", MARK.as_bytes(), b"%", b"25", b"E9", b"%C3", b"\xc3", b"\xa9"];
        for number in 0..8_usize.pow(5) {
            let bytes = [0, 3, 6, 9, 12].map(|shift| parts[(number >> shift) & 7]).concat();
            let name = OsStr::from_bytes(&bytes);
            assert_eq!(to_local(&to_stored(name)), name);
            if let Some(stored) = name.to_str() {
                assert_eq!(to_stored(&to_local(stored)), stored);
            }
        }
    }
}
