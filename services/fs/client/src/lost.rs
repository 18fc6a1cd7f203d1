//! Finds the lost bytes of a chunk, and reads many files when some of them are lost.

use std::ops::Range;
use std::sync::Mutex;

use synod_engine::{NodeId, SmallSet};
use synod_fs_core::Sizes;
use synod_fs_namespace::chunks::{Chunk, Fault};
use synod_io::sync::lock;

use crate::{Client, Error, File, Links, Path, Refusal};

impl Links {
    /// The ranges of a chunk that none of its holders has intact, in order. `path` is that of the
    /// chunk's file, for the permission check.
    /// Errors: fails if a holder that might have such a range does not answer.
    pub async fn lost_ranges(
        &self,
        path: Option<&Path>,
        chunk: &Chunk,
    ) -> Result<Vec<Range<u32>>, Fault> {
        // An empty read finds a missing or stale replica, which saves a request for each block.
        let mut present = Chunk { holders: Vec::new(), ..*chunk };
        for &holder in &chunk.holders {
            if !self
                .read_part(holder, path, chunk, 0..0)
                .await
                .is_err_and(|fault| fault.needs_copy())
            {
                present.holders.push(holder);
            }
        }
        let whole = 0..chunk.length;
        if present.holders.is_empty() {
            return Ok(vec![whole]);
        }

        let is_lost = async |range: Range<u32>| match self.read_within(path, &present, range).await
        {
            Ok(_) => Ok(false),
            Err(fault) if fault.needs_copy() => Ok(true),
            Err(fault) => Err(fault),
        };
        let mut lost: Vec<Range<u32>> = Vec::new();
        for piece in split(whole, Sizes::REAL.transfer_bytes) {
            if !is_lost(piece.clone()).await? {
                continue;
            }
            for block in split(piece, Sizes::REAL.block_bytes) {
                if is_lost(block.clone()).await? {
                    let before = lost.pop_if(|before| before.end == block.start);
                    lost.push(before.map_or(block.start, |before| before.start)..block.end);
                }
            }
        }
        Ok(lost)
    }
}

fn split(range: Range<u32>, part_bytes: u32) -> impl Iterator<Item = Range<u32>> {
    let end = range.end;
    range.step_by(part_bytes as usize).map(move |start| start..end.min(start + part_bytes))
}

/// Distinguishes the loss of one file from an outage of the file system, for programs that copy
/// whole trees.
///
/// A read waits for the client's full timeout when all holders of a chunk are down. Only the first
/// such files cost that time: [`check`](Self::check) fails at once for the others.
pub struct LossDetector {
    client: Client,
    /// The servers that were down when a read last timed out.
    down: Mutex<SmallSet<NodeId>>,
}

impl LossDetector {
    pub fn new(client: &Client) -> Self {
        Self { client: client.clone(), down: Mutex::default() }
    }

    /// Fails if a chunk in `range` is only on servers that an earlier read waited for in vain.
    pub async fn check(&self, file: &File, range: Range<u64>) -> Result<(), Error> {
        let down = lock(&self.down).clone();
        if down.is_empty() {
            return Ok(());
        }
        let chunks = file.chunks(range).await?;
        match chunks.iter().any(|(_, chunk)| chunk.holders.iter().all(|id| down.contains(id))) {
            true => Err(Refusal::NoHolder.into()),
            false => Ok(()),
        }
    }

    /// Whether `error` concerns only the file that was read, so that other files are worth trying.
    pub async fn is_loss(&self, error: &Error) -> bool {
        match error {
            Error::Damaged(_) => true,
            Error::Unavailable(_) | Error::Refused(Refusal::NoHolder) => {
                let Ok(servers) = self.client.servers().await else { return false };
                let down = servers.into_iter().filter(|(_, server)| !server.is_up);
                *lock(&self.down) = down.map(|(id, _)| id).collect();
                true
            }
            _ => false,
        }
    }
}
