//! A chunk file with tiny blocks, which a crash tears.

use synod_chunks::{Fault, Medium};
use synod_sim::Dice;

pub(crate) const CHUNK_BYTES: u32 = 64;

#[derive(Clone, Default)]
pub(crate) struct ChunkFile {
    cached: Vec<u8>,
    durable: Vec<u8>,
    /// The next sync does not finish.
    pub(crate) loses_power: bool,
}

impl ChunkFile {
    /// Of the bytes that were not synced, none, some or all reach the disk.
    pub(crate) fn crash(&mut self, dice: &mut Dice) {
        let kept_ppm = [0, 900_000, 1_000_000][dice.below(3) as usize];
        self.durable.resize(self.cached.len(), 0);
        for (durable, cached) in self.durable.iter_mut().zip(&self.cached) {
            if durable != cached && dice.chance(kept_ppm) {
                *durable = *cached;
            }
        }
        (self.cached, self.loses_power) = (self.durable.clone(), false);
    }

    pub(crate) fn flip_a_bit(&mut self, dice: &mut Dice) {
        if !self.durable.is_empty() {
            let at = dice.below(self.durable.len() as u64) as usize;
            self.durable[at] ^= 1 << dice.below(8);
            self.cached[at] = self.durable[at];
        }
    }
}

impl Medium for &mut ChunkFile {
    const BLOCK_BYTES: usize = 4;
    const BLOCKS: usize = CHUNK_BYTES as usize / Self::BLOCK_BYTES;

    fn read(&self, offset: usize, zeros: &mut [u8]) -> Result<(), Fault> {
        let rest = self.cached.get(offset..).unwrap_or_default();
        let length = rest.len().min(zeros.len());
        zeros[..length].copy_from_slice(&rest[..length]);
        Ok(())
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) -> Result<(), Fault> {
        self.cached.resize(self.cached.len().max(offset + bytes.len()), 0);
        self.cached[offset..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Fault> {
        if self.loses_power {
            return Err(Fault::Io("the power fails".into()));
        }
        self.durable.clone_from(&self.cached);
        Ok(())
    }
}
