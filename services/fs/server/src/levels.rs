//! Holds back the requests that some member could not read.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use synod_fs_client::wire::Declined;
use synod_fs_namespace::chunks::RequestId;
use synod_fs_namespace::disks::DiskCommand;
use synod_fs_namespace::inode::Op;
use synod_fs_namespace::{Command, Entry, Namespace};
use synod_io::sync::lock;
use synod_io::{clock, random};
use synod_lifecycle::FeatureLevel;

use crate::master::Master;

/// A group of requests that a command in the file system's log enables.
#[derive(Clone, Copy)]
pub(crate) enum Level {
    Inodes,
    Objects,
    Six,
    Seven,
}

impl Level {
    fn needs(self) -> FeatureLevel {
        match self {
            Self::Inodes => FeatureLevel::INODES,
            Self::Objects => FeatureLevel::OBJECTS,
            Self::Six => FeatureLevel::DISCOVERY,
            Self::Seven => FeatureLevel::FOUNDING,
        }
    }

    fn is_in(self, state: &Namespace) -> bool {
        match self {
            Self::Inodes => state.is_extended(),
            Self::Objects => state.has_objects(),
            Self::Six => state.has_level_6(),
            Self::Seven => state.has_level_7(),
        }
    }
}

/// For each [`Level`], whether it has been seen to be enabled. It then stays so.
#[derive(Default)]
pub(crate) struct Enabled([AtomicBool; 4]);

impl Master {
    /// Whether this node's copy accepts the requests.
    pub(crate) async fn has_level(&self, level: Level) -> bool {
        let seen = &self.enabled.0[level as usize];
        if !seen.load(Relaxed)
            && self.group.look(move |state| level.is_in(state)).await == Some(true)
        {
            seen.store(true, Relaxed);
        }
        seen.load(Relaxed)
    }

    /// Whether every member can read the requests. `None` until the node has the cluster's state.
    pub(crate) fn may_enable(&self, level: Level) -> Option<bool> {
        lock(&self.cluster_state).as_ref().map(|cluster| cluster.require(level.needs()).is_ok())
    }

    /// Proposes the highest level that every member can read, unless the log has it.
    pub(crate) async fn enable_levels(&self) {
        if self.may_enable(Level::Seven) == Some(true)
            && !self.has_level(Level::Seven).await
            && self.has_level(Level::Inodes).await
        {
            // After a failure, the next round proposes it again.
            drop(self.skip_handles().await);
        }

        // A new cluster goes straight to level 6, so that no object is stored by the older rules.
        let (level, op) = match self.may_enable(Level::Six) {
            Some(true) => (Level::Six, Op::EnableLevel6),
            _ => (Level::Objects, Op::EnableObjects),
        };
        if self.may_enable(level) == Some(true)
            && !self.has_level(level).await
            && self.has_level(Level::Inodes).await
        {
            let id = RequestId { session: random::u64(), number: 0 };
            let command = Command::Inode(id, None, op);
            // After a failure, the next round proposes it again.
            drop(self.propose(&Entry { now_ms: clock::now_ms(), command }).await);
        }
    }

    /// Skips handles before the first command of this process, whose log may have lost its end.
    pub(crate) async fn skip_handles_once(&self) -> Result<(), Declined> {
        if !self.has_skipped_handles.load(Relaxed) {
            self.catch_up().await?;
            // Below level 7, the skip that enables that level is still to come.
            if self.group.look(Namespace::has_level_7).await.ok_or(Declined::Unknown)? {
                self.skip_handles().await?;
            }
            self.has_skipped_handles.store(true, Relaxed);
        }
        Ok(())
    }

    async fn skip_handles(&self) -> Result<(), Declined> {
        let id = RequestId { session: random::u64(), number: 0 };
        let command = Command::Disk(id, DiskCommand::SkipHandles(random::u64()));
        let entry = Entry { now_ms: clock::now_ms(), command };
        self.done(self.group.write(entry.encode()).await).map(drop)
    }

    /// Returns `false` if some member is too old for the requests. Declines while they are about to
    /// be enabled, so that the client tries again.
    pub(crate) async fn await_level(&self, level: Level) -> Result<bool, Declined> {
        if self.has_level(level).await {
            return Ok(true);
        }
        self.catch_up().await?;
        let why = || format!("the file system is enabling feature level {}", level.needs());
        match self.has_level(level).await {
            true => Ok(true),
            false if self.may_enable(level) == Some(false) => Ok(false),
            false => Err(Declined::Refused(why())),
        }
    }
}
