//! The checksums of objects and parts, and the attribute that keeps them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use s3s::crypto::{Checksum as _, Md5, Sha1, Sha256};
use s3s::dto::{self, ChecksumType};
use s3s::{S3Result, s3_error};
use serde::{Deserialize, Serialize};
use synod_fs_client::objects::{Attributes, CHECKSUMS};

use crate::screen::unsupported;

/// The most bytes of the attribute. Beyond that, it leaves out the facts about parts.
const MAX_BYTES: usize = 32 << 10;

/// The order of the variants is part of the stored format.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Algorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

impl Algorithm {
    const ALL: [Self; 5] = [Self::Crc32, Self::Crc32c, Self::Crc64Nvme, Self::Sha1, Self::Sha256];

    pub(crate) fn name(self) -> &'static str {
        ["CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256"][self as usize]
    }

    pub(crate) fn named(name: &str) -> S3Result<Self> {
        let found =
            Self::ALL.into_iter().find(|algorithm| algorithm.name().eq_ignore_ascii_case(name));
        found.ok_or_else(|| unsupported(&format!("the checksum {name}")))
    }

    /// The CRC, and the number of its bytes.
    fn crc(self) -> Option<(CrcAlgorithm, usize)> {
        match self {
            Self::Crc32 => Some((CrcAlgorithm::Crc32IsoHdlc, 4)),
            Self::Crc32c => Some((CrcAlgorithm::Crc32Iscsi, 4)),
            Self::Crc64Nvme => Some((CrcAlgorithm::Crc64Nvme, 8)),
            Self::Sha1 | Self::Sha256 => None,
        }
    }
}

/// Computes one checksum.
pub(crate) enum Hasher {
    Crc(Box<crc_fast::Digest>, usize),
    Sha1(Sha1),
    Sha256(Sha256),
}

impl Hasher {
    pub(crate) fn new(algorithm: Algorithm) -> Self {
        match algorithm.crc() {
            Some((crc, bytes)) => Self::Crc(crc_fast::Digest::new(crc).into(), bytes),
            None if algorithm == Algorithm::Sha1 => Self::Sha1(Sha1::new()),
            None => Self::Sha256(Sha256::new()),
        }
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Crc(digest, _) => digest.update(bytes),
            Self::Sha1(digest) => digest.update(bytes),
            Self::Sha256(digest) => digest.update(bytes),
        }
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        match self {
            Self::Crc(digest, bytes) => digest.finalize().to_be_bytes()[8 - bytes..].into(),
            Self::Sha1(digest) => digest.finalize().into(),
            Self::Sha256(digest) => digest.finalize().into(),
        }
    }
}

/// A checksum. The fields are part of the stored format.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Sum {
    pub(crate) algorithm: Algorithm,
    /// Empty for an upload that has not ended.
    pub(crate) value: Vec<u8>,
    /// For a checksum of the parts' checksums, the number of parts.
    pub(crate) of_parts: Option<u16>,
}

impl Sum {
    /// The checksum that an upload with these parameters is to get.
    pub(crate) fn planned(
        algorithm: Option<&dto::ChecksumAlgorithm>,
        kind: Option<&ChecksumType>,
    ) -> S3Result<Option<Self>> {
        let Some(algorithm) = algorithm else { return Ok(None) };
        let algorithm = Algorithm::named(algorithm.as_str())?;
        let of_parts = match kind.map(ChecksumType::as_str) {
            None | Some(ChecksumType::COMPOSITE) if algorithm != Algorithm::Crc64Nvme => Some(0),
            None | Some(ChecksumType::FULL_OBJECT) if algorithm.crc().is_some() => None,
            _ => {
                return Err(s3_error!(
                    InvalidRequest,
                    "{} has no checksum of this type",
                    algorithm.name()
                ));
            }
        };
        Ok(Some(Self { algorithm, value: Vec::new(), of_parts }))
    }

    /// The planned checksum, from the length and checksum of each part.
    pub(crate) fn join(&self, parts: &[(u64, Vec<u8>)]) -> Self {
        let value = match self.algorithm.crc().filter(|_| self.of_parts.is_none()) {
            Some((crc, bytes)) => {
                let number = |value: &[u8]| {
                    value.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
                };
                let whole = parts.iter().fold(0, |before, (size, value)| {
                    crc_fast::checksum_combine(crc, before, number(value), *size)
                });
                whole.to_be_bytes()[8 - bytes..].into()
            }
            None => {
                let mut hasher = Hasher::new(self.algorithm);
                parts.iter().for_each(|(_, value)| hasher.update(value));
                hasher.finish()
            }
        };
        Self { value, of_parts: self.of_parts.map(|_| parts.len() as u16), ..*self }
    }

    pub(crate) fn text(&self) -> String {
        let suffix = self.of_parts.map(|count| format!("-{count}")).unwrap_or_default();
        STANDARD.encode(&self.value) + &suffix
    }

