//! The names of the workload's files, and their verifiable contents.

use std::fmt;

use serde::Serialize;
use synod_engine::Random;
use synod_error::{ErrorMessage, message};

/// The pattern in which clients write a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Usage {
    /// Replaced as a whole, or deleted.
    File,
    /// Overwritten in place.
    Block,
    /// Extended by record append.
    Log,
}

impl Usage {
    pub(super) const ALL: [Self; 3] = [Self::File, Self::Block, Self::Log];
}

/// The name of a file within the directory of its round.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub(crate) struct Name {
    pub(super) usage: Usage,
    pub(super) key: u64,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", ["file", "block", "log"][self.usage as usize], self.key)
    }
}

/// The bytes of a write: its version, followed by random bytes for which the version is the seed.
pub(crate) fn generate(usage: Usage, version: u64) -> Vec<u8> {
    let mut random = Random::new(version);
    let length = match usage {
        Usage::File => random.between(16, 150_000),
        Usage::Block => 8_000,
        Usage::Log => random.between(16, 4_000),
    } as usize;
    let mut bytes = version.to_le_bytes().to_vec();
    while bytes.len() < length {
        bytes.extend_from_slice(&random.bits().to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}

/// Returns the version of the write that produced exactly these bytes.
pub(crate) fn verify(usage: Usage, bytes: &[u8]) -> Result<u64, ErrorMessage> {
    let version = bytes.first_chunk().map_or(0, |first| u64::from_le_bytes(*first));
    let expected = generate(usage, version);
    if bytes == expected {
        return Ok(version);
    }
    let offset = bytes.iter().zip(&expected).take_while(|(read, written)| read == written).count();
    Err(message!(
        "{} bytes were read, which differ at offset {offset} from the {} bytes of version {version}",
        bytes.len(),
        expected.len()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flipped_truncated_and_mixed_contents_are_found() {
        for usage in Usage::ALL {
            let bytes = generate(usage, 7);
            assert_eq!(verify(usage, &bytes), Ok(7));
            let mut flipped = bytes.clone();
            flipped[12] ^= 4;
            assert!(verify(usage, &flipped).unwrap_err().to_string().contains("offset 12"));
            assert!(verify(usage, &bytes[..bytes.len() - 1]).is_err());
            assert!(verify(usage, &[&bytes[..8], &generate(usage, 8)[8..]].concat()).is_err());
        }
    }
}
