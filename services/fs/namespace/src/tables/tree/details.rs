//! The attributes that only some inodes have, and the indexes of S3's ACLs among them.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Context, Inode, Tree};
use crate::features::Feature;
use crate::inode::{InodeError, Kind, MAX_ATTRIBUTES_BYTES, Stat, Time, Update};
use crate::objects::inheritance::PRIVATE;
use crate::objects::public::is_granting;
use crate::objects::{ACL, CHECKSUMS, ETAG, WITHHELD, is_inherited};
use crate::{Access, Error, InodeId, Layout};

/// The setuid and setgid bits, which [`Access::mode`] cannot hold.
const SET_ID_BITS: u16 = 0o6000;

/// The part of an inode that only an [`Op`](crate::inode::Op) sets. Other inodes have no such row.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Details {
    /// The type, unless the inode is a regular file or a directory.
    special: Option<Box<Kind>>,
    uid: Option<u32>,
    gid: Option<u32>,
    set_id_bits: u16,
    /// The number of names beyond the first, including those in deleted directories.
    pub(super) further_links: u32,
    created_ms: u64,
    changed_ms: u64,
    /// The exact times. Each counts only while it agrees with the inode's milliseconds.
    accessed: Option<Time>,
    modified: Option<Time>,
    /// Sorted by name. A map would take 600 bytes for the one attribute that most objects have.
    attributes: Option<Arc<[(String, Bytes)]>>,
}

/// Checks the names and the size of all attributes of an inode.
pub(crate) fn check_attributes(attributes: &BTreeMap<String, Bytes>) -> Result<(), InodeError> {
    let is_bad = |name: &String| !(1..=255).contains(&name.len()) || name.contains('\0');
    let bytes: usize = attributes.iter().map(|(name, value)| name.len() + value.len()).sum();
    if attributes.keys().any(is_bad) {
        return Err(Error::Malformed.into());
    }
    if bytes > MAX_ATTRIBUTES_BYTES { Err(InodeError::TooLarge) } else { Ok(()) }
}

impl Details {
    fn attribute(&self, name: &str) -> Option<&Bytes> {
        let attributes = self.attributes.as_deref()?;
        let index = attributes.binary_search_by(|(other, _)| other.as_str().cmp(name)).ok()?;
        Some(&attributes[index].1)
    }

    fn is_private(&self) -> bool {
        self.attribute(ACL).is_some_and(|acl| acl == PRIVATE)
    }

    /// Whether the inode has neither numeric owners nor special bits nor extended attributes.
    pub(super) fn is_bare(&self) -> bool {
        (self.uid, self.gid, self.set_id_bits) == (None, None, 0) && self.attributes.is_none()
    }

    /// The memory of the link's target and the extended attributes.
    pub(super) fn heap_bytes(&self) -> usize {
        const ATTRIBUTE_BYTES: usize = 128;
        let target_bytes = match self.special.as_deref() {
            Some(Kind::Symlink(target)) => target.len(),
            _ => 0,
        };
        let attributes = self.attributes.as_deref().into_iter().flatten();
        let sizes = attributes.map(|(name, value)| ATTRIBUTE_BYTES + name.len() + value.len());
        target_bytes + sizes.sum::<usize>()
    }
}

impl Update {
    /// Checks all that does not depend on the state.
    pub(crate) fn check(&self, kind: &Kind, layout: Option<Layout>) -> Result<(), InodeError> {
        let mut names = [&self.owner, &self.group].into_iter().flatten();
        if self.mode > Some(0o7777) || names.any(|owner| owner.name.len() > 255) {
            return Err(Error::BadAccess.into());
        }
        if [self.accessed, self.modified].iter().flatten().any(|time| time.nanos >= 1_000_000_000) {
            return Err(Error::Malformed.into());
        }
        if self.size.is_none() && self.contents.is_none() {
            return Ok(());
        }
        let layout = layout.ok_or(Error::IsADirectory)?;
        match self.size {
            _ if *kind != Kind::File => Err(InodeError::WrongKind),
            Some(size) if size > u64::from(layout.chunk_bytes) << 32 => Err(InodeError::TooLarge),
            Some(_) | None => Ok(()),
        }
    }
}

