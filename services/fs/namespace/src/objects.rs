//! Objects, as S3 knows them: the files below a directory, each named by a key.
//!
//! A put takes effect in one command, together with its condition. Larger contents are first written
//! to a *draft*, a file without a name. Metadata is kept in extended attributes whose names begin
//! with `s3.`, so that snapshots and backups have it.
//!
//! | module | job |
//! |---|---|
//! | `keys` | the names that stand for a key |
//! | `lookup` | the object that has a key, and its summary |
//! | `listing` | keys in the order of their bytes |
//! | `changes` | buckets, drafts, uploads, puts and deletions |
//! | `folders` | the directories that come and go with keys, and those that stay |
//! | `inheritance` | the attributes that pass to a duplicate or a replacement |
//! | `successors` | the files through which a program replaces a private object |
//! | `uploads` | the listings of multipart uploads, and their parts below a directory |
//! | `public` | what anyone may do without a login |

mod changes;
mod folders;
pub(crate) mod inheritance;
pub(crate) mod keys;
pub(crate) mod listing;
pub(crate) mod lookup;
pub mod public;
pub(crate) mod successors;
pub(crate) mod uploads;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::inode::Opened;
use crate::{InodeId, Layout, Path};
pub use inheritance::{WITHHELD, is_inherited};

pub const MAX_KEY_BYTES: usize = 1_024;
/// The most entries in a page of keys or uploads.
pub const MAX_PAGE: usize = 1_000;
/// The prefix of the attributes of objects and buckets.
pub const PREFIX: &str = "s3.";
/// The attribute that holds an object's entity tag. Any write to the file removes it.
pub const ETAG: &str = "s3.etag";
/// The attribute that holds an object's checksums and parts. Any write to the file removes it.
pub const CHECKSUMS: &str = "s3.checksums";
/// The attribute that holds the tags of an object or bucket.
pub const TAGS: &str = "s3.tags";
/// The attribute that holds the rights of anyone to an object or bucket.
pub const ACL: &str = "s3.acl";
/// The attribute of a copied part that holds the mode of its source, in little-endian order.
pub const SOURCE_MODE: &str = "s3.source-mode";
/// The directory that holds the buckets, unless a node's file names another.
pub const DEFAULT_ROOT: &str = "/buckets";
/// The mode of a new bucket, which closes it to the other users of a mount.
pub const BUCKET_MODE: u16 = 0o700;
/// Time without a write after which a draft is freed, as after the crash of its writer.
pub(crate) const DRAFT_MS: u64 = 3_600_000;

pub type Attributes = BTreeMap<String, Bytes>;

/// The name of an object.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Key {
    /// The bucket's directory.
    pub bucket: Path,
    /// The key: any text of 1 to [`MAX_KEY_BYTES`].
    pub name: String,
}

/// A requirement on the object that a change replaces or removes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Condition {
    Exists,
    Absent,
    /// The object has this entity tag.
    Has(String),
    /// The object does not exist, or has another entity tag.
    Lacks(String),
    /// The object has this many bytes.
    Size(u64),
    /// The object was modified in this second since 1970.
    ModifiedAt(u64),
    /// The object was [stored](Summary::stored_ms) no later than this.
    StoredBy(u64),
}

/// The contents of a new object.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Body {
    /// These bytes, which the master keeps at first. After
    /// [`InodeError::NoRoom`](crate::inode::InodeError::NoRoom), use a draft.
    Bytes(Layout, Bytes),
    /// The contents of a draft.
    Draft(InodeId),
    /// The contents of this file, if it still has this entity tag. The two share their chunks.
    Copy(InodeId, String),
    /// These parts of an upload, each by its number and its inode. The upload ends.
    Parts(u64, Vec<(u16, InodeId)>),
}

impl Body {
    pub(crate) fn bytes(&self) -> Option<&Bytes> {
        if let Self::Bytes(_, bytes) = self { Some(bytes) } else { None }
    }
}

/// An object to store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Put {
    pub key: Key,
    pub body: Body,
    /// The owner of the file, and of new directories above it.
    pub owner: String,
    /// The attributes.
    pub attributes: Attributes,
    /// All of these must hold.
    pub conditions: Vec<Condition>,
}

/// A change of objects. Each variant documents its [`Outcome::stats`](crate::inode::Outcome).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ObjectOp {
    /// Makes a bucket with this owner and these attributes, and the directories above it: the bucket.
    /// Its mode is 755, so only old logs and nodes up to 0.1.6 have this command.
    MakeBucket(Path, String, Attributes),
    /// Removes an empty bucket, with its uploads: nothing.
    RemoveBucket(Path),
    /// Makes a draft, which is freed an hour after its last write: the draft. If a key and a size
    /// are given, a put that is bound to fail is refused now.
    Draft(Layout, Option<(Key, u64)>),
    /// Frees a draft: nothing.
    Discard(InodeId),
    /// Stores an object: the object and its bucket.
    Put(Box<Put>),
    /// Removes an object if it exists, and the prefixes that become empty: nothing.
    Remove(Key, Vec<Condition>),
    /// Sets or removes an attribute of an object: nothing.
    SetAttribute(Key, String, Option<Bytes>),
    /// Begins an upload with this owner and these attributes. Its id is the outcome's number.
    BeginUpload(Key, String, Attributes),
    /// Makes a draft with these attributes the part of an upload that has this number: nothing.
    PutPart(Key, u64, u16, InodeId, Attributes),
    /// Ends an upload, and frees its parts: nothing.
    AbortUpload(Key, u64),
    /// Like [`Remove`](Self::Remove), but a folder that becomes empty is not listed as a key. From
    /// feature level 8 on, the server writes this to the log in place of `Remove`.
    RemoveAndHide(Key, Vec<Condition>),
    /// Like [`Put`](Self::Put), but the group and others get no right that they lack on the sources of
    /// the contents. From feature level 9 on, the server writes this to the log for a copy or for parts.
    PutCopy(Box<Put>),
}

