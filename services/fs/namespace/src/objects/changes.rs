//! Changes buckets, drafts and objects. Each change checks all that can fail before it touches anything.
//!
//! Next: `../logged.rs` keeps small contents, and `folders.rs` gives the object its name. The result
//! of a put returns through `server/src/master.rs` to `Gateway::commit` in `s3/src/write.rs`.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::BitAnd;

use crate::chunks::Rules;

use super::keys::{escape, is_plain, split};
use super::{Attributes, Body, Condition, Key, MAX_KEY_BYTES, ObjectOp, Put, SOURCE_MODE};
use crate::inode::{InodeError, Kind};
use crate::quotas::Amount;
use crate::removals::Remover;
use crate::tree::Inode;
use crate::update::check_attributes;
use crate::{Access, Error, InodeId, Layout, Namespace, Path};

/// Time without a write after which a draft is freed, as after the crash of its writer.
const DRAFT_MS: u64 = 3_600_000;

type Changed = Result<Vec<InodeId>, InodeError>;

impl Namespace {
    pub(crate) fn change_objects(&mut self, op: ObjectOp) -> Changed {
        match op {
            ObjectOp::MakeBucket(path, owner, attributes) => {
                return self.make_bucket(&path, &owner, attributes);
            }
            ObjectOp::Draft(layout, intent) => return self.make_draft(layout, intent),
            ObjectOp::Put(put) => return self.put(*put, u16::MAX),
            ObjectOp::PutCopy(put) => {
                let allowed_mode = self.source_mode(&put.body) | 0o700;
                return self.put(*put, allowed_mode);
            }
            ObjectOp::RemoveBucket(path) => self.remove_bucket(&path)?,
            ObjectOp::Discard(id) => self.discard_draft(id),
            ObjectOp::Remove(key, conditions) => drop(self.remove_object(&key, &conditions)?),
            ObjectOp::RemoveAndHide(key, conditions) => {
                if let Some(folder) = self.remove_object(&key, &conditions)? {
                    self.hide(folder);
                }
            }
            ObjectOp::SetAttribute(key, name, value) => {
                let found = self.find_object(self.bucket(&key.bucket)?, &key.name);
                self.set_attribute(found.ok_or(Error::NotFound)?, name, value, None)?;
            }
            ObjectOp::BeginUpload(key, owner, attributes) => {
                self.begin_upload(key, owner, attributes)?;
            }
            ObjectOp::PutPart(key, upload, number, draft, attributes) => {
                self.put_part(&key, upload, number, draft, attributes)?;
            }
            ObjectOp::AbortUpload(key, upload) => {
                let name = self.upload_name(&key, upload)?;
                self.end_upload(&name);
            }
        }
        Ok(Vec::new())
    }

    fn make_bucket(&mut self, path: &Path, owner: &str, attributes: Attributes) -> Changed {
        check_attributes(&attributes)?;
        if self.find(path).is_some() {
            return Err(Error::Exists.into());
        }
        self.check_quota_at(path, Amount::FILE)?;
        let id = self.make_directory(path, Access::new(owner, 0o755))?;
        self.replace_attributes(id, attributes);
        Ok(vec![id])
    }

    fn remove_bucket(&mut self, path: &Path) -> Result<(), InodeError> {
        let bucket = self.bucket(path)?;
        let entry = self.entry_name(path)?;
        if !self.is_empty_bucket(bucket) {
            return Err(Error::NotEmpty.into());
        }
        // The trash keeps the bucket's settings, for the case that its objects are restored.
        self.end_uploads_of(bucket);
        self.remove_recorded(entry, bucket, Remover::Object);
        Ok(())
    }

    fn make_draft(&mut self, layout: Layout, intent: Option<(Key, u64)>) -> Changed {
        layout.check()?;
        self.check_room()?;
        if let Some((key, size)) = intent {
            self.check_put(&key, size)?;
        }
        let id = self.add_nameless(layout);
        self.drafts.insert(id, self.counters.uptime_ms + DRAFT_MS);
        Ok(vec![id])
    }

    pub(crate) fn add_nameless(&mut self, layout: Layout) -> InodeId {
        let id = InodeId(self.next_number());
        let access = self.intern(Access::new("synod", 0o644));
        self.put_inode(id, Inode::new(Some(layout), access, self.counters.now_ms));
        id
    }

    /// Postpones the end of a draft that is being written.
    pub(crate) fn extend_draft(&mut self, file: InodeId) {
        if self.drafts.contains_key(&file) {
            self.drafts.insert(file, self.counters.uptime_ms + DRAFT_MS);
        }
    }

