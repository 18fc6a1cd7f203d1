//! Finds out whether the cluster has feature level 3, without slowing requests during an upgrade.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use synod_fs_client::inode::InodeError;
use synod_fs_client::{Client, Error};
use tokio::time::sleep;

use crate::webhdfs::Call;

/// A leader of an older version never answers the question, so a refusal takes longer than this.
const SLOW: Duration = Duration::from_millis(100);
/// Interval between questions in the background.
const RETRY: Duration = Duration::from_secs(5);

/// Whether a background task waits for the upgrade, so that requests need not ask.
#[derive(Clone, Default)]
pub(crate) struct Level(Arc<AtomicBool>);

impl Level {
    async fn await_upgrade(self, client: Client) {
        while Arc::strong_count(&self.0) > 1 && client.is_extended().await != Ok(true) {
            sleep(RETRY).await;
        }
        self.0.store(false, Ordering::Relaxed);
    }
}

impl Call {
    /// Whether the master has locks, truncation, extended attributes and symbolic links.
    pub(crate) async fn is_extended(&self) -> Result<bool, Error> {
        if self.level.0.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let asked_at = Instant::now();
        let is_extended = self.client.is_extended().await?;
        if !is_extended && asked_at.elapsed() > SLOW && !self.level.0.swap(true, Ordering::Relaxed)
        {
            tokio::spawn(self.level.clone().await_upgrade(self.client.clone()));
        }
        Ok(is_extended)
    }

    pub(crate) async fn require_extended(&self) -> Result<(), Error> {
        if self.is_extended().await? { Ok(()) } else { Err(InodeError::NotUpgraded.into()) }
    }
}
