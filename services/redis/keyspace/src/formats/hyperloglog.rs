//! Redis's HyperLogLog strings, with the same hash and the same estimate.
//!
//! A string has a header of 16 bytes: `HYLL`, the encoding, 3 unused bytes, and a cached count.
//! The dense encoding then has 16,384 registers of 6 bits, lowest bit first. The sparse encoding
//! has runs of equal registers:
//!
//! | bits | meaning |
//! |---|---|
//! | `00nnnnnn` | n + 1 registers are 0 |
//! | `01nnnnnn nnnnnnnn` | n + 1 registers are 0 |
//! | `1vvvvvnn` | n + 1 registers are v + 1 |
//!
//! The estimate is from Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog
//! sketches" (2017), algorithm 6.

use std::collections::BTreeMap;

const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The bits of a hash that remain after the index. A register is at most one more than this.
const RANK_BITS: usize = 64 - INDEX_BITS as usize;
const REGISTER_BITS: usize = 6;
const REGISTER_MASK: u16 = (1 << REGISTER_BITS) - 1;

const MAGIC: &[u8] = b"HYLL";
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * REGISTER_BITS / 8;
/// The highest bit of the header's last byte marks the cached count as invalid.
const STALE_OFFSET: usize = HEADER_BYTES - 1;
const STALE: u8 = 0x80;
/// Redis's default for `hll-sparse-max-bytes`.
const MAX_SPARSE_BYTES: usize = 3000;
const MAX_SPARSE_VALUE: u8 = 32;

/// The reason why a string was refused. `Display` gives the whole error reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The header or the length is not that of a HyperLogLog.
    #[error("WRONGTYPE Key is not a valid HyperLogLog string value.")]
    WrongType,
    /// The runs of a sparse string do not cover exactly all registers.
    #[error("INVALIDOBJ Corrupted HLL object detected")]
    Corrupted,
}

/// The change that [`add`] makes to a string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Added {
    /// No register grew.
    Unchanged,
    /// The whole new string.
    Replaced(Vec<u8>),
    /// Offsets in the string with their new bytes, to be applied in order.
    Patches(Vec<(usize, Vec<u8>)>),
}

/// The decoded registers of a HyperLogLog. The default counts no elements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registers(Vec<u8>);

impl Default for Registers {
    fn default() -> Self {
        Self(vec![0; REGISTERS])
    }
}

impl Registers {
    /// Decodes a sparse or dense string.
    pub fn read(text: &[u8]) -> Result<Self, Error> {
        if is_dense(text)? {
            // Three bytes hold four registers.
            let groups =
                text[HEADER_BYTES..].as_chunks::<3>().0.iter().map(|&[low, middle, high]| {
                    let bits = u32::from_le_bytes([low, middle, high, 0]);
                    [0_u32, 6, 12, 18].map(|shift| (bits >> shift) as u8 & REGISTER_MASK as u8)
                });
            return Ok(Self(Vec::from_iter(groups).into_flattened()));
        }

        let mut registers = Vec::with_capacity(REGISTERS);
        let mut bytes = text[HEADER_BYTES..].iter();
        while let Some(&first) = bytes.next() {
            let (value, extra) = match first {
                ..0x40 => (0, first.into()),
                0x40..0x80 => {
                    (0, u16::from_be_bytes([first & 0x3f, *bytes.next().ok_or(Error::Corrupted)?]))
                }
                _ => ((first >> 2 & 0x1f) + 1, (first & 3).into()),
            };
            let end = registers.len() + usize::from(extra) + 1;
            if end > REGISTERS {
                return Err(Error::Corrupted);
            }
            registers.resize(end, value);
        }
        if registers.len() == REGISTERS { Ok(Self(registers)) } else { Err(Error::Corrupted) }
    }

    /// Adds the elements of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (own, other) in self.0.iter_mut().zip(&other.0) {
            *own = (*own).max(*other);
        }
    }

    /// The estimated number of distinct elements. The result fits an `i64`.
    pub fn count(&self) -> u64 {
        let mut histogram = [0_u32; 1 << REGISTER_BITS];
        for &value in &self.0 {
            histogram[usize::from(value)] += 1;
        }

        let total = REGISTERS as f64;
        let mut sum = total * tau(1.0 - f64::from(histogram[RANK_BITS + 1]) / total);
        for &count in histogram[1..=RANK_BITS].iter().rev() {
            sum = (sum + f64::from(count)) * 0.5;
        }
        sum += total * sigma(f64::from(histogram[0]) / total);
        let alpha = 0.5 * std::f64::consts::LOG2_E;
        ((alpha * total * total / sum).round() as i64).unsigned_abs()
    }

    /// Encodes the registers, sparsely if that takes at most 3,000 bytes. The cached count is
    /// marked as invalid.
    pub fn write(&self) -> Vec<u8> {
        self.write_sparse().unwrap_or_else(|| {
            let mut text = header(DENSE);
            // Four registers fill three bytes.
            for group in self.0.chunks(4) {
                let bits = group.iter().rfold(0, |bits, &value| bits << 6 | u32::from(value));
                text.extend_from_slice(&bits.to_le_bytes()[..3]);
            }
            text
        })
    }

    fn write_sparse(&self) -> Option<Vec<u8>> {
        let mut text = header(SPARSE);
        for run in self.0.chunk_by(|left, right| left == right) {
            let extra = (run.len() - 1) as u16;
            match run[0] {
                0 if extra < 0x40 => text.push(extra as u8),
                0 => text.extend((0x4000 | extra).to_be_bytes()),
                value @ ..=MAX_SPARSE_VALUE => text.extend(
                    run.chunks(4).map(|part| 0x80 | (value - 1) << 2 | (part.len() - 1) as u8),
                ),
                _ => return None,
            }
            if text.len() > MAX_SPARSE_BYTES {
                return None;
            }
        }
        Some(text)
    }
}

