//! The objects that have no key yet: drafts, and multipart uploads with their parts. Drafts and parts
//! are files without a name, and the caller frees those that these methods return.
//!
//! 1. Every part belongs to an upload that is open.
//! 2. A file is a draft, or one part, or neither.
//! 3. The memory follows from the uploads.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Unbounded};

use imbl::OrdMap;

use crate::InodeId;
use crate::inode::InodeError;
use crate::objects::Upload;

const MAX_UPLOADS: usize = 100_000;
/// The bucket, key and id of an upload.
pub(crate) type UploadName = (InodeId, String, u64);

#[derive(Clone, Default)]
pub(crate) struct Objects {
    /// Files that are being written, each with the uptime at which it is freed.
    drafts: OrdMap<InodeId, u64>,
    uploads: OrdMap<UploadName, Upload>,
    /// By upload and number.
    parts: OrdMap<(u64, u16), InodeId>,
    /// The length of all parts, for each bucket that has any. Methods get a part's from `size_of`.
    part_bytes: OrdMap<InodeId, u64>,
    heap_bytes: usize,
}

fn heap_bytes(name: &UploadName, upload: &Upload) -> usize {
    let attributes = upload.attributes.iter().map(|(name, value)| name.len() + value.len());
    (1 << 10) + name.1.len() + attributes.sum::<usize>()
}

impl Objects {
    pub(crate) fn drafts(&self) -> impl Iterator<Item = (&InodeId, &u64)> {
        self.drafts.iter()
    }

    pub(crate) fn is_draft(&self, id: InodeId) -> bool {
        self.drafts.contains_key(&id)
    }

    /// Makes a file a draft until this uptime, or extends it.
    pub(crate) fn keep_draft(&mut self, id: InodeId, until_ms: u64) {
        self.drafts.insert(id, until_ms);
    }

    /// Returns whether the file was a draft.
    pub(crate) fn take_draft(&mut self, id: InodeId) -> bool {
        self.drafts.remove(&id).is_some()
    }

    pub(crate) fn expired_drafts(&self, uptime_ms: u64) -> Vec<InodeId> {
        self.drafts().filter(|(_, until_ms)| uptime_ms > **until_ms).map(|(id, _)| *id).collect()
    }

    pub(crate) fn uploads(&self) -> impl Iterator<Item = (&UploadName, &Upload)> {
        self.uploads.iter()
    }

    pub(crate) fn upload_count(&self) -> usize {
        self.uploads.len()
    }

    pub(crate) fn upload(&self, name: &UploadName) -> Result<&Upload, InodeError> {
        self.uploads.get(name).ok_or(InodeError::NoUpload)
    }

    pub(crate) fn upload_after(&self, name: &UploadName) -> Option<(&UploadName, &Upload)> {
        self.uploads.range::<_, UploadName>((Excluded(name), Unbounded)).next()
    }

    pub(crate) fn first_upload_of(&self, bucket: InodeId) -> Option<UploadName> {
        let (name, _) = self.uploads.get_next(&(bucket, String::new(), 0))?;
        (name.0 == bucket).then(|| name.clone())
    }

    pub(crate) fn check_room(&self) -> Result<(), InodeError> {
        if self.uploads.len() < MAX_UPLOADS { Ok(()) } else { Err(InodeError::TooManyUploads) }
    }

    pub(crate) fn add_upload(
        &mut self,
        name: UploadName,
        upload: Upload,
        size_of: impl Fn(InodeId) -> u64,
    ) {
        self.heap_bytes += heap_bytes(&name, &upload);
        // A checkpoint has the parts before their upload.
        let sizes = self.parts_of(upload.id).map(|(_, id)| size_of(id));
        self.count(name.0, sizes.fold(0, u64::saturating_add), 0);
        self.uploads.insert(name, upload);
    }

