//! The steps before a member serves: raising the namespace's flags, and skipping chunk handles.
//!
//! A new namespace, and one that an earlier release has written, applies commands by old rules
//! until entries in its log raise its flags. Requests wait for all flags, so no other code of the
//! server or of a client asks for one.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use synod_fs_client::wire::Declined;
use synod_fs_namespace::chunks::RequestId;
use synod_fs_namespace::disks::DiskCommand;
use synod_fs_namespace::inode::Op;
use synod_fs_namespace::{Command, Entry, Namespace};
use synod_io::sync::lock;
use synod_io::{clock, random};
use synod_lifecycle::FeatureLevel;
use tokio::time::sleep;

use crate::master::Master;

/// Interval between the attempts to raise the flags.
const PAUSE: Duration = Duration::from_millis(100);
/// Interval between the checks for the end of an upgrade.
const UPGRADE_PAUSE: Duration = Duration::from_secs(1);

impl Master {
    /// Returns once this node's copy has all flags. Raises them while this node leads.
    pub(crate) async fn raise_flags(self: Arc<Self>) {
        while !self.has_all_flags().await {
            // After a failure, the next round starts again.
            if !matches!(self.propose_flags().await, Ok(true)) {
                sleep(PAUSE).await;
            }
        }

        // No request waits for this flag, because a cluster may be held at an earlier level.
        while self.group.look(Namespace::has_level_8).await != Some(true) {
            let level = lock(&self.cluster_state).as_ref().map(|cluster| cluster.level);
            if level >= Some(FeatureLevel::APPS) && self.roster().is_some() {
                // After a failure, the next round proposes it again.
                self.write_own(|id| Command::Inode(id, None, Op::EnableLevel8)).await.ok();
            }
            sleep(UPGRADE_PAUSE).await;
        }
    }

    /// Returns whether the flags are raised now. Each step can be repeated.
    async fn propose_flags(&self) -> Result<bool, Declined> {
        let Some(roster) = self.roster().filter(|roster| roster.is_upgraded) else {
            return Ok(false);
        };

        // The leader's duties answer the roster with `Duty::Drain` and `Duty::Extend`. The log
        // refuses the other two commands before these.
        if !self.send_roster(roster).await {
            return Ok(false);
        }
        // Before that query, a restarted node may not have replayed its log.
        if !self.has_all_flags().await {
            self.skip_handles().await?;
            self.write_own(|id| Command::Inode(id, None, Op::EnableLevel6)).await?;
        }
        Ok(self.has_all_flags().await)
    }

    /// Whether this node's copy follows the current rules. A flag is never lowered.
    pub(crate) async fn has_all_flags(&self) -> bool {
        if !self.has_seen_all_flags.load(Relaxed)
            && self.group.look(Namespace::has_all_flags).await == Some(true)
        {
            self.has_seen_all_flags.store(true, Relaxed);
        }
        self.has_seen_all_flags.load(Relaxed)
    }

    /// Declines a request until the flags are raised, so that the client tries again.
    pub(crate) async fn require_flags(&self) -> Result<(), Declined> {
        if self.has_all_flags().await {
            return Ok(());
        }
        // This copy may only be behind.
        self.catch_up().await?;
        match self.has_all_flags().await {
            true => Ok(()),
            false => Err(Declined::Refused("the file system is starting".into())),
        }
    }

    /// Skips handles before the first command of this process, whose log may have lost its end.
    pub(crate) async fn skip_handles_once(&self) -> Result<(), Declined> {
        if !self.has_skipped_handles.load(Relaxed) {
            self.catch_up().await?;
            self.skip_handles().await?;
            self.has_skipped_handles.store(true, Relaxed);
        }
        Ok(())
    }

    async fn skip_handles(&self) -> Result<(), Declined> {
        self.write_own(|id| Command::Disk(id, DiskCommand::SkipHandles(random::u64()))).await
    }

    /// Writes a command of the server itself, which needs none of the checks of a client's.
    async fn write_own(&self, command: impl FnOnce(RequestId) -> Command) -> Result<(), Declined> {
        let id = RequestId { session: random::u64(), number: 0 };
        let entry = Entry { now_ms: clock::now_ms(), command: command(id) };
        self.done(self.group.write(entry.encode()).await).map(drop)
    }
}