/// Adds `elements` to the string `text`. A missing string is created, even without elements.
/// A dense string takes constant time per element.
pub fn add(text: Option<&[u8]>, elements: &[&[u8]]) -> Result<Added, Error> {
    let mut registers = match text {
        Some(text) if is_dense(text)? => return Ok(add_dense(text, elements)),
        Some(text) => Registers::read(text)?,
        None => Registers::default(),
    };
    let mut is_changed = text.is_none();
    for element in elements {
        let (index, rank) = locate(element);
        is_changed |= rank > registers.0[index];
        registers.0[index] = registers.0[index].max(rank);
    }
    Ok(if is_changed { Added::Replaced(registers.write()) } else { Added::Unchanged })
}

fn add_dense(text: &[u8], elements: &[&[u8]]) -> Added {
    // The map has at most one entry per register, so its operations take bounded time.
    let mut raised = BTreeMap::new();
    for (index, rank) in elements.iter().map(|element| locate(element)) {
        if rank > dense_register(text, index) {
            let highest = raised.entry(index).or_insert(rank);
            *highest = rank.max(*highest);
        }
    }
    if raised.is_empty() {
        return Added::Unchanged;
    }

    // Neighbouring registers share bytes. In ascending order, they extend the same patch.
    let mut patches = Vec::new();
    let (mut start, mut bytes) = (STALE_OFFSET, vec![text[STALE_OFFSET] | STALE]);
    for (index, rank) in raised {
        let (offset, shift) = dense_position(index);
        if offset > start + bytes.len() {
            patches.push((start, std::mem::take(&mut bytes)));
            start = offset;
        }
        let end = offset + (shift + REGISTER_BITS).div_ceil(8);
        bytes.extend_from_slice(&text[start + bytes.len()..end]);
        let mask = (REGISTER_MASK << shift).to_le_bytes();
        let bits = (u16::from(rank) << shift).to_le_bytes();
        for (position, byte) in bytes[offset - start..].iter_mut().enumerate() {
            *byte = *byte & !mask[position] | bits[position];
        }
    }
    patches.push((start, bytes));
    Added::Patches(patches)
}

fn header(encoding: u8) -> Vec<u8> {
    let mut header = [MAGIC, &[encoding]].concat();
    header.resize(STALE_OFFSET, 0);
    header.push(STALE);
    header
}

/// Checks the header, and the length of a dense string.
fn is_dense(text: &[u8]) -> Result<bool, Error> {
    match text.strip_prefix(MAGIC) {
        Some([DENSE, ..]) if text.len() == DENSE_BYTES => Ok(true),
        Some([SPARSE, ..]) if text.len() >= HEADER_BYTES => Ok(false),
        _ => Err(Error::WrongType),
    }
}

/// The byte of a dense string in which a register starts, and the first bit within that byte.
fn dense_position(index: usize) -> (usize, usize) {
    (HEADER_BYTES + index * REGISTER_BITS / 8, index * REGISTER_BITS % 8)
}

fn dense_register(text: &[u8], index: usize) -> u8 {
    let (offset, shift) = dense_position(index);
    let bits = u16::from_le_bytes([text[offset], text.get(offset + 1).copied().unwrap_or(0)]);
    (bits >> shift & REGISTER_MASK) as u8
}

/// The register of an element, and the value to which the element raises it.
fn locate(element: &[u8]) -> (usize, u8) {
    let hash = murmur_hash_64a(element);
    let rank = (hash >> INDEX_BITS | 1 << RANK_BITS).trailing_zeros() + 1;
    (hash as usize % REGISTERS, rank as u8)
}

/// Austin Appleby's hash function, with Redis's seed.
fn murmur_hash_64a(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let fold = |bits: u64| bits ^ bits >> 47;

    let (words, tail) = bytes.as_chunks();
    let mut hash = SEED ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    for word in words {
        let mixed = fold(u64::from_le_bytes(*word).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
        hash = (hash ^ mixed).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        let word = tail.iter().rfold(0, |word, &byte| word << 8 | u64::from(byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    fold(fold(hash).wrapping_mul(FACTOR))
}

/// Ertl's correction for the share of registers that are 0.
fn sigma(share: f64) -> f64 {
    if share >= 1.0 {
        return f64::INFINITY;
    }
    let (mut power, mut weight, mut sum) = (share, 1.0, share);
    loop {
        power *= power;
        let next = sum + power * weight;
        if next <= sum {
            return sum;
        }
        sum = next;
        weight *= 2.0;
    }
}

/// Ertl's correction for the share of registers that are below the maximum.
fn tau(share: f64) -> f64 {
    if share <= 0.0 || share >= 1.0 {
        return 0.0;
    }
    let (mut root, mut weight, mut sum) = (share, 1.0, 1.0 - share);
    loop {
        root = root.sqrt();
        weight *= 0.5;
        let next = sum - (1.0 - root).powi(2) * weight;
        if next >= sum {
            return sum / 3.0;
        }
        sum = next;
    }
}
