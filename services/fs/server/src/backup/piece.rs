//! The chunks of a backup of files, and how each is written back.
//!
//! A chunk is a [`Piece`]. An [`Extension`] follows the piece only if it needs one, so older programs
//! can restore every backup without links, special files and the like. They reject the others.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_error::ErrorMessage;
use synod_fs_client::inode::{Kind, Make, Op, Owner, Stat, Time, Update};
use synod_fs_client::objects::{ACL, Attributes, WITHHELD, is_inherited};
use synod_fs_client::{Access, Attribute, Change, Client, Error, Layout, Path, Refusal, Status};
use synod_http::backup::external::Sink;

use super::Done;

/// Size of the parts of a file that a folder of backups stores again if one byte has changed.
const PART_BYTES: usize = 1 << 20;
/// Smaller contents stay in one part with their metadata, since each part costs an index entry.
const MIN_PART_BYTES: usize = 4 << 10;

/// Whether the inode's [`Status`] has all its attributes.
pub(super) fn is_plain(stat: &Stat) -> bool {
    let status = &stat.status;
    let times = [status.accessed_ms, status.modified_ms].map(Time::from_ms);
    matches!(stat.kind, Kind::File | Kind::Directory)
        && (stat.uid, stat.gid, stat.mode) == (None, None, status.access.mode)
        && [stat.accessed, stat.modified] == times
        && !stat.has_attributes
}

pub(super) fn is_hard_linked(stat: &Stat) -> bool {
    stat.links > 1 && !stat.status.is_directory()
}

/// A part of a file, or a directory. A directory follows its entries, since creating them changes
/// its time. The fields are part of the backup format.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Piece {
    pub(super) path: Path,
    /// `None` for a directory.
    pub(super) layout: Option<Layout>,
    access: Access,
    modified_ms: u64,
    accessed_ms: u64,
    pub(super) is_first: bool,
    pub(super) is_last: bool,
    pub(super) offset: u64,
    pub(super) bytes: Bytes,
    /// The last piece of a file can have one, and so can the first piece of a private object.
    #[serde(skip)]
    pub(super) extension: Option<Extension>,
}

/// The part of a file or directory that a `Status` lacks. It is part of the backup format.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Extension {
    Details(Box<Details>),
    /// The piece is another name of the file that the backup has at this earlier path.
    HardLink(Path),
    /// The backup has this directory at a shorter, temporary path, from which it must be moved.
    MovedFrom(Path),
}

/// The attributes that a [`Status`] lacks.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Details {
    kind: Kind,
    uid: Option<u32>,
    gid: Option<u32>,
    mode: u16,
    accessed: Time,
    modified: Time,
    attributes: BTreeMap<String, Bytes>,
}

impl Piece {
    /// The only piece of a directory or an empty file.
    pub(super) fn of(path: Path, status: &Status) -> Self {
        Self {
            path,
            layout: status.layout,
            access: Access::clone(&status.access),
            modified_ms: status.modified_ms,
            accessed_ms: status.accessed_ms,
            is_first: true,
            is_last: true,
            offset: 0,
            bytes: Bytes::new(),
            extension: None,
        }
    }

    /// Like `of`, with an extension if the status is incomplete.
    pub(super) fn of_inode(path: Path, stat: Stat, attributes: BTreeMap<String, Bytes>) -> Self {
        let is_plain = is_plain(&stat);
        let Stat { status, kind, uid, gid, mode, accessed, modified, .. } = stat;
        let details = Details { kind, uid, gid, mode, accessed, modified, attributes };
        let extension = (!is_plain).then(|| Extension::Details(details.into()));
        Self { extension, ..Self::of(path, &status) }
    }

    pub(super) fn decode(chunk: &[u8]) -> Result<Self, ErrorMessage> {
        synod_codec::decode(chunk).or_else(|_| {
            let (piece, extension) =
                synod_codec::decode::<(Self, Extension)>(chunk).map_err(ErrorMessage::new)?;
            Ok(Self { extension: Some(extension), ..piece })
        })
    }

    pub(super) fn save(&self, sink: &mut dyn Sink) -> Result<(), ErrorMessage> {
        let mut chunk = synod_codec::to_vec(self);

        // The contents are the piece's last field. As parts of their own, they stay equal when the
        // file gets another name or time.
        let mut cuts = Vec::new();
        if self.bytes.len() >= MIN_PART_BYTES {
            cuts.extend((chunk.len() - self.bytes.len()..chunk.len()).step_by(PART_BYTES));
            cuts.push(chunk.len());
        }
        if let Some(extension) =
            self.extension.as_ref().filter(|_| self.is_last || self.privacy().is_some())
        {
            synod_codec::encode(extension, &mut chunk);
        }
        Ok(sink.chunk_in_parts(&chunk, &cuts)?)
    }

    /// Whether the piece is a whole file, and so independent of all other files.
    pub(super) fn is_whole_file(&self) -> bool {
        self.layout.is_some() && self.is_first && self.is_last
    }

    /// The earlier name of the file, if the piece is a hard link.
    pub(super) fn original(&self) -> Option<&Path> {
        match &self.extension {
            Some(Extension::HardLink(original)) => Some(original),
            Some(Extension::Details(_) | Extension::MovedFrom(_)) | None => None,
        }
    }

    fn details(&self) -> Option<&Details> {
        match &self.extension {
            Some(Extension::Details(details)) => Some(details),
            Some(Extension::HardLink(_) | Extension::MovedFrom(_)) | None => None,
        }
    }

    /// The saved ACL, if this piece has it.
    pub(super) fn acl(&self) -> Option<&Bytes> {
        self.details()?.attributes.get(ACL)
    }

