//! Collects consecutive blocks at a receiver, so that one system call writes them all.

const MAX_BYTES: usize = 64 << 10;

/// Consecutive blocks of one transfer. All but the last have the same length.
#[derive(Default)]
pub(crate) struct BlockRun {
    pub(crate) transfer: u64,
    pub(crate) first: u32,
    count: usize,
    block_bytes: usize,
    bytes: Vec<u8>,
}

impl BlockRun {
    /// Appends a block if it continues the run, or if the run is empty. Returns whether it did.
    pub(crate) fn push(&mut self, transfer: u64, block: u32, bytes: &[u8]) -> bool {
        if self.count == 0 {
            (self.transfer, self.first) = (transfer, block);
            self.block_bytes = bytes.len().max(1);
        }
        let is_next = transfer == self.transfer
            && u64::from(block) == u64::from(self.first) + self.count as u64;
        let fits = self.bytes.len() == self.count * self.block_bytes
            && bytes.len() <= self.block_bytes
            && self.bytes.len() < MAX_BYTES;
        if is_next && fits {
            self.bytes.extend_from_slice(bytes);
            self.count += 1;
        }
        is_next && fits
    }

    pub(crate) fn blocks(&self) -> Vec<&[u8]> {
        self.bytes.chunks(self.block_bytes.max(1)).collect()
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.count = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_ends_at_a_gap_another_transfer_or_a_short_block() {
        let mut run = BlockRun::default();
        assert!(run.push(1, 7, b"ab"));
        assert!(!run.push(1, 9, b"cd") && !run.push(2, 8, b"cd") && !run.push(1, 8, b"cde"));
        assert!(run.push(1, 8, b"c") && !run.push(1, 9, b"de"));
        assert_eq!((run.first, run.blocks()), (7, vec![&b"ab"[..], b"c"]));

        run.clear();
        assert!(run.push(2, u32::MAX, b"probe") && !run.push(2, 0, b"list"));
    }
}
