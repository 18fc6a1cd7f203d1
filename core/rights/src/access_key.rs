//! The access keys of S3's clients.
//!
//! A signature can only be checked with the secret itself. A key is therefore a token whose digest
//! holds an id and a secret in place of a hash. It is listed, revoked, expired and backed up like any
//! token, also by earlier releases. Nobody can log in with it, because no known text has that hash.

use alloc::format;
use alloc::string::String;
use core::ops::RangeInclusive;

use crate::Digest;

/// The beginning of the digest. The bytes of the id and of the secret follow.
const MARK: &[u8] = b"s3-key";
const ID_BYTES: usize = 8;
const ID_END: usize = MARK.len() + ID_BYTES;
/// The beginning of an id, by which scanners find a key that has leaked.
const ID_PREFIX: &str = "SYNO";

/// An access key with its secret.
#[derive(Clone, Copy)]
pub struct AccessKey(Digest);

impl AccessKey {
    pub fn new(mut random: Digest) -> Self {
        random[..MARK.len()].copy_from_slice(MARK);
        Self(random)
    }

    pub(crate) fn of(digest: &Digest) -> Option<Self> {
        digest.starts_with(MARK).then_some(Self(*digest))
    }

    pub(crate) fn digests(id: &str) -> Option<RangeInclusive<Digest>> {
        let number = u64::from_str_radix(id.strip_prefix(ID_PREFIX)?, 16).ok()?;
        let [first, last] = [0, u8::MAX].map(|filler| {
            let mut digest = Self::new([filler; 32]).0;
            digest[MARK.len()..ID_END].copy_from_slice(&number.to_be_bytes());
            digest
        });
        (Self(first).id() == id).then_some(first..=last)
    }

    /// The name that clients send.
    pub fn id(&self) -> String {
        format!("{ID_PREFIX}{}", hex::encode(&self.0[MARK.len()..ID_END]).to_uppercase())
    }

    /// The secret with which clients sign.
    pub fn secret(&self) -> String {
        hex::encode(&self.0[ID_END..])
    }

    /// The digest of the key's token.
    pub fn digest(&self) -> Digest {
        self.0
    }
}

impl core::fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(&self.id())
    }
}
