//! The file list, which is sent before the files, and the numbering of blocks.
//!
//! The list's blocks are numbered from 0. The files' blocks begin with the next section, and each
//! file begins a new block.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::message::{MAX_BLOCK_BYTES, Offer, SECTION};

/// Maximum size of a file list, enough for several hundred thousand files.
const MAX_LIST_BYTES: u64 = 32 << 20;

/// Minimum block size that an offer may have.
const LEAST_BLOCK_BYTES: u16 = 512;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Listed {
    /// A name without folders.
    pub(crate) name: String,
    pub(crate) size_bytes: u64,
    /// The checksum of the whole file.
    pub(crate) checksum: u64,
    /// The size of each block except the last.
    pub(crate) block_bytes: u16,
}

impl Listed {
    pub(crate) fn blocks(&self) -> u64 {
        self.size_bytes.div_ceil(self.block_bytes.into())
    }

    /// The byte range of a block within the file.
    pub(crate) fn bytes_of(&self, block: u32) -> Range<u64> {
        let each = u64::from(self.block_bytes);
        let start = u64::from(block) * each;
        start..(start + each).min(self.size_bytes)
    }
}

/// The block numbering of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Layout {
    /// Number of blocks in the file list.
    pub(crate) list: u32,
    /// The first block of the first file.
    pub(crate) first: u32,
    /// The number after the last block.
    pub(crate) end: u32,
}

impl Layout {
    /// The layout of an offer, or `None` if the offer exceeds the limits.
    pub(crate) fn of(offer: &Offer) -> Option<Self> {
        let is_allowed = offer.list_bytes <= MAX_LIST_BYTES
            && (LEAST_BLOCK_BYTES..=MAX_BLOCK_BYTES).contains(&offer.block_bytes);
        let list =
            is_allowed.then(|| offer.list_bytes.div_ceil(offer.block_bytes.into()) as u32)?;
        let first = list.next_multiple_of(SECTION as u32);
        Some(Self { list, first, end: first.checked_add(offer.blocks)? })
    }

    pub(crate) fn sections(self) -> u32 {
        self.end.div_ceil(SECTION as u32)
    }

    pub(crate) fn list_sections(self) -> u32 {
        self.first / SECTION as u32
    }

    pub(crate) fn blocks_of(self, section: u32) -> Range<u32> {
        let start = section * SECTION as u32;
        let end = if section < self.list_sections() { self.list } else { self.end };
        start..end.min(start.saturating_add(SECTION as u32))
    }
}

/// Returns each file's first block, relative to the first file's, and the total number of blocks.
pub(crate) fn starts(files: &[Listed]) -> Option<(Vec<u32>, u32)> {
    let mut next = 0_u32;
    let mut starts = Vec::with_capacity(files.len());
    for file in files {
        starts.push(next);
        next = next.checked_add(u32::try_from(file.blocks()).ok()?)?;
    }
    Some((starts, next))
}

/// Maps a block, numbered as by [`starts`], to the file's index in the list and the block's index
/// in the file.
pub(crate) fn find(starts: &[u32], block: u32) -> (usize, u32) {
    // Among files with the same start, all but the last are empty.
    let file = starts.partition_point(|start| *start <= block) - 1;
    (file, block - starts[file])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(size_bytes: u64) -> Listed {
        Listed { name: "f".into(), size_bytes, checksum: 0, block_bytes: 1_000 }
    }

    #[test]
    fn each_file_begins_with_a_block_of_its_own_and_empty_ones_have_none() {
        let each = 1_000;
        let files = [0, each + 1, 0, each].map(file);
        let (starts, count) = starts(&files).unwrap();
        assert_eq!((&*starts, count), (&[0, 0, 2, 2][..], 3));
        assert_eq!([0, 1, 2].map(|block| find(&starts, block)), [(1, 0), (1, 1), (3, 0)]);
        assert_eq!(files[1].bytes_of(1), each..each + 1);
    }

    #[test]
    fn files_begin_with_a_section_and_what_nobody_could_send_is_refused() {
        let offer =
            Offer { list_bytes: 3_000, list_checksum: 0, blocks: 10_000, block_bytes: 1_000 };
        let layout = Layout::of(&offer).unwrap();
        assert_eq!((layout.list, layout.first, layout.sections()), (3, 8_192, 3));
        let blocks = [0, 1, 2].map(|section| layout.blocks_of(section));
        assert_eq!(blocks, [0..3, 8_192..16_384, 16_384..18_192]);
        assert_eq!(Layout::of(&Offer { list_bytes: 1 << 40, ..offer }), None);
        assert_eq!(Layout::of(&Offer { blocks: u32::MAX, ..offer }), None);
        assert_eq!(Layout::of(&Offer { block_bytes: 0, ..offer }), None);
    }
}
