//! The guest's memory during one call: every access is checked, and goes into the call's digest.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use synod_codec::hash_chained;

use super::Errno;

/// As `IOV_MAX` on Linux.
const MAX_VECTORS: u64 = 1024;

pub(super) struct Memory<'a> {
    bytes: &'a mut [u8],
    pub(super) digest: u64,
}

impl<'a> Memory<'a> {
    pub(super) fn new(bytes: &'a mut [u8]) -> Self {
        Self { digest: bytes.len() as u64, bytes }
    }

    pub(super) fn check(&self, at: u64, length: u64) -> Result<Range<usize>, Errno> {
        let end = at.checked_add(length).filter(|end| *end <= self.bytes.len() as u64);
        Ok(at as usize..end.ok_or(Errno::Fault)? as usize)
    }

    pub(super) fn read(&mut self, at: u64, length: u64) -> Result<&[u8], Errno> {
        let bytes = &self.bytes[self.check(at, length)?];
        self.digest = hash_chained(self.digest, bytes);
        Ok(bytes)
    }

    pub(super) fn write(&mut self, at: u64, bytes: &[u8]) -> Result<(), Errno> {
        let range = self.check(at, bytes.len() as u64)?;
        self.bytes[range].copy_from_slice(bytes);
        self.digest = hash_chained(self.digest, bytes);
        Ok(())
    }

    pub(super) fn write_u32(&mut self, at: u64, value: u64) -> Result<(), Errno> {
        self.write(at, &(value as u32).to_le_bytes())
    }

    pub(super) fn write_u64(&mut self, at: u64, value: u64) -> Result<(), Errno> {
        self.write(at, &value.to_le_bytes())
    }

    /// Writes a structure whose fields all begin at multiples of eight bytes.
    pub(super) fn write_words(&mut self, at: u64, words: &[u64]) -> Result<(), Errno> {
        words.iter().zip(0..).try_for_each(|(word, index)| self.write_u64(at + 8 * index, *word))
    }

    pub(super) fn path(&mut self, at: u64, length: u64) -> Result<String, Errno> {
        str::from_utf8(self.read(at, length)?).map(String::from).map_err(|_| Errno::Ilseq)
    }

    /// An array of `iovec`s, each as address and length. Together they are below 4 GiB.
    pub(super) fn vectors(&mut self, at: u64, count: u64) -> Result<Vec<(u64, u64)>, Errno> {
        if count > MAX_VECTORS {
            return Err(Errno::Inval);
        }
        let vectors = self.read(at, 8 * count)?.chunks(8);
        let vectors: Vec<_> =
            vectors.map(|vector| (field(vector, 0, 4), field(vector, 4, 4))).collect();
        vectors.iter().try_for_each(|(at, length)| self.check(*at, *length).map(drop))?;
        u32::try_from(total(&vectors)).map_err(|_| Errno::Inval)?;
        Ok(vectors)
    }

    /// Fills the vectors from `bytes`. Returns the number of bytes copied.
    pub(super) fn scatter(&mut self, vectors: &[(u64, u64)], bytes: &[u8]) -> Result<u64, Errno> {
        let mut rest = bytes;
        for (at, length) in vectors {
            let piece;
            (piece, rest) = rest.split_at(rest.len().min(*length as usize));
            self.write(*at, piece)?;
        }
        Ok((bytes.len() - rest.len()) as u64)
    }

    /// At most `limit` bytes of the vectors, after their first `skip`.
    pub(super) fn gather(
        &mut self,
        vectors: &[(u64, u64)],
        mut skip: u64,
        limit: u64,
    ) -> Result<Vec<u8>, Errno> {
        let mut bytes = Vec::with_capacity(total(vectors).saturating_sub(skip).min(limit) as usize);
        for (at, length) in vectors {
            let skipped = skip.min(*length);
            skip -= skipped;
            let taken = (length - skipped).min(limit - bytes.len() as u64);
            bytes.extend_from_slice(self.read(at + skipped, taken)?);
        }
        Ok(bytes)
    }
}

pub(super) fn total(vectors: &[(u64, u64)]) -> u64 {
    vectors.iter().map(|(_, length)| length).sum()
}

/// Reads a little-endian number of `bytes` bytes at this offset of a structure.
pub(super) fn field(structure: &[u8], offset: usize, bytes: usize) -> u64 {
    structure[offset..offset + bytes].iter().rfold(0, |value, byte| value << 8 | u64::from(*byte))
}