    /// The ACL that a file needs before its first byte, so that a public bucket never shows it.
    fn privacy(&self) -> Option<&Bytes> {
        let acl = self.acl()?;
        (self.is_first && is_inherited(ACL, acl, false)).then_some(acl)
    }

    /// The attributes of a bucket that can publish or delete its objects.
    pub(super) fn settings(&self) -> Attributes {
        let bucket = self.details().filter(|_| self.layout.is_none());
        let mut settings = bucket.map(|details| details.attributes.clone()).unwrap_or_default();
        settings.retain(|name, value| !is_inherited(name, value, true));
        settings
    }

    /// Removes the public access and the bucket's settings.
    pub(super) fn drop_settings(&mut self) {
        let is_directory = self.layout.is_none();
        if let Some(Extension::Details(details)) = &mut self.extension {
            details.attributes.retain(|name, value| is_inherited(name, value, is_directory));
        }
    }

    /// The kind of a symbolic link or a special file.
    pub(super) fn special(&self) -> Option<&Kind> {
        let kind = &self.details()?.kind;
        (!matches!(kind, Kind::File | Kind::Directory)).then_some(kind)
    }

    /// Writes the piece in place of what has its name. Can be repeated. A file gets `first_acl` before
    /// the piece's bytes.
    pub(super) async fn write(&self, client: &Client, first_acl: Option<Bytes>) -> Done {
        let path = &self.path;
        if let Some(original) = self.original() {
            return self.link(client, original).await;
        }
        if let Some(Extension::MovedFrom(temporary)) = &self.extension {
            return self.move_from(client, temporary).await;
        }
        if let Some(kind) = self.special() {
            let mut make = Make::new(path, kind.clone());
            (make.layout, make.replace) = (self.layout.unwrap_or_default(), true);
            self.add_name(client, Op::Make(make.into())).await?;
        } else if let Some(layout) = self.layout {
            let file = match self.is_first {
                true => client.create_as(path, layout, self.access.clone(), true).await?,
                false => client.open(path).await?,
            };
            if let Some(acl) = first_acl {
                // A provisional ACL must not replace the one that the master has given the file.
                let exists = (acl == WITHHELD).then_some(false);
                match self.set_attribute(client, ACL, Some(acl), exists).await {
                    Ok(()) | Err(Error::Refused(Refusal::Exists)) => {}
                    Err(error) => return Err(error),
                }
            }
            let file = if self.is_whole_file() { file.packing() } else { file };
            file.write(self.offset, self.bytes.clone()).await?;
        } else {
            client.make_directory(path).await?;
        }
        if !self.is_last {
            return Ok(());
        }
        let Some(details) = self.details() else { return self.set_status(client).await };
        // A file was created with its ACL, and the details set everything else.
        if details.kind != Kind::File {
            self.set_status(client).await?;
        }
        self.set_details(client, details).await
    }

    async fn set_status(&self, client: &Client) -> Done {
        let set = async |from: Access| {
            let attributes = vec![
                Attribute::Modified(self.modified_ms),
                Attribute::Accessed(self.accessed_ms),
                Attribute::Access { from, to: self.access.clone() },
            ];
            client.change(&self.path, Change::Set(attributes)).await
        };
        // A file has its access already, unless it has inherited the group of its directory.
        if self.layout.is_some() && self.special().is_none() {
            match set(self.access.clone()).await {
                Err(Error::Refused(Refusal::Superseded)) => {}
                result => return result,
            }
        }
        set(Access::clone(&client.status(&self.path).await?.access)).await
    }

    pub(super) async fn set_attribute(
        &self,
        client: &Client,
        name: &str,
        value: Option<Bytes>,
        exists: Option<bool>,
    ) -> Done {
        let (subject, name) = ((&self.path).into(), name.into());
        client.perform(Op::SetAttribute { subject, name, value, exists }).await.map(drop)
    }

    async fn set_details(&self, client: &Client, details: &Details) -> Done {
        for (name, value) in &details.attributes {
            self.set_attribute(client, name, Some(value.clone()), None).await?;
        }
        let mut update = Update::default();
        update.mode = Some(details.mode);
        update.owner = Some(Owner { name: self.access.owner.clone(), id: details.uid });
        update.group = Some(Owner { name: self.access.group.clone(), id: details.gid });
        (update.accessed, update.modified) = (Some(details.accessed), Some(details.modified));
        client.update(&self.path, update).await.map(drop)
    }

    async fn link(&self, client: &Client, original: &Path) -> Done {
        let link = Op::Link(original.into(), (&self.path).into());
        match self.add_name(client, link.clone()).await {
            Err(Error::Refused(Refusal::Exists)) => {
                client
                    .perform(Op::Remove { name: (&self.path).into(), is_directory: false })
                    .await?;
                self.add_name(client, link).await
            }
            result => result,
        }
    }

    async fn move_from(&self, client: &Client, temporary: &Path) -> Done {
        // Unlike `Change::Rename`, this operation accepts long paths below the directory.
        let rename = Op::Rename { from: temporary.into(), to: (&self.path).into(), replace: false };
        match client.perform(rename.clone()).await {
            // No name can be added at such a depth, so two trees cannot be merged.
            Err(Error::Refused(Refusal::Exists)) => {
                client.change(&self.path, Change::Delete { recursive: true }).await?;
                client.perform(rename).await.map(drop)
            }
            result => result.map(drop),
        }
    }

    /// Performs an operation that needs the piece's directory, which comes later in the backup.
    async fn add_name(&self, client: &Client, op: Op) -> Done {
        match client.perform(op.clone()).await {
            Err(Error::Refused(Refusal::NotFound)) => {
                client.make_directory(&self.path.parent()).await?;
                client.perform(op).await.map(drop)
            }
            result => result.map(drop),
        }
    }
}
