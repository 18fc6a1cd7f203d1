//! Operations on names: status, listings, renames, deletions and snapshots.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use synod_files::{
    Attribute, Change, Error, Layout, Path, Refusal, SNAPSHOTS, Status, check_visible,
};

use crate::{Call, Exception, Reply, empty, reply};

fn file_status(name: &str, status: &Status) -> Value {
    let mut value = json!({
        "pathSuffix": name,
        "type": if status.is_directory() { "DIRECTORY" } else { "FILE" },
        "length": status.length(),
        "childrenNum": if status.is_directory() { status.size } else { 0 },
        "fileId": status.id.0,
        "owner": status.access.owner,
        "group": status.access.group,
        "permission": format!("{:o}", status.access.mode),
        "accessTime": status.accessed_ms,
        "modificationTime": status.modified_ms,
        "blockSize": status.layout.map_or(0, |layout| layout.chunk_bytes),
        "replication": status.layout.map_or(0, |layout| layout.copies),
        "storagePolicy": 0,
    });
    if !status.access.acl.is_empty() {
        value["aclBit"] = true.into();
    }
    value
}

/// HDFS answers these refusals with `false`, and others with an exception.
fn boolean(result: Result<(), Error>, quiet: &[Refusal]) -> Reply {
    match result {
        Ok(()) => reply(&json!({ "boolean": true })),
        Err(Error::Refused(refusal)) if quiet.contains(&refusal) => {
            reply(&json!({ "boolean": false }))
        }
        Err(error) => Err(error.into()),
    }
}

impl Call {
    pub(crate) async fn file_status(&self) -> Reply {
        let status = self.client.status(&self.path).await?;
        reply(&json!({ "FileStatus": file_status("", &status) }))
    }

    /// A directory of any size is sent a page at a time.
    pub(crate) async fn list(&self) -> Reply {
        let status = self.client.status(&self.path).await?;
        if !status.is_directory() {
            return reply(&json!({ "FileStatuses": { "FileStatus": [file_status("", &status)] } }));
        }
        let start = (self.client.clone(), self.path.clone(), String::new());
        let pages = stream::try_unfold(start, |(client, path, after)| async move {
            let mut page = client.list_after(&path, &after).await?;
            let entries: Vec<String> =
                page.iter().map(|(name, status)| file_status(name, status).to_string()).collect();
            let text = format!("{}{}", if after.is_empty() { "" } else { "," }, entries.join(","));
            Ok::<_, Error>(page.pop().map(|(last, _)| (text, (client, path, last))))
        });
        let text = |text: &str| stream::iter([Ok(text.to_owned())]);
        let body = text(r#"{"FileStatuses":{"FileStatus":["#).chain(pages).chain(text("]}}"));
        Ok(([(CONTENT_TYPE, "application/json")], Body::from_stream(body)).into_response())
    }

    pub(crate) async fn list_batch(&self) -> Reply {
        let Self { client, path, .. } = self;
        let status = client.status(path).await?;
        let (page, remaining) = if status.is_directory() {
            let page = client.list_after(path, self.text("startafter").unwrap_or_default()).await?;
            // Clients only ask whether more remain, so no more than the next page is counted.
            let remaining = match page.last() {
                Some((last, _)) => client.list_after(path, last).await?.len(),
                None => 0,
            };
            (page, remaining)
        } else {
            (vec![(String::new(), status)], 0)
        };
        let statuses: Vec<Value> =
            page.iter().map(|(name, status)| file_status(name, status)).collect();
        reply(&json!({ "DirectoryListing": {
            "partialListing": { "FileStatuses": { "FileStatus": statuses } },
            "remainingEntries": remaining,
        } }))
    }

    pub(crate) async fn content_summary(&self) -> Reply {
        let usage = self.client.usage(&self.path).await?;
        reply(&json!({ "ContentSummary": {
            "directoryCount": usage.directories,
            "fileCount": usage.files,
            "length": usage.bytes,
            "spaceConsumed": usage.bytes_with_copies,
            "quota": -1,
            "spaceQuota": -1,
            "typeQuota": {},
        } }))
    }

    pub(crate) async fn change(&self, change: Change) -> Result<(), Error> {
        self.client.change(&self.path, change).await
    }

    pub(crate) async fn make_directories(&self) -> Reply {
        check_visible(&self.path)?;
        boolean(self.change(Change::MakeDirectory(self.access(0o755)?)).await, &[])
    }

    pub(crate) async fn rename(&self) -> Reply {
        let mut to: Path = self.required("destination")?;
        if check_visible(&self.path).is_ok() {
            check_visible(&to)?;
        }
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
        let recursive = self.flag("recursive")?;
        boolean(
            self.change(Change::Delete { recursive }).await,
            &[Refusal::NotFound, Refusal::IsRoot],
        )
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
                Err(Exception::io("the directory has snapshots"))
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