    /// The text, if the checksum has this algorithm.
    pub(crate) fn text_if(&self, algorithm: Algorithm) -> Option<String> {
        (self.algorithm == algorithm).then(|| self.text())
    }

    pub(crate) fn kind(&self) -> ChecksumType {
        ChecksumType::from_static(if self.of_parts.is_some() {
            ChecksumType::COMPOSITE
        } else {
            ChecksumType::FULL_OBJECT
        })
    }

    /// Whether a client's text is this checksum, with or without the number of parts.
    pub(crate) fn matches(&self, text: &str) -> bool {
        text == self.text() || text == STANDARD.encode(&self.value)
    }
}

/// The checksum that an input carries, if any.
macro_rules! claimed {
    ($input:expr) => {{
        use $crate::checksums::Algorithm;
        let input = &$input;
        let fields = [
            (Algorithm::Crc32, &input.checksum_crc32),
            (Algorithm::Crc32c, &input.checksum_crc32c),
            (Algorithm::Crc64Nvme, &input.checksum_crc64nvme),
            (Algorithm::Sha1, &input.checksum_sha1),
            (Algorithm::Sha256, &input.checksum_sha256),
        ];
        Vec::from_iter(
            fields.into_iter().filter_map(|(algorithm, text)| Some((algorithm, text.clone()?))),
        )
    }};
}

/// Adds an `Option<&Sum>` to an output.
macro_rules! with_sum {
    ($sum:expr, $output:expr) => {{
        use $crate::checksums::Algorithm;
        let mut output = $output;
        if let Some(sum) = $sum {
            output.checksum_crc32 = sum.text_if(Algorithm::Crc32);
            output.checksum_crc32c = sum.text_if(Algorithm::Crc32c);
            output.checksum_crc64nvme = sum.text_if(Algorithm::Crc64Nvme);
            output.checksum_sha1 = sum.text_if(Algorithm::Sha1);
            output.checksum_sha256 = sum.text_if(Algorithm::Sha256);
        }
        output
    }};
}

pub(crate) use {claimed, with_sum};

/// The value of the attribute [`CHECKSUMS`]. The fields are part of the stored format.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Sums {
    pub(crate) whole: Option<Sum>,
    /// The upload that made the object, by which a repeated completion is recognized.
    pub(crate) upload: Option<u64>,
    /// The lengths of the parts, each with the number of consecutive parts that have it.
    runs: Vec<(u64, u16)>,
    /// The checksum of each part, or none.
    parts: Vec<Vec<u8>>,
}

impl Sums {
    pub(crate) fn of(attributes: &Attributes) -> Self {
        attributes
            .get(CHECKSUMS)
            .and_then(|bytes| synod_codec::decode(bytes).ok())
            .unwrap_or_default()
    }

    pub(crate) fn single(whole: Option<Sum>) -> Self {
        Self { whole, ..Self::default() }
    }

    pub(crate) fn joined(whole: Option<Sum>, upload: u64, parts: Vec<(u64, Vec<u8>)>) -> Self {
        let runs = parts
            .chunk_by(|one, next| one.0 == next.0)
            .map(|run| (run[0].0, run.len() as u16))
            .collect();
        let parts = parts.into_iter().map(|(_, value)| value).filter(|_| whole.is_some()).collect();
        let mut sums = Self { whole, upload: Some(upload), runs, parts };
        if sums.encode().len() > MAX_BYTES {
            sums.parts.clear();
        }
        if sums.encode().len() > MAX_BYTES {
            sums.runs.clear();
        }
        sums
    }

    /// The length and checksum of each part. Empty unless the object has parts.
    pub(crate) fn parts(&self) -> Vec<(u64, Option<Sum>)> {
        let sizes =
            self.runs.iter().flat_map(|(size, count)| std::iter::repeat_n(*size, (*count).into()));
        let sum = |index: usize| {
            Some(Sum {
                algorithm: self.whole.as_ref()?.algorithm,
                value: self.parts.get(index)?.clone(),
                of_parts: None,
            })
        };
        sizes
            .take(crate::uploads::MAX_PARTS)
            .enumerate()
            .map(|(index, size)| (size, sum(index)))
            .collect()
    }

    pub(crate) fn store(&self, attributes: &mut Attributes) {
        attributes.remove(CHECKSUMS);
        if self.whole.is_some() || self.upload.is_some() {
            attributes.insert(CHECKSUMS.into(), self.encode());
        }
    }

    fn encode(&self) -> Bytes {
        synod_codec::to_vec(self).into()
    }
}

/// The entity tag of an object whose parts have these.
pub(crate) fn joined_etag(parts: &[String]) -> String {
    let sums = parts.iter().flat_map(|etag| hex::decode(etag).unwrap_or_default());
    format!("{}-{}", hex::encode(Md5::checksum(&Vec::from_iter(sums))), parts.len())
}
