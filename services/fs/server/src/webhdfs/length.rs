//! `TRUNCATE` and `CONCAT`.

use std::collections::BTreeSet;

use synod_fs_client::inode::{Op, Stat};
use synod_fs_client::objects::ACL;
use synod_fs_client::{Change, Error, File, Path, Status};

use crate::webhdfs::lease::{Lease, Write};
use crate::webhdfs::snapshots::check_outside_snapshots;
use crate::webhdfs::tree::boolean;
use crate::webhdfs::{Call, Exception, Reply, empty};

struct LockedSource {
    path: Path,
    file: File,
    stat: Stat,
}

impl Call {
    pub(crate) async fn truncate(&self) -> Reply {
        let length = self.required("newlength")?;
        self.write_alone(Write::Truncate(length)).await?;
        // With `true`, the client does not wait for a recovery of the last block.
        boolean(Ok(()), &[])
    }

    pub(crate) async fn cut(&self, lease: &mut Lease, length: u64) -> Result<(), Exception> {
        let (file, stat) = lease.take(&self.path).await?;
        if length > file.length() {
            let message =
                format!("cannot truncate {} bytes to the larger size {length}", file.length());
            return Err(Exception::illegal(message));
        }
        if length < file.length() {
            self.client.truncate(stat.status.id, length).await?;
        }
        Ok(())
    }

    pub(crate) fn sources(&self) -> Result<Vec<Path>, Exception> {
        self.required::<String>("sources")?.split(',').map(|path| Ok(path.parse()?)).collect()
    }

    pub(crate) async fn concat(&self) -> Reply {
        let (sources, mut seen) = (self.sources()?, BTreeSet::from([self.path.clone()]));
        check_outside_snapshots(&self.path)?;
        for source in &sources {
            if source.parent() != self.path.parent() {
                let message = format!("the source {source} is not in the directory of the target");
                return Err(Exception::illegal(message));
            }
            if !seen.insert(source.clone()) {
                let message = format!("the source {source} is the target, or is named twice");
                return Err(Exception::illegal(message));
            }
        }
        self.write_alone(Write::Concat(sources)).await?;
        empty(Ok(()))
    }

    /// Builds the result in a draft that shares the target's chunks, and then replaces the target.
    /// Readers see the old or the new target, and a failure before that changes nothing.
    pub(crate) async fn join(
        &self,
        lease: &mut Lease,
        sources: Vec<Path>,
    ) -> Result<(), Exception> {
        let (file, stat) = lease.take(&self.path).await?;
        if stat.links > 1 {
            return Err(Exception::illegal("the target has hard links, which would not follow"));
        }
        let (target, mut parts) =
            (LockedSource { path: self.path.clone(), file, stat }, Vec::new());
        for path in sources {
            let (file, stat) = lease.take(&path).await.map_err(|error| error.about(&path))?;
            if file.length() == 0 {
                return Err(Exception::illegal(format!("the source {path} is empty")));
            }
            if file.layout().chunk_bytes > target.file.layout().chunk_bytes {
                let message = format!("the source {path} has a larger block size than the target");
                return Err(Exception::illegal(message));
            }
            parts.push(LockedSource { path, file, stat });
        }
        let draft = self.draft()?;
        if let Err(exception) = self.replace_target(lease, &draft, &target, &parts).await {
            for change in [Change::Delete { recursive: false }, Change::Purge] {
                self.client.change(&draft, change).await.ok();
            }
            return Err(exception);
        }
        // The exception must invite no retry, which would add the sources again.
        self.remove(&parts).await.map_err(|error| {
            Exception::io(format!("the files were joined, but sources are left: {error}"))
        })
    }

    async fn replace_target(
        &self,
        lease: &mut Lease,
        draft: &Path,
        target: &LockedSource,
        sources: &[LockedSource],
    ) -> Result<(), Exception> {
        self.change(Change::Snapshot(draft.clone())).await?;
        let mut writer = lease.take(draft).await?.0.extender();
        for source in sources {
            let mut reader = source.file.reader(0..u64::MAX);
            while let Some(piece) = reader.next().await? {
                writer.write(piece).await?;
            }
        }
        writer.finish().await?;
        lease.keep().await?;
        // The lock stops neither renames nor clients of other protocols.
        for part in sources.iter().chain([target]) {
            if !self.is_unchanged(part).await? {
                return Err(Exception::io(format!("{} was changed during the CONCAT", part.path)));
            }
        }
        // A snapshot has no public ACL, and the target must keep its own.
        if let Some(acl) = self.client.attributes(&self.path).await?.remove(ACL) {
            let (subject, name) = (draft.into(), ACL.into());
            let set = Op::SetAttribute { subject, name, value: Some(acl), exists: None };
            self.client.perform(set).await?;
        }
        let rename = Change::Rename { to: self.path.clone(), replace: true };
        Ok(self.client.change(draft, rename).await?)
    }

    async fn is_unchanged(&self, part: &LockedSource) -> Result<bool, Error> {
        let version = |status: &Status| (status.id, status.size, status.modified_ms);
        let now = self.client.find(&part.path).await?;
        Ok(now.as_ref().map(version) == Some(version(&part.stat.status)))
    }

    async fn remove(&self, sources: &[LockedSource]) -> Result<(), Error> {
        for source in sources {
            if self.is_unchanged(source).await? {
                self.client.change(&source.path, Change::Delete { recursive: false }).await?;
            }
        }
        Ok(())
    }
}
