//! Multipart uploads. Each part is a file without a name, and joining parts copies no data.

use alloc::string::String;
use alloc::vec::Vec;

use crate::chunks::CHUNK_BYTES;
use imbl::OrdMap;

use super::keys::label;
use super::{Attributes, Key, ObjectAnswer, Page, Part, Upload};
use crate::composites::Extent;
use crate::inode::InodeError;
use crate::update::check_attributes;
use crate::{Access, InodeId, Layout, Namespace};

/// The most uploads that have not ended.
const MAX_UPLOADS: usize = 100_000;
/// The smallest chunk size that a joined file takes from its parts.
const MIN_CHUNK_BYTES: u64 = 1 << 20;

/// The bucket, key and id of an upload.
pub(crate) type UploadName = (InodeId, String, u64);

#[derive(Clone, Default)]
pub(crate) struct Uploads {
    pub(crate) open: OrdMap<UploadName, Upload>,
    /// By upload and number.
    pub(crate) parts: OrdMap<(u64, u16), InodeId>,
    /// The length of all parts, for each bucket that has any. Derived.
    bytes: OrdMap<InodeId, u64>,
}

impl Uploads {
    fn count(&mut self, bucket: InodeId, added_bytes: u64, removed_bytes: u64) {
        let before = self.bytes.remove(&bucket).unwrap_or(0);
        let after = before.saturating_add(added_bytes).saturating_sub(removed_bytes);
        self.bytes.extend((after > 0).then_some((bucket, after)));
    }
}

fn heap_bytes(name: &UploadName, upload: &Upload) -> usize {
    let attributes = upload.attributes.iter().map(|(name, value)| name.len() + value.len());
    (1 << 10) + name.1.len() + attributes.sum::<usize>()
}

impl Namespace {
    /// The number of multipart uploads that have not ended.
    #[must_use]
    pub fn upload_count(&self) -> usize {
        self.uploads.open.len()
    }

    pub(super) fn begin_upload(
        &mut self,
        key: Key,
        owner: String,
        attributes: Attributes,
    ) -> Result<(), InodeError> {
        let (bucket, _) = self.check_put(&key, 0)?;
        Access::new(&owner, 0).check()?;
        check_attributes(&attributes)?;
        if self.uploads.open.len() >= MAX_UPLOADS {
            return Err(InodeError::TooManyUploads);
        }
        let id = self.next_number();
        let upload = Upload { id, owner, started_ms: self.counters.now_ms, attributes };
        self.insert_upload((bucket, key.name, id), upload);
        Ok(())
    }

    pub(crate) fn insert_upload(&mut self, name: UploadName, upload: Upload) {
        self.heap_bytes += heap_bytes(&name, &upload);
        // A checkpoint has the parts before their upload.
        self.uploads.count(name.0, self.length_of(self.parts_of(upload.id).map(|(_, id)| id)), 0);
        self.uploads.open.insert(name, upload);
    }

    pub(super) fn upload_name(&self, key: &Key, id: u64) -> Result<UploadName, InodeError> {
        let name = (self.bucket(&key.bucket)?, key.name.clone(), id);
        if self.uploads.open.contains_key(&name) { Ok(name) } else { Err(InodeError::NoUpload) }
    }

    fn parts_of(&self, upload: u64) -> impl Iterator<Item = (u16, InodeId)> {
        let parts = self.uploads.parts.range((upload, 0)..=(upload, u16::MAX));
        parts.map(|((_, number), id)| (*number, *id))
    }

    fn length_of(&self, parts: impl IntoIterator<Item = InodeId>) -> u64 {
        let inodes = parts.into_iter().filter_map(|id| self.inodes.get(&id));
        inodes.map(|inode| inode.size).fold(0, u64::saturating_add)
    }

    /// The buckets with parts that may belong below `directory`, each with the prefix of their keys.
    fn upload_prefixes(&self, directory: InodeId) -> impl Iterator<Item = (InodeId, String)> {
        self.uploads.bytes.keys().filter_map(move |&bucket| {
            let mut prefix = String::new();
            if self.ancestors(bucket).all(|above| above != directory) {
                // A directory outside the bucket reaches the root, which has no parent.
                for id in self.ancestors(directory).take_while(|id| *id != bucket) {
                    prefix.insert_str(0, &label(&self.parents.get(&id)?.1, true)?);
                }
            }
            Some((bucket, prefix))
        })
    }

    fn parts_within(&self, bucket: InodeId, prefix: String) -> impl Iterator<Item = InodeId> {
        let uploads = self.uploads.open.range((bucket, prefix.clone(), 0)..);
        uploads
            .take_while(move |(name, _)| name.0 == bucket && name.1.starts_with(&prefix))
            .flat_map(|(_, upload)| self.parts_of(upload.id).map(|(_, id)| id))
    }

    /// The parts of the open uploads whose objects will be below `directory`.
    pub(crate) fn parts_below(&self, directory: InodeId) -> impl Iterator<Item = InodeId> {
        self.upload_prefixes(directory)
            .flat_map(|(bucket, prefix)| self.parts_within(bucket, prefix))
    }