    pub(crate) fn discard_draft(&mut self, id: InodeId) {
        if self.drafts.remove(&id).is_some() {
            self.free(id);
        }
    }

    pub(crate) fn expire_drafts(&mut self) {
        for (id, until_ms) in &self.drafts.clone() {
            if self.counters.uptime_ms > *until_ms {
                self.discard_draft(*id);
            }
        }
    }

    pub(super) fn draft(&self, id: InodeId) -> Result<&Inode, InodeError> {
        self.drafts.get(&id).map(|_| &self.inodes[&id]).ok_or(InodeError::Stale)
    }

    /// Checks that the key may be changed. Returns the inodes on the way to it, and its object.
    pub(crate) fn check_key(
        &self,
        key: &Key,
    ) -> Result<(Vec<InodeId>, Option<InodeId>), InodeError> {
        let bucket = self.bucket(&key.bucket)?;
        if !(1..=MAX_KEY_BYTES).contains(&key.name.len()) {
            return Err(Error::BadPath.into());
        }

        let way = self.way_to(key);
        assert_eq!(way.first(), Some(&bucket), "the way begins at the bucket");
        way.iter().try_for_each(|id| self.inodes[id].writable().map(drop))?;
        Ok((way, self.find_object(bucket, &key.name)))
    }

    /// Checks that the key can get an object of this size. Returns the bucket, and the present object.
    pub(super) fn check_put(
        &self,
        key: &Key,
        size: u64,
    ) -> Result<(InodeId, Option<InodeId>), InodeError> {
        let (way, old) = self.check_key(key)?;
        self.check_room()?;

        // Only the growth counts against a quota, so that a full bucket can replace an object.
        let nearest = way.iter().rfind(|id| self.inodes[*id].is_directory());
        let freed = old.map_or(Amount::default(), |old| self.amount_of(old));
        let added = Amount { bytes: size, files: 1 }.without(freed);
        self.check_object_quota(*nearest.expect("the bucket is a directory"), added)?;
        Ok((way[0], old))
    }

    fn check_conditions(
        &self,
        key: &Key,
        object: Option<InodeId>,
        conditions: &[Condition],
    ) -> Result<(), InodeError> {
        let object = object.filter(|id| !self.is_hidden(*id));
        for condition in conditions {
            let holds = match (condition, object) {
                (Condition::Absent | Condition::Lacks(_), None) => true,
                (_, None) => return Err(Error::NotFound.into()),
                (Condition::Exists, Some(_)) => true,
                (Condition::Absent, Some(_)) => false,
                (Condition::Has(etag), Some(id)) => self.etag(id) == *etag,
                (Condition::Lacks(etag), Some(id)) => self.etag(id) != *etag,
                (Condition::Size(size), Some(id)) => self.inodes[&id].size == *size,
                (Condition::ModifiedAt(time_s), Some(id)) => {
                    self.inodes[&id].modified_ms / 1_000 == *time_s
                }
                (Condition::StoredBy(time_ms), Some(id)) => {
                    self.stored_ms(id, self.arrival_above(key)) <= *time_ms
                }
            };
            if !holds && self.rules.put_checks_its_condition() {
                return Err(InodeError::ConditionFailed);
            }
        }
        Ok(())
    }

    /// Checks that the contents can be had, and returns their length.
    fn check_body(&self, key: &Key, body: &Body) -> Result<u64, InodeError> {
        match body {
            Body::Bytes(layout, bytes) => {
                layout.check()?;
                if !bytes.is_empty() {
                    self.check_contents(*layout, bytes)?;
                }
                Ok(bytes.len() as u64)
            }
            Body::Draft(id) => Ok(self.draft(*id)?.size),
            Body::Copy(id, etag) => {
                let inode = self.inodes.get(id).ok_or(InodeError::Stale)?;
                let is_same = self.kind(*id) == Kind::File && self.etag(*id) == *etag;
                if is_same { Ok(inode.size) } else { Err(InodeError::Stale) }
            }
            Body::Parts(upload, parts) => self.check_parts(key, *upload, parts),
        }
    }

    /// Makes a file without a name from contents that were checked.
    fn take_body(&mut self, key: &Key, body: Body) -> InodeId {
        match body {
            Body::Bytes(layout, bytes) => {
                let id = self.add_nameless(layout);
                if !bytes.is_empty() {
                    self.log_contents(id, layout, bytes);
                }
                id
            }
            Body::Draft(id) => {
                // From here on, the file neither expires nor can be discarded.
                let expiry_ms = self.drafts.remove(&id);
                assert!(expiry_ms.is_some(), "`check_body` has found the draft");
                // A late write of the draft's writer must not change the object.
                self.revoke_within(id, 0..=u32::MAX);
                id
            }
            Body::Copy(original, _) => {
                let Inode { layout, size, .. } = self.inodes[&original];
                let id = self.add_nameless(layout.expect("the original is a file"));
                self.share_chunks(original, id);
                self.inodes[&id].size = size;
                id
            }
            Body::Parts(upload, parts) => self.join_parts(key, upload, &parts),
        }
    }

