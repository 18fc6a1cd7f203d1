//! `CREATE` and `APPEND`.
//!
//! A new file gets its name only when it is whole: together with its contents if it is short, and
//! otherwise by the rename of a draft. Until then, readers get the file that it replaces.

use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, Bytes};
use futures_util::{StreamExt, stream};
use synod_fs_client::inode::{Kind, Make, Owner, Stat, Update};
use synod_fs_client::staging;
use synod_fs_client::working::UPLOAD_PREFIX;
use synod_fs_client::{Access, Change, Error, File, Layout, Path, Refusal, check_visible};
use synod_io::{mode, random};
use tokio::time::timeout;

use crate::webhdfs::lease::{Lease, Write};
use crate::webhdfs::snapshots::check_outside_snapshots;
use crate::webhdfs::{Call, Exception, Reply, empty};

/// Maximum pause within an upload. Hadoop keeps an upload open while its task computes.
const SILENCE: Duration = Duration::from_secs(600);
/// Time within which a body must arrive to be stored at once. A slower one is written as it arrives.
const WHOLE_TIME: Duration = Duration::from_millis(50);

/// The values of `createflag` that are honoured. The last three ask for what every upload does.
const CREATE_FLAGS: [&str; 6] =
    ["CREATE", "OVERWRITE", "APPEND", "SYNC_BLOCK", "SHOULD_REPLICATE", "IGNORE_CLIENT_LOCALITY"];

pub(crate) struct Creation {
    access: Access,
    layout: Layout,
    /// Whether the client has chosen the mode in `access`.
    has_mode: bool,
    /// Whether a file of this name goes to the trash.
    replace: bool,
    make_parents: bool,
}

impl Creation {
    fn make(&self, path: &Path, update: Update) -> Make {
        let mut make = Make::new(path, Kind::File);
        make.layout = self.layout;
        make.replace = self.replace;
        make.update = update;
        make
    }
}

impl Call {
    pub(crate) async fn create(&self, body: Body) -> Reply {
        check_visible(&self.path)?;
        let [create, overwrite, append, ..] = self.flags("createflag", CREATE_FLAGS)?;
        let create = create || self.text("createflag").is_none();
        let creation = self.creation(overwrite || self.flag("overwrite")?)?;
        if append && creation.replace {
            return Err(Exception::illegal(
                "createflag APPEND cannot be combined with overwriting",
            ));
        }
        let (old, ()) = tokio::try_join!(self.client.find(&self.path), self.check_no_creator())?;
        match &old {
            Some(old) if old.is_directory() => return Err(Refusal::Exists.into()),
            Some(_) => self.check_no_writer().await?,
            None if !create => return Err(Refusal::NotFound.into()),
            None if !creation.make_parents => self.check_parent().await?,
            None => {}
        }
        let write = match old {
            Some(_) if append => Write::Append(body),
            Some(_) if !creation.replace => return Err(Refusal::Exists.into()),
            Some(_) | None => Write::Create(creation, body),
        };
        if !self.is_redirected()? {
            return self.redirect(&[]).await;
        }
        self.write_alone(write).await?;
        self.created()
    }

    fn creation(&self, replace: bool) -> Result<Creation, Exception> {
        let (access, usual) = (self.access(0o644)?, Layout::default());
        // Hadoop asks for blocks of 128 MiB by default.
        let block_bytes = self.optional("blocksize")?.unwrap_or(u64::MAX);
        let layout = Layout {
            copies: self.optional("replication")?.unwrap_or(usual.copies),
            chunk_bytes: block_bytes.min(usual.chunk_bytes.into()) as u32,
        };
        // These checks precede the making of parents, so that a refusal changes nothing.
        if !(1..=16).contains(&layout.copies) || layout.chunk_bytes < 64 << 10 {
            return Err(Refusal::BadLayout.into());
        }
        if access.mode > 0o1777 || access.owner.len() > 255 {
            return Err(Refusal::BadAccess.into());
        }
        let make_parents = self.text("createparent").is_none() || self.flag("createparent")?;
        let has_mode = self.text("permission").is_some();
        Ok(Creation { access, layout, has_mode, replace, make_parents })
    }

    async fn check_parent(&self) -> Result<(), Exception> {
        let parent =
            self.client.find(&self.path.parent()).await?.ok_or_else(Exception::no_parent)?;
        if parent.is_directory() { Ok(()) } else { Err(Refusal::NotADirectory.into()) }
    }