impl Tree {
    pub(crate) fn details(&self) -> impl Iterator<Item = (&InodeId, &Details)> {
        self.details.iter()
    }

    /// The attributes of an inode. One that is not `is_linked` has no links.
    pub(crate) fn stat(&self, id: InodeId, is_linked: bool) -> Stat {
        let (inode, none) = (&self.inodes[&id], Details::default());
        let details = self.details.get(&id);
        let changed_ms = details.map_or(inode.modified_ms, |details| details.changed_ms);
        let details = details.unwrap_or(&none);
        let exact = |time: Option<Time>, time_ms| {
            time.filter(|time| time.to_ms() == time_ms).unwrap_or(Time::from_ms(time_ms))
        };
        let links = if !is_linked {
            0
        } else if inode.is_directory() {
            2 + self.subdirectory_count(id)
        } else {
            1 + details.further_links
        };
        Stat {
            status: self.status(id),
            kind: self.kind(id),
            uid: details.uid,
            gid: details.gid,
            mode: inode.access.mode | details.set_id_bits,
            links,
            accessed: exact(details.accessed, inode.accessed_ms),
            modified: exact(details.modified, inode.modified_ms),
            changed: Time::from_ms(changed_ms),
            has_attributes: details.attributes.is_some(),
            is_read_only: inode.is_read_only,
        }
    }

    pub(crate) fn kind(&self, id: InodeId) -> Kind {
        match self.details.get(&id).and_then(|details| details.special.as_deref()) {
            Some(kind) => kind.clone(),
            None if self.inodes[&id].is_directory() => Kind::Directory,
            None => Kind::File,
        }
    }

    pub(crate) fn further_links(&self, id: InodeId) -> u32 {
        self.details.get(&id).map_or(0, |details| details.further_links)
    }

    /// The time at which an operation has made the inode; 0 if a change by path has.
    pub(crate) fn created_ms(&self, id: InodeId) -> u64 {
        self.details.get(&id).map_or(0, |details| details.created_ms)
    }

    /// The time of the last change; 0 if no operation has changed the inode.
    pub(crate) fn changed_ms(&self, id: InodeId) -> u64 {
        self.details.get(&id).map_or(0, |details| details.changed_ms)
    }

    pub(crate) fn set_changed(&mut self, id: InodeId, changed_ms: u64) {
        self.details.entry(id).or_default().changed_ms = changed_ms;
    }

    /// The details of an inode that is being changed.
    pub(super) fn change_details(&mut self, id: InodeId, context: &Context) -> &mut Details {
        let details = self.details.entry(id).or_default();
        details.changed_ms = context.now_ms();
        details
    }

    /// Counts a name that a file has got beside its others.
    pub(crate) fn count_link(&mut self, file: InodeId, context: &Context) {
        self.change_details(file, context).further_links += 1;
    }

    /// Records the creation and the type of an inode that has just been added.
    pub(crate) fn set_kind(&mut self, id: InodeId, kind: Kind, context: &Context) {
        let details = self.change_details(id, context);
        details.created_ms = context.now_ms();
        details.special = (!matches!(kind, Kind::File | Kind::Directory)).then(|| Box::new(kind));
        self.heap_bytes += details.heap_bytes();
    }

    /// The numeric owner and group of an inode that has details.
    pub(crate) fn owner_ids(&self, id: InodeId) -> Option<(Option<u32>, Option<u32>)> {
        self.details.get(&id).map(|details| (details.uid, details.gid))
    }

    /// Makes a file without a name a new object, as if it had been created now.
    pub(crate) fn make_object(
        &mut self,
        id: InodeId,
        size: u64,
        access: Access,
        owner_ids: Option<(Option<u32>, Option<u32>)>,
        context: &Context,
    ) {
        let access = self.intern(access);
        self.put_inode(id, Inode { size, ..Inode::new(self[id].layout, access, context.now_ms()) });

        // The time of creation replaces the record of the draft's last write.
        self.arrivals.remove(&id);
        let details = self.change_details(id, context);
        details.created_ms = context.now_ms();
        if let Some(ids) = owner_ids {
            (details.uid, details.gid) = ids;
        }
    }

