//! Reading many files when some of them are lost.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;

use synod_engine::NodeId;
use synod_io::sync::lock;

use crate::{Client, Error, File, Refusal};

/// Distinguishes the loss of one file from an outage of the file system, for programs that copy
/// whole trees.
///
/// A read waits for the client's full timeout when all holders of a chunk are down. Only the first
/// such files cost that time: [`check`](Self::check) fails at once for the others.
pub struct LossDetector {
    client: Client,
    /// The servers that were down when a read last timed out.
    down: Mutex<BTreeSet<NodeId>>,
}

impl LossDetector {
    /// A detector for files that are read through `client`.
    #[must_use]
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