    /// Makes a short file together with its contents, which needs no lock. Returns the body if it must
    /// be uploaded as usual.
    pub(crate) async fn upload_whole(
        &self,
        creation: &Creation,
        body: Body,
    ) -> Result<Option<Body>, Exception> {
        let mut rest = body.into_data_stream().fuse();
        let mut bytes = Vec::new();
        let mut failure = None;
        let receive = async {
            while bytes.len() <= staging::MAX_BYTES && failure.is_none() {
                match rest.next().await {
                    Some(Ok(piece)) => bytes.extend_from_slice(&piece),
                    Some(Err(error)) => failure = Some(Err(error)),
                    None => return true,
                }
            }
            false
        };
        let is_whole = timeout(WHOLE_TIME, receive).await == Ok(true);
        let bytes = Bytes::from(bytes);

        if is_whole {
            let make = creation.make(&self.path, self.final_access(creation).await?);
            match self.client.make_whole(make, bytes.clone()).await {
                Ok(()) => return Ok(None),
                // A refusal changes nothing. The usual way makes the parents, or reports it.
                Err(Error::Inode(_) | Error::Refused(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Some(Body::from_stream(
            stream::iter([Ok(bytes)].into_iter().chain(failure)).chain(rest),
        )))
    }

    /// The owner and mode of the new file. New contents must not open a file to other users, or lock
    /// out its owner.
    async fn final_access(&self, creation: &Creation) -> Result<Update, Error> {
        let Creation { access, has_mode, replace, .. } = creation;
        let mut update = Update::default();
        update.mode = Some(access.mode);
        update.owner = Some(Owner { name: access.owner.clone(), id: None });
        if !replace {
            return Ok(update);
        }

        match self.client.stat(&self.path).await {
            Ok(Stat { kind: Kind::File, status, uid, gid, .. }) => {
                let old = &status.access;
                let asked = if *has_mode { access.mode } else { old.mode };
                update.mode = Some(mode::of_merged(asked.into(), old.mode.into()) as u16);
                update.owner = Some(Owner { name: old.owner.clone(), id: uid });
                update.group = Some(Owner { name: old.group.clone(), id: gid });
            }
            Ok(_) | Err(Error::Refused(Refusal::NotFound)) => {}
            Err(error) => return Err(error),
        }
        Ok(update)
    }

    /// A new name for a draft of the file. The leader deletes such a file soon unless it is locked.
    pub(crate) fn draft(&self) -> Result<Path, Refusal> {
        self.path.parent().join(&format!("{UPLOAD_PREFIX}{:016x}", random::u64()))
    }

    pub(crate) async fn upload_new(
        &self,
        lease: &mut Lease,
        creation: Creation,
        body: Body,
    ) -> Result<(), Exception> {
        match lease.reserve(&self.path).await {
            Err(Error::Refused(Refusal::NotFound)) if creation.make_parents => {
                let parents = Change::MakeDirectory(Access::new(&creation.access.owner, 0o755));
                self.client.change(&self.path.parent(), parents).await?;
                lease.reserve(&self.path).await?;
            }
            Err(Error::Refused(Refusal::NotFound)) => return Err(Exception::no_parent()),
            reserved => reserved?,
        }

        let draft = self.draft()?;
        let uploaded = self.upload_through(&draft, lease, &creation, body).await;
        if uploaded.is_err() {
            // After a failure here, the leader deletes the draft.
            self.client.change(&draft, Change::Delete { recursive: false }).await.ok();
        }
        uploaded
    }

    async fn upload_through(
        &self,
        draft: &Path,
        lease: &mut Lease,
        creation: &Creation,
        body: Body,
    ) -> Result<(), Exception> {
        let mut closed = Update::default();
        closed.mode = Some(0o600);
        self.client.make(creation.make(draft, closed)).await?;
        let (file, _) = lease.take(draft).await?;
        write(lease, body, &file).await.map_err(|error| {
            Exception::io(format!("the upload failed, and the file was not changed: {error}"))
        })?;

        // The old file is examined only now, because its mode may have changed during the upload.
        self.client.update(draft, self.final_access(creation).await?).await?;
        let rename = Change::Rename { to: self.path.clone(), replace: creation.replace };
        Ok(self.client.change(draft, rename).await?)
    }

    pub(crate) async fn append(&self, body: Body) -> Reply {
        check_outside_snapshots(&self.path)?;
        if !self.is_redirected()? {
            self.file().await?;
            self.check_no_writer().await?;
            return self.redirect(&[]).await;
        }
        self.write_alone(Write::Append(body)).await?;
        empty(Ok(()))
    }

    pub(crate) async fn upload_more(&self, lease: &mut Lease, body: Body) -> Result<(), Exception> {
        let (file, _) = lease.take(&self.path).await?;
        // This exception invites no retry, since a part may have been written.
        let incomplete = |error| Exception::io(format!("the upload is incomplete: {error}"));
        write(lease, body, &file).await.map_err(incomplete)?;
        Ok(file.check_not_deleted().await?)
    }
}

/// Writes the body at the end of the file.
async fn write(lease: &mut Lease, body: Body, file: &File) -> Result<(), BoxError> {
    let (mut pieces, mut writer) = (body.into_data_stream(), file.clone().packing().extender());
    while let Some(piece) = timeout(SILENCE, pieces.next()).await? {
        let piece = piece?;
        lease.keep().await?;
        writer.write(piece).await?;
    }
    lease.keep().await?;
    Ok(writer.finish().await?)
}
