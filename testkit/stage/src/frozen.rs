//! Checks that wire and storage encodings stay identical to those of a released version.

use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_codec::hex;

/// Checks each value against its line of hexadecimal digits in `frozen`, by encoding and by
/// decoding.
///
/// # Panics
/// If a value encodes to other bytes, or the bytes decode to another value.
#[track_caller]
pub fn assert_frozen<T>(values: &[T], frozen: &str)
where
    T: Serialize + DeserializeOwned + PartialEq + Debug,
{
    let lines: Vec<_> = frozen.lines().collect();
    let encoded: Vec<_> = values.iter().map(encoded).collect();
    let digits: Vec<_> = encoded.iter().map(|bytes| hex(bytes)).collect();
    assert_eq!(digits, lines, "encoded");
    for (value, bytes) in values.iter().zip(encoded) {
        let decoded = synod_codec::decode::<T>(&bytes);
        assert_eq!(decoded.as_ref(), Ok(value), "decoded from {}", hex(&bytes));
    }
}

fn encoded<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    synod_codec::encode(value, &mut bytes);
    bytes
}
