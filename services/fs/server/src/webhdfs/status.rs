//! Operations that describe files, directories and the whole file system.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use synod_fs_client::inode::{Kind, Stat};
use synod_fs_client::working::is_upload_name;
use synod_fs_client::{Error, Status};

use crate::webhdfs::{Call, Exception, Reply, reply};

/// The memory that is reserved while a page of a listing is built. The server then counts its text.
const PAGE_BYTES: usize = 2 << 20;

/// A file or directory as clients see it.
struct Entry {
    /// The name within the listed directory; empty for the path itself.
    name: String,
    status: Status,
    target: Option<String>,
}

impl Entry {
    fn of_stat(name: String, stat: Stat) -> Self {
        let target = match stat.kind {
            Kind::Symlink(target) => Some(String::from_utf8_lossy(&target).into()),
            _ => None,
        };
        Self { name, status: stat.status, target }
    }

    fn json(&self) -> Value {
        let Self { name, status, target } = self;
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
        if let Some(target) = target {
            value["type"] = "SYMLINK".into();
            value["symlink"] = target.as_str().into();
        }
        value
    }
}

impl Call {
    async fn entry(&self) -> Result<Entry, Error> {
        Ok(Entry::of_stat(String::new(), self.client.stat(&self.path).await?))
    }

    /// One page of the directory's entries. It has no uploads, which a pattern such as `*` would match.
    async fn entries_after(&self, after: &str) -> Result<Vec<Entry>, Error> {
        let mut after = after.to_owned();
        loop {
            let (_, mut page) = self.client.entries_after(&self.path, &after).await?;
            let Some((last, _)) = page.last() else { return Ok(Vec::new()) };
            after.clone_from(last);
            page.retain(|(name, _)| !is_upload_name(name));
            // An empty page would end the listing.
            if !page.is_empty() {
                return Ok(page
                    .into_iter()
                    .map(|(name, stat)| Entry::of_stat(name, stat))
                    .collect());
            }
        }
    }

    pub(crate) async fn file_status(&self) -> Reply {
        reply(&json!({ "FileStatus": self.entry().await?.json() }))
    }

    pub(crate) async fn link_target(&self) -> Reply {
        let target = self.entry().await?.target;
        reply(
            &json!({ "Path": target.ok_or_else(|| Exception::io("Path is not a symbolic link"))? }),
        )
    }

    /// A directory of any size is sent a page at a time.
    pub(crate) async fn list(&self) -> Reply {
        let entry = self.entry().await?;
        if !entry.status.is_directory() {
            return reply(&json!({ "FileStatuses": { "FileStatus": [entry.json()] } }));
        }
        let pages = stream::try_unfold((self.clone(), String::new()), |(call, after)| async move {
            let _memory = call.buffers.reserve_input(PAGE_BYTES).await;
            let mut page = call.entries_after(&after).await?;
            let entries: Vec<String> = page.iter().map(|entry| entry.json().to_string()).collect();
            let text = format!("{}{}", if after.is_empty() { "" } else { "," }, entries.join(","));
            Ok::<_, Error>(page.pop().map(|last| (text, (call, last.name))))
        });
        let text = |text: &str| stream::iter([Ok(text.to_owned())]);
        let body = text(r#"{"FileStatuses":{"FileStatus":["#).chain(pages).chain(text("]}}"));
        Ok(([(CONTENT_TYPE, "application/json")], Body::from_stream(body)).into_response())
    }

    pub(crate) async fn list_batch(&self) -> Reply {
        let entry = self.entry().await?;
        let _memory = self.buffers.reserve_input(PAGE_BYTES).await;
        let (page, remaining) = if entry.status.is_directory() {
            let page = self.entries_after(self.text("startafter").unwrap_or_default()).await?;
            // Clients only ask whether more remain, so no more than the next page is counted.
            let remaining = match page.last() {
                Some(last) => self.entries_after(&last.name).await?.len(),
                None => 0,
            };
            (page, remaining)
        } else {
            (vec![entry], 0)
        };
        let statuses: Vec<Value> = page.iter().map(Entry::json).collect();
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

    /// The quotas are left out, as -1: unlike those of HDFS, they do not count copies.
    pub(crate) async fn quota_usage(&self) -> Reply {
        let usage = self.client.usage(&self.path).await?;
        reply(&json!({ "QuotaUsage": {
            "fileAndDirectoryCount": usage.directories + usage.files,
            "spaceConsumed": usage.bytes_with_copies,
            "quota": -1,
            "spaceQuota": -1,
            "typeQuota": {},
        } }))
    }

    /// The space of all disks. As in HDFS, each copy counts.
    pub(crate) async fn space(&self) -> Reply {
        let totals = self.client.space().await?.totals();
        reply(&json!({ "FsStatus": {
            "capacity": totals.capacity_bytes,
            "used": totals.used_bytes,
            "remaining": totals.available_bytes,
        } }))
    }
}
