//! Reads multipart uploads. Each part is a file without a name, and joining parts copies no data.

use alloc::string::String;
use alloc::vec::Vec;

use super::keys::label;
use super::lookup::bucket;
use super::{Attributes, Key, ObjectAnswer, Page, StoredPart, Upload};
use crate::chunks::CHUNK_BYTES;
use crate::inode::InodeError;
use crate::tables::{Objects, Tree, UploadName};
use crate::{InodeId, Layout};

/// The smallest chunk size that a joined file takes from its parts.
const MIN_CHUNK_BYTES: u64 = 1 << 20;

/// The name of an upload that is open.
pub(super) fn find(
    tree: &Tree,
    objects: &Objects,
    key: &Key,
    id: u64,
) -> Result<UploadName, InodeError> {
    let name = (bucket(tree, &key.bucket)?, key.name.clone(), id);
    objects.upload(&name)?;
    Ok(name)
}

/// The prefix of the keys of `bucket` that are below `directory`; `None` if no key is.
fn prefix_of(tree: &Tree, bucket: InodeId, directory: InodeId) -> Option<String> {
    let mut prefix = String::new();
    if !tree.is_within(bucket, directory) {
        // A directory outside the bucket reaches the root, which has no parent.
        for id in tree.ancestors(directory).take_while(|id| *id != bucket) {
            prefix.insert_str(0, &label(tree.parent(id)?.1, true)?);
        }
    }
    Some(prefix)
}

/// The parts of the open uploads whose objects will be below `directory`.
pub(crate) fn parts_below(
    tree: &Tree,
    objects: &Objects,
    directory: InodeId,
) -> impl Iterator<Item = InodeId> {
    let buckets = objects.part_bytes().filter_map(move |(bucket, _)| {
        Some(objects.parts_within(bucket, prefix_of(tree, bucket, directory)?))
    });
    buckets.flatten()
}

/// The length of the [parts below](parts_below) a directory.
pub(crate) fn bytes_below(tree: &Tree, objects: &Objects, directory: InodeId) -> u64 {
    let lengths = objects.part_bytes().filter_map(|(bucket, all_bytes)| {
        let prefix = prefix_of(tree, bucket, directory)?;
        if prefix.is_empty() {
            return Some(all_bytes);
        }
        let sizes = objects.parts_within(bucket, prefix).map(|id| tree.size_of(id));
        Some(sizes.fold(0, u64::saturating_add))
    });
    lengths.fold(0, u64::saturating_add)
}

/// Checks that the upload still has these parts, and returns their length.
pub(super) fn check_parts(
    tree: &Tree,
    objects: &Objects,
    key: &Key,
    upload: u64,
    parts: &[(u16, InodeId)],
) -> Result<u64, InodeError> {
    find(tree, objects, key, upload)?;
    let is_current = |(number, id): &(u16, _)| objects.part(upload, *number) == Some(*id);
    let is_ascending = parts.is_sorted_by(|one, next| one.0 < next.0);
    if parts.is_empty() || !is_ascending || !parts.iter().all(is_current) {
        return Err(InodeError::Stale);
    }
    Ok(parts.iter().map(|(_, id)| tree[*id].size).sum())
}

/// The layout of the file that these parts form.
pub(super) fn joined_layout(tree: &Tree, parts: &[(u16, InodeId)]) -> Layout {
    let first = &tree[parts[0].1];
    let layout = first.layout.expect("a part is a file");

    // Most clients send parts of one size. With that as the chunk size, each part is a chunk of
    // the file. Other parts are reached through composite chunks, at the cost of a hop.
    let sizes = parts.iter().map(|(_, id)| tree[*id].size);
    let is_regular = sizes.rev().skip(1).all(|size| size == first.size)
        && (MIN_CHUNK_BYTES..=CHUNK_BYTES.into()).contains(&first.size)
        && parts.len() > 1;
    let chunk_bytes = if is_regular { first.size as u32 } else { layout.chunk_bytes };
    Layout { chunk_bytes, ..layout }
}

pub(crate) fn describe(
    tree: &Tree,
    objects: &Objects,
    key: &Key,
    id: u64,
    with_parts: bool,
) -> Result<ObjectAnswer, InodeError> {
    let upload = objects.upload(&find(tree, objects, key, id)?)?.clone();
    let parts = objects.parts_of(id).take_while(|_| with_parts).map(|(number, id)| {
        let inode = &tree[id];
        let attributes = tree.attributes(id);
        StoredPart { number, id, size: inode.size, modified_ms: inode.modified_ms, attributes }
    });
    Ok(ObjectAnswer::Upload(upload, parts.collect()))
}

pub(crate) fn list(objects: &Objects, bucket: InodeId, page: &Page, after_id: u64) -> ObjectAnswer {
    let mut next = (bucket, page.after.clone(), after_id).max((bucket, page.prefix.clone(), 0));
    let mut entries: Vec<(String, _)> = Vec::new();
    loop {
        let found = objects.upload_after(&next);
        let Some((name, upload)) =
            found.filter(|(name, _)| name.0 == bucket && name.1.starts_with(&page.prefix))
        else {
            return ObjectAnswer::Uploads(entries, false);
        };
        next = name.clone();
        let entry = match page.common_prefix(&name.1) {
            Some(common) => {
                next = next.max((bucket, [common, "\u{10ffff}"].concat(), 0));
                let last = entries.last().map_or(&page.after, |(last, _)| last);
                (common > last.as_str()).then(|| (common.into(), None))
            }
            None => {
                let upload = Upload { attributes: Attributes::new(), ..upload.clone() };
                Some((name.1.clone(), Some(upload)))
            }
        };
        if entry.is_some() && entries.len() == page.limit() {
            return ObjectAnswer::Uploads(entries, true);
        }
        entries.extend(entry);
    }
}