/// A page of a listing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Page {
    /// The bucket's directory.
    pub bucket: Path,
    /// Only keys that begin with this are listed.
    pub prefix: String,
    /// Only entries that sort after this are listed.
    pub after: String,
    /// Keys that have this text after the prefix are listed as one entry, which ends with it.
    pub delimiter: String,
    /// The most entries, up to [`MAX_PAGE`].
    pub max: u16,
}

/// A query about objects. Each variant has an [`ObjectAnswer`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ObjectQuery {
    /// The attributes of a bucket.
    Bucket(Path),
    /// An object, with its contents if the flag is set and the master has them.
    Get(Key, bool),
    /// A page of keys, with their tags if the flag is set.
    List(Page, bool),
    /// A page of uploads. Of those for the key [`Page::after`], only the ones above this id count.
    Uploads(Page, u64),
    /// An upload, with all its parts if the flag is set.
    Upload(Key, u64, bool),
    /// Fails if the key cannot get an object of this size.
    Admits(Key, u64),
}

/// The answer to the [`ObjectQuery`] of the same name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ObjectAnswer {
    Bucket(Attributes),
    /// The attributes of the bucket, and the object if it exists.
    Get(Attributes, Option<Box<Object>>),
    /// The entries, and the position after which the next page begins. A page may be short.
    List(Vec<(String, Option<Summary>)>, Option<String>),
    /// The entries, and whether more follow. A common prefix has no upload.
    Uploads(Vec<(String, Option<Upload>)>, bool),
    /// The upload, and its parts in the order of their numbers.
    Upload(Upload, Vec<StoredPart>),
    /// The key can get the object.
    Admits,
}

/// An object in a listing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Summary {
    /// The length in bytes.
    pub size: u64,
    /// The entity tag, without quotes.
    pub etag: String,
    /// The owner's name.
    pub owner: String,
    /// The time of modification, since 1970.
    pub modified_ms: u64,
    /// The time from which the object's age counts. A copy with an old time is not old.
    /// `u64::MAX` for an empty folder that does not expire.
    pub stored_ms: u64,
    /// The value of [`TAGS`], if it was asked for.
    pub tags: Option<Bytes>,
}

/// An object as it is when it is read.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Object {
    /// The facts that a listing has too.
    pub summary: Summary,
    /// The file, or the empty directory that stands for a key with a final slash.
    pub opened: Opened,
    /// The extended attributes that begin with [`PREFIX`].
    pub attributes: Attributes,
}

/// A multipart upload that has not ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Upload {
    /// Rises with each upload.
    pub id: u64,
    /// The user who began the upload.
    pub owner: String,
    /// The time at which the upload began, since 1970.
    pub started_ms: u64,
    /// The attributes with which it began. A listing leaves them out.
    pub attributes: Attributes,
}

/// A part of an upload.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoredPart {
    /// The number that the client gave it.
    pub number: u16,
    /// The inode, which changes when the part is sent again.
    pub id: InodeId,
    /// The length in bytes.
    pub size: u64,
    /// The time of the upload, since 1970.
    pub modified_ms: u64,
    pub attributes: Attributes,
}

/// Checks that S3's clients accept this as the name of a bucket.
///
/// # Errors
/// The rule for such names.
pub fn check_bucket_name(name: &str) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_valid = (3..=63).contains(&name.len())
        && name.bytes().all(|byte| is_plain(byte) || b".-".contains(&byte))
        && [name.bytes().next(), name.bytes().last()].into_iter().flatten().all(is_plain)
        && !name.contains("..")
        && !name.starts_with("xn--")
        && name.parse::<core::net::Ipv4Addr>().is_err();
    is_valid.then_some(()).ok_or_else(|| {
        format!("{name:?} is no name for a bucket: use 3 to 63 small letters and digits, with single dots or dashes between them")
    })
}

/// Checks an access key and its secret. Both can then stand in a signature and in a shell's command.
///
/// # Errors
/// The rule that one of them breaks.
pub fn check_key_pair(id: &str, secret: &str) -> Result<(), String> {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "-_.@".contains(char);
    if !(3..=128).contains(&id.len()) || !id.chars().all(is_plain) {
        return Err("an access key has 3 to 128 letters, digits and - _ . @".into());
    }
    if !(8..=128).contains(&secret.len())
        || !secret.chars().all(|char| is_plain(char) || "+/=".contains(char))
    {
        return Err("a secret key has 8 to 128 letters, digits and - _ . @ + / =".into());
    }
    Ok(())
}
