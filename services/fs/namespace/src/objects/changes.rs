//! Changes buckets, drafts, uploads and objects. Each change checks all that can fail before it touches anything.
//!
//! Next: `../tables/chunks/logged.rs` keeps small contents, and `folders.rs` gives the object its name. The result
//! of a put returns through `server/src/master.rs` to `Gateway::commit` in `s3/src/write.rs`.

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::BitAnd;

use super::keys::{escape, is_plain, split};
use super::{
    Attributes, Body, Condition, DRAFT_MS, Key, ObjectOp, Put, SOURCE_MODE, Upload, lookup, uploads,
};
use crate::chunks::Rules;
use crate::features::Feature;
use crate::inode::{InodeError, Kind};
use crate::quotas::Amount;
use crate::tables::{Extent, Inode, Remover, check_attributes};
use crate::{Access, Error, InodeId, Layout, Namespace, Path};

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
                    self.tree.hide(folder);
                }
            }
            ObjectOp::SetAttribute(key, name, value) => {
                let found = lookup::find_object(
                    &self.tree,
                    lookup::bucket(&self.tree, &key.bucket)?,
                    &key.name,
                );
                self.tree.set_attribute(
                    found.ok_or(Error::NotFound)?,
                    name,
                    value,
                    None,
                    &self.context,
                )?;
            }
            ObjectOp::BeginUpload(key, owner, attributes) => {
                self.begin_upload(key, owner, attributes)?;
            }
            ObjectOp::PutPart(key, upload, number, draft, attributes) => {
                self.put_part(&key, upload, number, draft, attributes)?;
            }
            ObjectOp::AbortUpload(key, upload) => {
                let name = uploads::find(&self.tree, &self.objects, &key, upload)?;
                self.end_upload(&name);
            }
        }
        Ok(Vec::new())
    }

    fn make_bucket(&mut self, path: &Path, owner: &str, attributes: Attributes) -> Changed {
        check_attributes(&attributes)?;
        if self.tree.find(path).is_some() {
            return Err(Error::Exists.into());
        }
        self.limits().check_quota_at(path, Amount::FILE)?;
        let id = self.tree.make_directory(path, Access::new(owner, 0o755), &mut self.context)?;
        self.tree.replace_attributes(id, attributes, &self.context);
        Ok(vec![id])
    }

    fn remove_bucket(&mut self, path: &Path) -> Result<(), InodeError> {
        let bucket = lookup::bucket(&self.tree, path)?;
        let entry = self.tree.entry_name(path)?;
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
        self.tree.check_room()?;
        if let Some((key, size)) = intent {
            self.limits().check_put(&key, size)?;
        }
        let id = self.tree.add_nameless(layout, &mut self.context);
        self.objects.keep_draft(id, self.context.uptime_ms() + DRAFT_MS);
        Ok(vec![id])
    }

    pub(crate) fn draft(&self, id: InodeId) -> Result<&Inode, InodeError> {
        if self.objects.is_draft(id) { Ok(&self.tree[id]) } else { Err(InodeError::Stale) }
    }

    fn begin_upload(
        &mut self,
        key: Key,
        owner: String,
        attributes: Attributes,
    ) -> Result<(), InodeError> {
        let (bucket, _) = self.limits().check_put(&key, 0)?;
        Access::new(&owner, 0).check()?;
        check_attributes(&attributes)?;
        self.objects.check_room()?;
        let id = self.context.next_number();
        let upload = Upload { id, owner, started_ms: self.context.now_ms(), attributes };
        self.objects.add_upload((bucket, key.name, id), upload, |id| self.tree.size_of(id));
        Ok(())
    }

    fn put_part(
        &mut self,
        key: &Key,
        upload: u64,
        number: u16,
        draft: InodeId,
        attributes: Attributes,
    ) -> Result<(), InodeError> {
        let name = uploads::find(&self.tree, &self.objects, key, upload)?;
        check_attributes(&attributes)?;
        let size = self.draft(draft)?.size;
        // The sum reads every part, and only a quota needs it.
        if self.tree.has_quotas() {
            let others = self.objects.parts_of(upload).filter(|(other, _)| *other != number);
            self.limits()
                .check_put(key, others.map(|(_, id)| self.tree[id].size).sum::<u64>() + size)?;
        }

        self.leases.revoke_file(draft);
        self.tree.replace_attributes(draft, attributes, &self.context);
        let replaced = self.objects.put_part(&name, number, draft, |id| self.tree.size_of(id));
        if let Some(replaced) = replaced {
            self.free(replaced);
        }
        Ok(())
    }

    /// Makes a file without a name from parts that were checked, and ends their upload.
    fn join_parts(&mut self, key: &Key, upload: u64, parts: &[(u16, InodeId)]) -> InodeId {
        let layout = uploads::joined_layout(&self.tree, parts);
        let file = self.tree.add_nameless(layout, &mut self.context);

        let chunks = parts.iter().flat_map(|(_, id)| self.chunks.slots_of(*id, 0));
        let extents = chunks.map(|(_, source)| Extent {
            source,
            offset: 0,
            length: self.chunks[source].length,
        });
        self.chunks.fill_with(file, layout, extents.collect(), &mut self.context);

        let name = uploads::find(&self.tree, &self.objects, key, upload);
        self.end_upload(&name.expect("the upload was checked"));
        file
    }

    fn check_conditions(
        &self,
        key: &Key,
        object: Option<InodeId>,
        conditions: &[Condition],
    ) -> Result<(), InodeError> {
        let object = object.filter(|id| !self.tree.is_hidden(*id));
        for condition in conditions {
            let holds = match (condition, object) {
                (Condition::Absent | Condition::Lacks(_), None) => true,
                (_, None) => return Err(Error::NotFound.into()),
                (Condition::Exists, Some(_)) => true,
                (Condition::Absent, Some(_)) => false,
                (Condition::Has(etag), Some(id)) => lookup::etag(&self.tree, id) == *etag,
                (Condition::Lacks(etag), Some(id)) => lookup::etag(&self.tree, id) != *etag,
                (Condition::Size(size), Some(id)) => self.tree[id].size == *size,
                (Condition::ModifiedAt(time_s), Some(id)) => {
                    self.tree[id].modified_ms / 1_000 == *time_s
                }
                (Condition::StoredBy(time_ms), Some(id)) => {
                    self.tree.stored_ms(id, lookup::arrival_above(&self.tree, key), &self.context)
                        <= *time_ms
                }
            };
            if !holds && self.rules().put_checks_its_condition() {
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
                let inode = self.tree.get(*id).ok_or(InodeError::Stale)?;
                let is_same =
                    self.tree.kind(*id) == Kind::File && lookup::etag(&self.tree, *id) == *etag;
                if is_same { Ok(inode.size) } else { Err(InodeError::Stale) }
            }
            Body::Parts(upload, parts) => {
                uploads::check_parts(&self.tree, &self.objects, key, *upload, parts)
            }
        }
    }

    /// Makes a file without a name from contents that were checked. The caller sets its size.
    fn take_body(&mut self, key: &Key, body: Body) -> InodeId {
        match body {
            Body::Bytes(layout, bytes) => {
                let id = self.tree.add_nameless(layout, &mut self.context);
                if !bytes.is_empty() {
                    self.log_contents(id, layout, bytes);
                }
                id
            }
            Body::Draft(id) => {
                // From here on, the file neither expires nor can be discarded.
                let was_draft = self.objects.take_draft(id);
                assert!(was_draft, "`check_body` has found the draft");
                // A late write of the draft's writer must not change the object.
                self.leases.revoke_file(id);
                id
            }
            Body::Copy(original, _) => {
                let layout = self.tree[original].layout.expect("the original is a file");
                let id = self.tree.add_nameless(layout, &mut self.context);
                self.share_chunks(original, id);

                id
            }
            Body::Parts(upload, parts) => self.join_parts(key, upload, &parts),
        }
    }

    /// The rights that all sources of the contents grant.
    fn source_mode(&self, body: &Body) -> u16 {
        let of_part = |(_, id): &(u16, InodeId)| {
            let stored = self.tree.attribute(*id, SOURCE_MODE)?;
            Some(u16::from_le_bytes(stored[..].try_into().ok()?))
        };
        match body {
            // `check_body` refuses a missing source.
            Body::Copy(id, _) => self.tree.get(*id).map_or(0, |source| source.access.mode),
            Body::Parts(_, parts) => {
                parts.iter().filter_map(of_part).fold(u16::MAX, BitAnd::bitand)
            }
            Body::Bytes(..) | Body::Draft(_) => u16::MAX,
        }
    }

    /// The object gets no right outside `allowed_mode`.
    fn put(&mut self, put: Put, allowed_mode: u16) -> Changed {
        let Put { key, body, owner, attributes, conditions } = put;
        lookup::bucket(&self.tree, &key.bucket)?;
        let mut access = Access::new(&owner, 0o644);
        access.check()?;
        check_attributes(&attributes)?;
        let size = self.check_body(&key, &body)?;
        let (bucket, old) = self.limits().check_put(&key, size)?;
        self.check_conditions(&key, old, &conditions)?;

        // New contents must not open a file to other users, or lock out its owner.
        let replaced = old.filter(|old| {
            self.context.has(Feature::Inheritance) && !self.tree[*old].is_directory()
        });
        let kept_access = replaced.map(|old| Access::clone(&self.tree[old].access));
        let kept_ids = replaced.and_then(|old| self.tree.owner_ids(old));
        let was_private = old.is_some_and(|old| self.tree.is_private(old, &self.context));

        // Nothing can fail from here on. The old object goes and the new one comes in one entry, so
        // a reader sees one or the other.
        let id = self.take_body(&key, body);
        let (names, last) = split(&key.name);
        let directory = self.make_way(bucket, &names, &owner);
        self.remove_files(directory, last, Remover::Replacement);

        access.group.clone_from(&self.tree[directory].access.group);
        let mut access = kept_access.unwrap_or(access);
        access.mode &= allowed_mode;
        self.tree.make_object(id, size, access, kept_ids, &self.context);

        self.tree.replace_attributes(id, attributes, &self.context);
        if was_private {
            self.tree.keep_private(id, &self.context);
        }
        self.link_object(directory, last, id, &owner);
        Ok(vec![id, bucket])
    }

    /// Removes the files that have this segment as their key. Returns the deepest directory on the
    /// way to them.
    fn remove_files(&mut self, directory: InodeId, segment: &str, remover: Remover) -> InodeId {
        let mut names = escape(segment, "");
        let last = names.pop().expect("every segment has a name");
        let inner = lookup::follow(&self.tree, directory, &names)
            .filter(|id| self.tree[*id].is_directory());
        let plain = is_plain(segment).then_some((directory, segment));
        for entry in plain.into_iter().chain(inner.map(|inner| (inner, last.as_str()))) {
            if let Some(id) = self.tree.lookup(entry).filter(|id| self.tree.kind(*id) == Kind::File)
            {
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
        let (way, Some(old)) = lookup::check_key(&self.tree, key)? else { return Ok(None) };
        self.check_conditions(key, Some(old), conditions)?;
        let directory = *way.last().expect("the way begins at the bucket");
        let last = split(&key.name).1;
        let deepest = self.remove_files(directory, last, Remover::Object);
        // A lifecycle rule expires only the empty object that marks a folder, and not the folder.
        let is_expiry = conditions.iter().any(|asked| matches!(asked, Condition::StoredBy(_)));
        Ok(self.prune(way[0], deepest, (last.is_empty() && !is_expiry).then_some(directory)))
    }
}