    /// Applies an update that has been checked, except for its size and contents.
    pub(crate) fn update(&mut self, id: InodeId, update: Update, context: &Context) {
        let Update { mode, owner, group, accessed, modified, .. } = update;
        let mut access = Access::clone(&self.inodes[&id].access);
        let details = self.change_details(id, context);
        if let Some(mode) = mode {
            (access.mode, details.set_id_bits) = (mode & !SET_ID_BITS, mode & SET_ID_BITS);
        }
        if let Some(owner) = owner {
            (access.owner, details.uid) = (owner.name, owner.id);
        }
        if let Some(group) = group {
            (access.group, details.gid) = (group.name, group.id);
        }
        details.accessed = accessed.or(details.accessed);
        details.modified = modified.or(details.modified);
        let access = self.intern(access);
        let inode = &mut self.inodes[&id];
        self.heap_bytes = self.heap_bytes + access.heap_bytes() - inode.access.heap_bytes();
        inode.access = access;
        inode.accessed_ms = accessed.map_or(inode.accessed_ms, Time::to_ms);
        inode.modified_ms = modified.map_or(inode.modified_ms, Time::to_ms);
    }

    /// Keeps the details in step with a change by path, after which the inode has this `access`.
    pub(super) fn follow_access(&mut self, id: InodeId, access: &Access, context: &Context) {
        if !self.details.contains_key(&id) {
            return;
        }
        let old = self.inodes[&id].access.clone();
        let details = self.change_details(id, context);
        if old.owner != access.owner {
            details.uid = None;
        }
        if old.group != access.group {
            details.gid = None;
        }
        if (&old.owner, &old.group, old.mode) != (&access.owner, &access.group, access.mode) {
            details.set_id_bits = 0;
        }
    }

    /// Gives a new inode the numeric owners and the setuid and setgid bits of another.
    pub(crate) fn copy_owners(&mut self, from: InodeId, to: InodeId, context: &Context) {
        let Some(&Details { uid, gid, set_id_bits, .. }) = self.details.get(&from) else { return };
        let details = self.change_details(to, context);
        *details = Details { uid, gid, set_id_bits, ..details.clone() };
    }

    pub(crate) fn attribute(&self, id: InodeId, name: &str) -> Option<&Bytes> {
        self.details.get(&id)?.attribute(name)
    }

    pub(crate) fn attributes(&self, id: InodeId) -> BTreeMap<String, Bytes> {
        let attributes = self.details.get(&id).and_then(|details| details.attributes.as_deref());
        attributes.unwrap_or_default().iter().cloned().collect()
    }

    pub(crate) fn set_attribute(
        &mut self,
        id: InodeId,
        name: String,
        value: Option<Bytes>,
        exists: Option<bool>,
        context: &Context,
    ) -> Result<(), InodeError> {
        self.inodes[&id].writable()?;
        if !(1..=255).contains(&name.len()) || name.contains('\0') {
            return Err(Error::Malformed.into());
        }
        let mut attributes = self.attributes(id);
        let old = match value {
            Some(value) => attributes.insert(name, value),
            None => attributes.remove(&name),
        };
        match (exists, old) {
            (Some(true), None) => return Err(InodeError::NoAttribute),
            (Some(false), Some(_)) => return Err(Error::Exists.into()),
            _ => check_attributes(&attributes)?,
        }
        self.replace_attributes(id, attributes, context);
        Ok(())
    }

    /// Sets all attributes, which have been checked.
    pub(crate) fn replace_attributes(
        &mut self,
        id: InodeId,
        attributes: BTreeMap<String, Bytes>,
        context: &Context,
    ) {
        let mut details = self.change_details(id, context).clone();
        details.attributes = (!attributes.is_empty()).then(|| attributes.into_iter().collect());
        self.put_details(id, details);
        self.follow_quota(id, context);
    }

    /// Removes the attributes that describe contents which have now changed.
    pub(super) fn drop_digests(&mut self, file: InodeId, context: &Context) {
        if context.has(Feature::Objects) && self.attribute(file, ETAG).is_some() {
            let mut attributes = self.attributes(file);
            attributes.retain(|name, _| name != ETAG && name != CHECKSUMS);
            self.replace_attributes(file, attributes, context);
        }
    }

