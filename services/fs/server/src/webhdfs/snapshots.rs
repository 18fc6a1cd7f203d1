//! Snapshots, and their protection from `DELETE` and `RENAME`.

use serde_json::json;
use synod_fs_client::{Change, Error, Path, Refusal, SNAPSHOTS, check_visible};

use crate::webhdfs::{Call, Exception, Reply, empty, reply};

/// Only `DELETESNAPSHOT` and `RENAMESNAPSHOT` may change a path within `.snapshot`.
pub(crate) fn check_outside_snapshots(path: &Path) -> Result<(), Refusal> {
    check_visible(path).map_err(|_| Refusal::ReadOnly)
}

impl Call {
    /// Fails if the path is in a snapshot, or is a directory with snapshots at any depth. The check
    /// is not atomic with the change that follows it.
    pub(crate) async fn check_no_snapshots(&self) -> Result<(), Exception> {
        check_outside_snapshots(&self.path)?;
        // The master refuses the root anyway.
        if self.path.name().is_none() {
            return Ok(());
        }
        match self.client.snapshotted(&self.path).await {
            Ok(Some(directory)) => Err(Exception::has_snapshots(&directory)),
            Ok(None) | Err(Error::Refused(Refusal::NotFound)) => Ok(()),
            Err(error) => Err(error.into()),
        }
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
            Err(Error::Refused(Refusal::NotEmpty)) => {
                Err(Exception::has_snapshots(self.path.as_str()))
            }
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
