//! `GETFILECHECKSUM`, computed as HDFS does by default: each 512 bytes have a CRC-32C, each block
//! has the MD5 of its CRCs, and the file has the MD5 of those. The result depends on the block size.

use md5::{Digest, Md5};
use serde_json::{Value, json};

use crate::webhdfs::contents::begin_transfer;
use crate::webhdfs::{Call, Reply, reply};

pub(crate) const BYTES_PER_CRC: u32 = 512;

struct Checksum {
    block_bytes: u32,
    /// The number of bytes of the current block so far.
    offset: u32,
    crc: u32,
    block: Md5,
    /// The digests of the complete blocks.
    digests: Vec<u8>,
}

impl Checksum {
    fn new(block_bytes: u32) -> Self {
        Self { block_bytes, offset: 0, crc: 0, block: Md5::new(), digests: Vec::new() }
    }

    fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let room =
                (BYTES_PER_CRC - self.offset % BYTES_PER_CRC).min(self.block_bytes - self.offset);
            let (part, rest) = bytes.split_at(bytes.len().min(room as usize));
            self.crc = crc32c::crc32c_append(self.crc, part);
            self.offset += part.len() as u32;
            if self.offset.is_multiple_of(BYTES_PER_CRC) {
                self.end_crc();
            }
            if self.offset == self.block_bytes {
                self.end_block();
            }
            bytes = rest;
        }
    }

    fn end_crc(&mut self) {
        self.block.update(std::mem::take(&mut self.crc).to_be_bytes());
    }

    fn end_block(&mut self) {
        if !std::mem::take(&mut self.offset).is_multiple_of(BYTES_PER_CRC) {
            self.end_crc();
        }
        self.digests.extend(self.block.finalize_reset());
    }

    fn finish(mut self) -> Value {
        if self.offset > 0 {
            self.end_block();
        }
        let (bytes_per_crc, crcs_per_block, crc) = match self.digests.len() / Md5::output_size() {
            0 => (0, 0, "CRC32"),
            1 => (BYTES_PER_CRC, 0, "CRC32C"),
            _ => (BYTES_PER_CRC, u64::from(self.block_bytes.div_ceil(BYTES_PER_CRC)), "CRC32C"),
        };
        // HDFS hashes and sends whole Java buffers, which have 32 bytes at first and then double.
        self.digests.resize(self.digests.len().next_power_of_two().max(32), 0);
        let digest = hex::encode(Md5::digest(&self.digests));
        json!({
            "algorithm": format!("MD5-of-{crcs_per_block}MD5-of-{bytes_per_crc}{crc}"),
            "bytes": format!("{bytes_per_crc:08x}{crcs_per_block:016x}{digest}00000000"),
            "length": 28,
        })
    }
}

impl Call {
    pub(crate) async fn checksum(&self) -> Reply {
        let file = self.file().await?;
        if !self.is_redirected()? {
            return self.redirect(&[]).await;
        }
        let _permit = begin_transfer().await?;
        let mut checksum = Checksum::new(file.layout().chunk_bytes);
        let mut reader = file.pinned(u64::MAX).await.unmixed().reader(0..u64::MAX);
        while let Some(piece) = reader.next().await? {
            checksum.update(&piece);
        }
        reply(&json!({ "FileChecksum": checksum.finish() }))
    }
}
