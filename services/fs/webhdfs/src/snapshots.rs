//! Snapshots, and their protection from `DELETE` and `RENAME`.

use futures_util::future::try_join_all;
use serde_json::json;
use synod_files::{Change, Error, Path, Refusal, SNAPSHOTS, Status, check_visible};

use crate::{Call, Exception, Reply, empty, reply};

/// The number of directories that are searched for snapshots at once.
const SEARCHES: usize = 32;

/// Only `DELETESNAPSHOT` and `RENAMESNAPSHOT` may change a path within `.snapshot`.
pub(crate) fn check_outside_snapshots(path: &Path) -> Result<(), Refusal> {
    check_visible(path).map_err(|_| Refusal::ReadOnly)
}

/// The entries of a directory that may have been removed since it was listed.
fn or_none(entries: Result<Vec<(String, Status)>, Error>) -> Result<Vec<(String, Status)>, Error> {
    match entries {
        Err(Error::Refused(Refusal::NotFound | Refusal::NotADirectory | Refusal::BadPath)) => {
            Ok(Vec::new())
        }
        entries => entries,
    }
}

impl Call {
    /// Fails if the path is in a snapshot, or is a directory with snapshots at any depth. The search
    /// is not atomic with the change that follows it.
    pub(crate) async fn check_no_snapshots(&self) -> Result<(), Exception> {
        check_outside_snapshots(&self.path)?;
        // The master refuses the root anyway.
        let status = self.client.find(&self.path).await?.filter(|_| self.path.name().is_some());
        let mut pending: Vec<Path> =
            status.filter(Status::is_directory).map(|_| self.path.clone()).into_iter().collect();
        while !pending.is_empty() {
            let batch = pending.split_off(pending.len().saturating_sub(SEARCHES));
            let found = try_join_all(batch.iter().map(|directory| self.search(directory))).await?;
            pending.extend(found.into_iter().flatten());
        }
        Ok(())
    }

    /// The subdirectories of a directory. Fails if the directory has snapshots.
    async fn search(&self, directory: &Path) -> Result<Vec<Path>, Exception> {
        if let Ok(snapshots) = directory.join(SNAPSHOTS)
            && !or_none(self.client.list_after(&snapshots, "").await)?.is_empty()
        {
            return Err(Exception::has_snapshots(directory));
        }
        let entries = or_none(self.client.list(directory).await)?;
        let directories = entries.iter().filter(|(_, status)| status.is_directory());
        Ok(directories.filter_map(|(name, _)| directory.join(name).ok()).collect())
    }

    /// The path of this directory's snapshots. Snapshots are allowed if that path exists.
    async fn snapshots(&self) -> Result<Path, Exception> {
        if !self.client.status(&self.path).await?.is_directory() {
            return Err(Refusal::NotADirectory.into());
        }
        Ok(self.path.join(SNAPSHOTS)?)
    }

    async fn snapshot(&self, parameter: &str) -> Result<Path, Exception> {
        Ok(self.snapshots().await?.join(&self.required::<String>(parameter)?)?)
    }

    pub(crate) async fn allow_snapshots(&self) -> Reply {
        empty(self.client.make_directory(&self.snapshots().await?).await)
    }

    pub(crate) async fn disallow_snapshots(&self) -> Reply {
        match self
            .client
            .change(&self.snapshots().await?, Change::Delete { recursive: false })
            .await
        {
            Err(Error::Refused(Refusal::NotFound)) => empty(Ok(())),
            Err(Error::Refused(Refusal::NotEmpty)) => Err(Exception::has_snapshots(&self.path)),
            deleted => empty(deleted),
        }
    }

    pub(crate) async fn create_snapshot(&self) -> Reply {
        let by_time = format!("s{}", synod_io::clock::now_ms());
        let to = self.snapshots().await?.join(self.text("snapshotname").unwrap_or(&by_time))?;
        match self.change(Change::Snapshot(to.clone())).await {
            Ok(()) => reply(&json!({ "Path": to.as_str() })),
            Err(Error::Refused(Refusal::NotFound)) => {
                Err(Exception::io("Directory is not a snapshottable directory"))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) async fn rename_snapshot(&self) -> Reply {
        let (from, to) =
            (self.snapshot("oldsnapshotname").await?, self.snapshot("snapshotname").await?);
        empty(self.client.change(&from, Change::Rename { to, replace: false }).await)
    }

    pub(crate) async fn delete_snapshot(&self) -> Reply {
        let path = self.snapshot("snapshotname").await?;
        empty(self.client.change(&path, Change::Delete { recursive: true }).await)
    }
}