    /// Removes the attributes that [are not inherited](is_inherited).
    pub(crate) fn drop_settings(&mut self, id: InodeId, context: &Context) {
        if !context.has(Feature::Inheritance) {
            return;
        }
        let is_directory = self.inodes[&id].is_directory();
        let mut attributes = self.attributes(id);
        let count = attributes.len();
        attributes.retain(|name, value| is_inherited(name, value, is_directory));
        if attributes.len() < count {
            self.replace_attributes(id, attributes, context);
        }
    }

    /// Like `drop_settings`, for a whole tree.
    pub(crate) fn drop_settings_below(&mut self, root: InodeId, context: &Context) {
        let has_details = |id: &InodeId| self.details.contains_key(id);
        for id in Vec::from_iter(self.walk(root).map(|(id, _)| id).filter(has_details)) {
            self.drop_settings(id, context);
        }
    }

    /// Whether a file that replaces this inode must be [kept private](Self::keep_private).
    pub(crate) fn is_private(&self, id: InodeId, context: &Context) -> bool {
        context.has(Feature::Inheritance) && self.details.get(&id).is_some_and(Details::is_private)
    }

    pub(crate) fn is_private_file(&self, id: InodeId) -> bool {
        self.details.get(&id).is_some_and(Details::is_private) && !self[id].is_directory()
    }

    pub(crate) fn has_private_file(&self, directory: InodeId) -> bool {
        self.indexes.private_files.get(directory) > 0
    }

    /// Gives a file the ACL `private`, unless it has an ACL of its own.
    pub(crate) fn keep_private(&mut self, id: InodeId, context: &Context) {
        let mut attributes = self.attributes(id);
        attributes.retain(|name, value| name != ACL || *value != WITHHELD);
        attributes.entry(String::from(ACL)).or_insert(Bytes::from_static(PRIVATE));
        self.replace_attributes(id, attributes, context);
    }

    /// Gives a file without an ACL the value [`WITHHELD`], or takes that value away.
    pub(crate) fn set_withheld(&mut self, id: InodeId, is_withheld: bool, context: &Context) {
        let acl = self.attribute(id, ACL);
        let changes =
            if is_withheld { acl.is_none() } else { acl.is_some_and(|acl| acl == WITHHELD) };
        if changes && context.has(Feature::Inheritance) && !self.inodes[&id].is_directory() {
            let mut attributes = self.attributes(id);
            attributes.remove(ACL);
            attributes.extend(is_withheld.then(|| (ACL.into(), WITHHELD.into())));
            self.replace_attributes(id, attributes, context);
        }
    }

    /// The newest `max` inodes with a public ACL, and the number of the others.
    pub(crate) fn published(&self, max: usize) -> (impl Iterator<Item = InodeId>, usize) {
        let published = &self.indexes.published;
        (published.iter().rev().take(max).copied(), published.len().saturating_sub(max))
    }

    /// Brings the set `published` in line with the value of an inode's attribute [`ACL`].
    pub(super) fn follow_acl(&mut self, id: InodeId, value: Option<&Bytes>) {
        if value.is_some_and(|value| is_granting(value)) {
            self.indexes.published.insert(id);
        } else if self.indexes.published.contains(&id) {
            self.indexes.published.remove(&id);
        }
    }

    pub(crate) fn restore_details(&mut self, id: InodeId, details: Details) {
        self.put_details(id, details);
    }

    /// Adds or replaces the details of an inode.
    pub(super) fn put_details(&mut self, id: InodeId, details: Details) {
        if details.is_private() != self.details.get(&id).is_some_and(Details::is_private) {
            for directory in Vec::from_iter(self.directories_of(id).map(|(directory, _)| directory))
            {
                self.indexes.private_files.count(directory, details.is_private());
            }
        }
        self.follow_acl(id, details.attribute(ACL));
        self.heap_bytes += details.heap_bytes();
        self.heap_bytes -= self.details.insert(id, details).map_or(0, |old| old.heap_bytes());
    }
}