    /// The length of the [parts below](Self::parts_below) a directory.
    pub(crate) fn uploaded_bytes(&self, directory: InodeId) -> u64 {
        let lengths = self.upload_prefixes(directory).map(|(bucket, prefix)| match &*prefix {
            "" => self.uploads.bytes[&bucket],
            _ => self.length_of(self.parts_within(bucket, prefix)),
        });
        lengths.fold(0, u64::saturating_add)
    }

    pub(super) fn put_part(
        &mut self,
        key: &Key,
        upload: u64,
        number: u16,
        draft: InodeId,
        attributes: Attributes,
    ) -> Result<(), InodeError> {
        let (bucket, ..) = self.upload_name(key, upload)?;
        check_attributes(&attributes)?;
        let size = self.draft(draft)?.size;
        // The sum reads every part, and only a quota needs it.
        if !self.quotas.is_empty() {
            let others = self.parts_of(upload).filter(|(other, _)| *other != number);
            self.check_put(key, others.map(|(_, id)| self.inodes[&id].size).sum::<u64>() + size)?;
        }

        self.drafts.remove(&draft);
        self.revoke_within(draft, 0..=u32::MAX);
        self.replace_attributes(draft, attributes);
        let replaced = self.uploads.parts.insert((upload, number), draft);
        self.uploads.count(bucket, size, self.length_of(replaced));
        if let Some(replaced) = replaced {
            self.free(replaced);
        }
        Ok(())
    }

    pub(super) fn end_upload(&mut self, name: &UploadName) {
        let upload = self.uploads.open.remove(name).expect("the upload was looked up before");
        self.heap_bytes -= heap_bytes(name, &upload);
        for (number, id) in self.parts_of(upload.id).collect::<Vec<_>>() {
            self.uploads.parts.remove(&(upload.id, number));
            self.uploads.count(name.0, 0, self.length_of([id]));
            self.free(id);
        }
    }

    /// Ends the uploads of a directory that is removed.
    pub(crate) fn end_uploads_of(&mut self, bucket: InodeId) {
        while let Some((name, _)) = self.uploads.open.get_next(&(bucket, String::new(), 0))
            && name.0 == bucket
        {
            self.end_upload(&name.clone());
        }
    }

    /// Checks that the upload still has these parts, and returns their length.
    pub(super) fn check_parts(
        &self,
        key: &Key,
        upload: u64,
        parts: &[(u16, InodeId)],
    ) -> Result<u64, InodeError> {
        self.upload_name(key, upload)?;
        let is_current =
            |(number, id): &(u16, _)| self.uploads.parts.get(&(upload, *number)) == Some(id);
        let is_ascending = parts.is_sorted_by(|one, next| one.0 < next.0);
        if parts.is_empty() || !is_ascending || !parts.iter().all(is_current) {
            return Err(InodeError::Stale);
        }
        Ok(parts.iter().map(|(_, id)| self.inodes[id].size).sum())
    }

    /// Makes a file without a name from parts that were checked, and ends their upload.
    pub(super) fn join_parts(
        &mut self,
        key: &Key,
        upload: u64,
        parts: &[(u16, InodeId)],
    ) -> InodeId {
        let first = self.inodes[&parts[0].1].clone();
        let layout = first.layout.expect("a part is a file");

        // Most clients send parts of one size. With that as the chunk size, each part is a chunk of
        // the file. Other parts are reached through composite chunks, at the cost of a hop.
        let sizes = parts.iter().map(|(_, id)| self.inodes[id].size);
        let is_regular = sizes.rev().skip(1).all(|size| size == first.size)
            && (MIN_CHUNK_BYTES..=CHUNK_BYTES.into()).contains(&first.size)
            && parts.len() > 1;
        let chunk_bytes = if is_regular { first.size as u32 } else { layout.chunk_bytes };
        let file = self.add_nameless(Layout { chunk_bytes, ..layout });

        let chunks = parts.iter().flat_map(|(_, id)| self.slots_of(*id, 0));
        let extents = chunks.map(|(_, source)| Extent {
            source,
            offset: 0,
            length: self.chunks[&source].length,
        });
        self.fill_with(file, extents.collect());
        self.end_upload(&self.upload_name(key, upload).expect("the upload was checked"));
        file
    }

    pub(super) fn describe_upload(
        &self,
        key: &Key,
        id: u64,
        with_parts: bool,
    ) -> Result<ObjectAnswer, InodeError> {
        let upload = self.uploads.open[&self.upload_name(key, id)?].clone();
        let parts = self.parts_of(id).take_while(|_| with_parts).map(|(number, id)| {
            let inode = &self.inodes[&id];
            let attributes = self.attributes(id);
            Part { number, id, size: inode.size, modified_ms: inode.modified_ms, attributes }
        });
        Ok(ObjectAnswer::Upload(upload, parts.collect()))
    }

    pub(super) fn list_uploads(&self, bucket: InodeId, page: &Page, after_id: u64) -> ObjectAnswer {
        let mut next = (bucket, page.after.clone(), after_id).max((bucket, page.prefix.clone(), 0));
        let mut entries: Vec<(String, _)> = Vec::new();
        loop {
            let bounds = (core::ops::Bound::Excluded(&next), core::ops::Bound::Unbounded);
            let found = self.uploads.open.range::<_, UploadName>(bounds).next();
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
}
