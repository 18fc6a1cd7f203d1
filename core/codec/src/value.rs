//! Serialization of values to and from bytes.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use postcard::ser_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Appends `value` to `out`.
///
/// # Panics
/// If the type cannot be encoded (a sequence of unknown length). That is a bug in the type.
pub fn encode<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) {
    postcard::serialize_with_flavor::<T, _, ()>(value, Appender(out))
        .expect("encoding into memory cannot fail for a value of known length");
}

/// Like [`encode`], into a new vector.
pub fn to_vec<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    let mut out = Vec::new();
    encode(value, &mut out);
    out
}

/// The bytes of `value`, unless its type cannot be encoded.
pub fn try_encode<T: Serialize + ?Sized>(value: &T) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    postcard::serialize_with_flavor::<T, _, ()>(value, Appender(&mut out)).ok().map(|()| out)
}

/// Decodes the value in `bytes`. Allocates at most a multiple of their length, which depends on the
/// type: see [`check_density`](crate::check_density).
/// Fails with [`Malformed`] if the bytes are not exactly one value.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        // The encoding does not name its type. Remaining bytes show that the writer used another.
        Ok((_, rest)) => {
            Err(Malformed(alloc::format!("{} unexpected bytes follow the value", rest.len())))
        }
        Err(error) => Err(Malformed(error.to_string())),
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed bytes: {0}")]
pub struct Malformed(pub(crate) String);

struct Appender<'a>(&'a mut Vec<u8>);

impl Flavor for Appender<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_round_trips_and_other_bytes_are_refused() {
        let value = (7u64, "seven".to_string(), [1u8, 2, 3]);
        let mut bytes = Vec::new();
        encode(&value, &mut bytes);
        assert_eq!(decode(&bytes), Ok(value));
        assert!(decode::<(u64, String, [u8; 3])>(&bytes[..bytes.len() - 1]).is_err());
        bytes.push(0);
        assert!(decode::<(u64, String, [u8; 3])>(&bytes).is_err());
    }

    #[test]
    fn a_false_length_allocates_no_memory() {
        let claims_2_to_the_60_elements = [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x10];
        assert!(decode::<Vec<u64>>(&claims_2_to_the_60_elements).is_err());
    }
}
