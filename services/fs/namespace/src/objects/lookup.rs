//! Finds buckets and objects in the tree, and describes them.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_codec::hash_chained;

use super::keys::{escape, is_plain, split};
use super::{Attributes, ETAG, Key, MAX_KEY_BYTES, PREFIX, Summary, TAGS};
use crate::inode::{InodeError, Kind};
use crate::tables::{Context, Tree};
use crate::working::is_working_name;
use crate::{Error, InodeId, Path};

/// The entity tag of empty contents: their MD5 sum.
const EMPTY_ETAG: &str = "d41d8cd98f00b204e9800998ecf8427e";

/// Maximum number of directories that a listing searches for a key below one common prefix.
const MAX_SEARCHED: usize = 10_000;

pub(crate) fn bucket(tree: &Tree, path: &Path) -> Result<InodeId, InodeError> {
    tree.find(path).filter(|id| tree[*id].is_directory()).ok_or(InodeError::NoBucket)
}

/// The inode at the end of these names.
pub(super) fn follow(tree: &Tree, from: InodeId, names: &[String]) -> Option<InodeId> {
    names.iter().try_fold(from, |directory, name| tree.lookup((directory, name)))
}

/// The file or empty directory that has this key.
pub(crate) fn find_object(tree: &Tree, bucket: InodeId, key: &str) -> Option<InodeId> {
    let (names, last) = split(key);
    let directory = follow(tree, bucket, &names)?;
    let inode = &tree[directory];
    if last.is_empty() && directory != bucket && inode.is_directory() && inode.size == 0 {
        return Some(directory);
    }

    let is_file = |id: &InodeId| tree.kind(*id) == Kind::File;
    let plain = is_plain(last).then(|| tree.lookup((directory, last))).flatten();
    plain.filter(is_file).or_else(|| follow(tree, directory, &escape(last, "")).filter(is_file))
}

/// The inodes on the way to a key, as far as they exist. The bucket is the first.
pub(crate) fn way_to(tree: &Tree, key: &Key) -> Vec<InodeId> {
    let mut way = Vec::from_iter(tree.find(&key.bucket));
    for name in split(&key.name).0 {
        let Some(next) = way.last().and_then(|last| tree.lookup((*last, &name))) else { break };
        way.push(next);
    }
    way
}

/// The [arrival](Tree::tree_arrival_ms) of the directory that holds a key.
pub(crate) fn arrival_above(tree: &Tree, key: &Key) -> u64 {
    way_to(tree, key).last().map_or(0, |directory| tree.tree_arrival_ms(*directory))
}

/// Checks that the key may be changed. Returns the inodes on the way to it, and its object.
pub(crate) fn check_key(
    tree: &Tree,
    key: &Key,
) -> Result<(Vec<InodeId>, Option<InodeId>), InodeError> {
    let bucket = bucket(tree, &key.bucket)?;
    if !(1..=MAX_KEY_BYTES).contains(&key.name.len()) {
        return Err(Error::BadPath.into());
    }

    let way = way_to(tree, key);
    assert_eq!(way.first(), Some(&bucket), "the way begins at the bucket");
    way.iter().try_for_each(|id| tree[*id].writable().map(drop))?;
    Ok((way, find_object(tree, bucket, &key.name)))
}

/// Whether the inode that has this name is a [working file or folder](crate::working).
pub(super) fn is_working(tree: &Tree, name: &str, id: InodeId) -> bool {
    if !is_working_name(name) {
        return false;
    }
    // Earlier releases accepted every key, and the objects of their users must stay.
    if tree[id].is_directory() {
        return !tree.is_prefix(id);
    }
    // The draft of `fs cp` has its source's entity tag, but only a put records no arrival.
    tree.attribute(id, ETAG).is_none() || tree.has_arrival(id)
}

/// Whether a key names a [working file](crate::working), or leads through a working folder.
pub(crate) fn is_working_key(tree: &Tree, bucket: InodeId, key: &str) -> bool {
    let (names, last) = split(key);
    let mut directory = bucket;
    for name in names.iter().map(String::as_str).chain([last]) {
        let Some(id) = tree.lookup((directory, name)) else { break };
        if is_working(tree, name, id) {
            return true;
        }
        directory = id;
    }
    false
}

/// Whether all branches of a tree end in hidden folders or working files. A very large tree may
/// get `false`.
pub(super) fn is_all_hidden(tree: &Tree, root: InodeId) -> bool {
    let ids = tree.subtree_without(root, |name, id| is_working(tree, name, id));
    ids.enumerate().all(|(count, id)| {
        let inode = &tree[id];
        count < MAX_SEARCHED && (inode.is_directory() && inode.size > 0 || tree.is_hidden(id))
    })
}

pub(crate) fn object_attributes(tree: &Tree, id: InodeId) -> Attributes {
    let mut attributes = tree.attributes(id);
    attributes.retain(|name, _| name.starts_with(PREFIX));
    attributes
}

pub(crate) fn summary(
    tree: &Tree,
    id: InodeId,
    tree_arrival_ms: u64,
    with_tags: bool,
    context: &Context,
) -> Summary {
    let inode = &tree[id];
    let tags = if with_tags { tree.attribute(id, TAGS) } else { None };
    Summary {
        size: inode.size,
        etag: etag(tree, id),
        owner: inode.access.owner.clone(),
        modified_ms: inode.modified_ms,
        stored_ms: tree.stored_ms(id, tree_arrival_ms, context),
        tags: tags.cloned(),
    }
}

/// The stored entity tag, or one that changes whenever the inode does.
pub(super) fn etag(tree: &Tree, id: InodeId) -> String {
    if let Some(stored) = tree.attribute(id, ETAG) {
        return String::from_utf8_lossy(stored).into();
    }
    let inode = &tree[id];
    if inode.size == 0 {
        return EMPTY_ETAG.into();
    }

    let facts = [inode.size, inode.modified_ms, tree.changed_ms(id)].map(u64::to_le_bytes);
    // With the suffix of a multipart upload, clients do not take the tag for an MD5 sum.
    format!("{:016x}{:016x}-1", id.0, hash_chained(id.0, facts.as_flattened()))
}