    /// The rights that all sources of the contents grant.
    fn source_mode(&self, body: &Body) -> u16 {
        let of_part = |(_, id): &(u16, InodeId)| {
            let stored = self.details.get(id)?.attribute(SOURCE_MODE)?;
            Some(u16::from_le_bytes(stored[..].try_into().ok()?))
        };
        match body {
            // `check_body` refuses a missing source.
            Body::Copy(id, _) => self.inodes.get(id).map_or(0, |source| source.access.mode),
            Body::Parts(_, parts) => {
                parts.iter().filter_map(of_part).fold(u16::MAX, BitAnd::bitand)
            }
            Body::Bytes(..) | Body::Draft(_) => u16::MAX,
        }
    }

    /// The object gets no right outside `allowed_mode`.
    fn put(&mut self, put: Put, allowed_mode: u16) -> Changed {
        let Put { key, body, owner, attributes, conditions } = put;
        self.bucket(&key.bucket)?;
        let mut access = Access::new(&owner, 0o644);
        access.check()?;
        check_attributes(&attributes)?;
        let size = self.check_body(&key, &body)?;
        let (bucket, old) = self.check_put(&key, size)?;
        self.check_conditions(&key, old, &conditions)?;

        // New contents must not open a file to other users, or lock out its owner.
        let replaced = old.filter(|old| self.has_level_6 && !self.inodes[old].is_directory());
        let kept_access = replaced.map(|old| Access::clone(&self.inodes[&old].access));
        let kept_ids =
            replaced.and_then(|old| self.details.get(&old)).map(|old| (old.uid, old.gid));
        let was_private = self.is_private(old);

        // Nothing can fail from here on. The old object goes and the new one comes in one entry, so
        // a reader sees one or the other.
        let id = self.take_body(&key, body);
        let (names, last) = split(&key.name);
        let directory = self.make_way(bucket, &names, &owner);
        self.remove_files(directory, last, Remover::Replacement);

        let now_ms = self.counters.now_ms;
        access.group.clone_from(&self.inodes[&directory].access.group);
        let mut access = kept_access.unwrap_or(access);
        access.mode &= allowed_mode;
        let access = self.intern(access);
        let inode = Inode::new(self.inodes[&id].layout, access, now_ms);
        self.put_inode(id, Inode { size, ..inode });
        // The time of creation replaces the record of the draft's last write.
        self.arrivals.remove(&id);
        let details = self.change_details(id);
        details.created_ms = now_ms;
        if let Some((uid, gid)) = kept_ids {
            details.uid = uid;
            details.gid = gid;
        }

        self.replace_attributes(id, attributes);
        if was_private {
            self.keep_private(id);
        }
        self.link_object(directory, last, id, &owner);
        Ok(vec![id, bucket])
    }

    /// Removes the files that have this segment as their key. Returns the deepest directory on the
    /// way to them.
    fn remove_files(&mut self, directory: InodeId, segment: &str, remover: Remover) -> InodeId {
        let mut names = escape(segment, "");
        let last = names.pop().expect("every segment has a name");
        let inner = self.follow(directory, &names).filter(|id| self.inodes[id].is_directory());
        let plain = is_plain(segment).then_some((directory, segment));
        for entry in plain.into_iter().chain(inner.map(|inner| (inner, last.as_str()))) {
            if let Some(id) = self.lookup(entry).filter(|id| self.kind(*id) == Kind::File) {
                self.remove_recorded(entry, id, remover);
            }
        }
        inner.unwrap_or(directory)
    }

    /// Returns the folder that is left empty, if any.
    fn remove_object(
        &mut self,
        key: &Key,
        conditions: &[Condition],
    ) -> Result<Option<InodeId>, InodeError> {
        let (way, Some(old)) = self.check_key(key)? else { return Ok(None) };
        self.check_conditions(key, Some(old), conditions)?;
        let directory = *way.last().expect("the way begins at the bucket");
        let last = split(&key.name).1;
        let deepest = self.remove_files(directory, last, Remover::Object);
        // A lifecycle rule expires only the empty object that marks a folder, and not the folder.
        let is_expiry = conditions.iter().any(|asked| matches!(asked, Condition::StoredBy(_)));
        Ok(self.prune(way[0], deepest, (last.is_empty() && !is_expiry).then_some(directory)))
    }
}
