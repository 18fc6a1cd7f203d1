//! Operations that make, move and delete names, or set replication and times.

use serde_json::json;
use synod_fs_client::{Attribute, Change, Error, Layout, Path, Refusal, check_visible};

use crate::webhdfs::{Call, Reply, empty, reply};

/// HDFS answers these refusals with `false`, and others with an exception.
pub(crate) fn boolean(result: Result<(), Error>, quiet: &[Refusal]) -> Reply {
    match result {
        Ok(()) => reply(&json!({ "boolean": true })),
        Err(Error::Refused(refusal)) if quiet.contains(&refusal) => {
            reply(&json!({ "boolean": false }))
        }
        Err(error) => Err(error.into()),
    }
}

impl Call {
    pub(crate) async fn change(&self, change: Change) -> Result<(), Error> {
        self.client.change(&self.path, change).await
    }

    pub(crate) async fn make_directories(&self) -> Reply {
        check_visible(&self.path)?;
        boolean(self.change(Change::MakeDirectory(self.access(0o755)?)).await, &[])
    }

    pub(crate) async fn rename(&self) -> Reply {
        let mut to: Path = self.required("destination")?;
        self.check_no_snapshots().await?;
        check_visible(&to)?;
        if let Some(options) = self.text("renameoptions") {
            let replace = options.split(',').any(|option| option.eq_ignore_ascii_case("overwrite"));
            return empty(self.change(Change::Rename { to, replace }).await);
        }
        if let Some(name) = self.path.name()
            && self.client.find(&to).await?.is_some_and(|status| status.is_directory())
        {
            to = to.join(name)?;
        }
        let quiet = [Refusal::NotFound, Refusal::Exists, Refusal::IntoItself, Refusal::IsRoot];
        boolean(self.change(Change::Rename { to, replace: false }).await, &quiet)
    }

    pub(crate) async fn delete(&self) -> Reply {
        let delete = Change::Delete { recursive: self.flag("recursive")? };
        self.check_no_snapshots().await?;
        let mut deleted = self.change(delete.clone()).await;
        // A directory that allows snapshots has a hidden entry.
        if deleted == Err(Refusal::NotEmpty.into())
            && self.client.status(&self.path).await?.size == 0
        {
            self.disallow_snapshots().await?;
            deleted = self.change(delete).await;
        }
        boolean(deleted, &[Refusal::NotFound, Refusal::IsRoot])
    }

    pub(crate) async fn set_replication(&self) -> Reply {
        let copies = self.optional("replication")?.unwrap_or(Layout::default().copies);
        let set = self.change(Change::Set(vec![Attribute::Copies(copies)])).await;
        boolean(set, &[Refusal::NotFound, Refusal::IsADirectory])
    }

    pub(crate) async fn set_times(&self) -> Reply {
        let time =
            |name| if self.text(name) == Some("-1") { Ok(None) } else { self.optional(name) };
        let times = [
            time("modificationtime")?.map(Attribute::Modified),
            time("accesstime")?.map(Attribute::Accessed),
        ];
        empty(self.change(Change::Set(times.into_iter().flatten().collect())).await)
    }
}
