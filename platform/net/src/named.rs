//! The encoding of control messages: JSON, whose fields and variants have names.
//!
//! | change of a message | what it needs |
//! |---|---|
//! | a field that an older peer may ignore | an `Option`, or `#[serde(default)]`; never `deny_unknown_fields` |
//! | a field that must not be ignored, a variant, or another name | a new version in the [`hello`](crate::hello) |
//!
//! Give each variant named fields, because a tuple cannot gain one. Hot paths, bulk bytes and stored
//! data use the compact encoding of [`synod_codec`] instead.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Bytes that are not a message of the expected type.
#[derive(Debug, thiserror::Error)]
#[error("a malformed message: {0}")]
pub struct Malformed(serde_json::Error);

/// Appends `message` to `out`.
///
/// # Panics
/// If the message has a map whose keys are neither text nor numbers.
pub fn encode<T: Serialize + ?Sized>(message: &T, out: &mut Vec<u8>) {
    serde_json::to_writer(out, message).expect("the keys of a message's maps are text or numbers");
}

/// Decodes a whole message, and skips the fields that `T` lacks.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    serde_json::from_slice(bytes).map_err(Malformed)
}