    /// Ends an upload that is open, and returns its parts.
    pub(crate) fn end_upload(
        &mut self,
        name: &UploadName,
        size_of: impl Fn(InodeId) -> u64,
    ) -> Vec<(u16, InodeId)> {
        let upload = self.uploads.remove(name).expect("the upload was looked up before");
        self.heap_bytes -= heap_bytes(name, &upload);
        let parts: Vec<_> = self.parts_of(upload.id).collect();
        for &(number, id) in &parts {
            self.parts.remove(&(upload.id, number));
            self.count(name.0, 0, size_of(id));
        }
        parts
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = (&(u64, u16), &InodeId)> {
        self.parts.iter()
    }

    pub(crate) fn part_count(&self) -> usize {
        self.parts.len()
    }

    pub(crate) fn part(&self, upload: u64, number: u16) -> Option<InodeId> {
        self.parts.get(&(upload, number)).copied()
    }

    pub(crate) fn parts_of(&self, upload: u64) -> impl Iterator<Item = (u16, InodeId)> {
        let parts = self.parts.range((upload, 0)..=(upload, u16::MAX));
        parts.map(|((_, number), id)| (*number, *id))
    }

    /// The parts of the uploads whose keys begin with `prefix`.
    pub(crate) fn parts_within(
        &self,
        bucket: InodeId,
        prefix: String,
    ) -> impl Iterator<Item = InodeId> {
        let uploads = self.uploads.range((bucket, prefix.clone(), 0)..);
        uploads
            .take_while(move |(name, _)| name.0 == bucket && name.1.starts_with(&prefix))
            .flat_map(|(_, upload)| self.parts_of(upload.id).map(|(_, id)| id))
    }

    /// The buckets whose parts have any bytes, each with their sum.
    pub(crate) fn part_bytes(&self) -> impl Iterator<Item = (InodeId, u64)> {
        self.part_bytes.iter().map(|(bucket, bytes)| (*bucket, *bytes))
    }

    /// Makes a draft a part of an open upload. Returns the part that had this number.
    pub(crate) fn put_part(
        &mut self,
        name: &UploadName,
        number: u16,
        draft: InodeId,
        size_of: impl Fn(InodeId) -> u64,
    ) -> Option<InodeId> {
        let (bucket, _, upload) = *name;
        self.drafts.remove(&draft);
        let replaced = self.parts.insert((upload, number), draft);
        self.count(bucket, size_of(draft), replaced.map_or(0, size_of));
        replaced
    }

    fn count(&mut self, bucket: InodeId, added_bytes: u64, removed_bytes: u64) {
        let before = self.part_bytes.remove(&bucket).unwrap_or(0);
        let after = before.saturating_add(added_bytes).saturating_sub(removed_bytes);
        self.part_bytes.extend((after > 0).then_some((bucket, after)));
    }

    pub(crate) fn restore_part(&mut self, name: (u64, u16), id: InodeId) {
        self.parts.insert(name, id);
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.heap_bytes
    }

    pub(crate) fn assert_invariants(&self) {
        let of_uploads = self.uploads.values().flat_map(|upload| self.parts_of(upload.id));
        let files: BTreeSet<InodeId> = of_uploads.map(|(_, id)| id).collect();
        assert_eq!(files.len(), self.parts.len());
        assert!(files.into_iter().all(|id| !self.is_draft(id)));
        let sizes = self.uploads().map(|(name, upload)| heap_bytes(name, upload));
        assert_eq!(sizes.sum::<usize>(), self.heap_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_replaces_its_namesake_and_ends_with_its_upload() {
        let mut objects = Objects::default();
        let name = (InodeId(2), String::from("key"), 3);
        let size_of = |id: InodeId| id.0;
        let upload = Upload { id: 3, owner: "ann".into(), started_ms: 0, attributes: [].into() };
        objects.add_upload(name.clone(), upload, size_of);
        for (draft, replaced) in [(InodeId(10), None), (InodeId(20), Some(InodeId(10)))] {
            objects.keep_draft(draft, 0);
            assert_eq!(objects.put_part(&name, 1, draft, size_of), replaced);
            assert!(objects.part_bytes().eq([(name.0, draft.0)]));
            objects.assert_invariants();
        }

        assert_eq!(objects.end_upload(&name, size_of), [(1, InodeId(20))]);
        assert_eq!((objects.part_bytes().count(), objects.memory_bytes()), (0, 0));
    }
}
