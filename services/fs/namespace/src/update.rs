//! The attributes that only some inodes have, and changes to the attributes and length of an inode.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::inode::{InodeError, Kind, MAX_ATTRIBUTES_BYTES, Stat, Time, Update};
use crate::objects::{CHECKSUMS, ETAG};
use crate::tree::Inode;
use crate::{Access, Error, InodeId, Layout, Namespace};

/// The setuid and setgid bits, which [`Access::mode`] cannot hold.
const SET_ID_BITS: u16 = 0o6000;

/// The part of an inode that only an [`Op`](crate::inode::Op) sets. Other inodes have no such row.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Details {
    /// The type, unless the inode is a regular file or a directory.
    pub(crate) special: Option<Box<Kind>>,
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
    set_id_bits: u16,
    /// The number of names beyond the first, including those in deleted directories.
    pub(crate) further_links: u32,
    pub(crate) created_ms: u64,
    pub(crate) changed_ms: u64,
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
    match attributes.keys().any(is_bad) {
        true => Err(Error::Malformed.into()),
        false if bytes > MAX_ATTRIBUTES_BYTES => Err(InodeError::TooLarge),
        false => Ok(()),
    }
}

impl Details {
    pub(crate) fn attribute(&self, name: &str) -> Option<&Bytes> {
        let attributes = self.attributes.as_deref()?;
        let index = attributes.binary_search_by(|(other, _)| other.as_str().cmp(name)).ok()?;
        Some(&attributes[index].1)
    }

    /// Whether the inode has neither numeric owners nor special bits nor extended attributes.
    pub(crate) fn is_bare(&self) -> bool {
        (self.uid, self.gid, self.set_id_bits) == (None, None, 0) && self.attributes.is_none()
    }

    /// The memory of the link's target and the extended attributes.
    pub(crate) fn heap_bytes(&self) -> usize {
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

impl Namespace {
    pub(crate) fn stat(&self, id: InodeId) -> Stat {
        let (inode, none) = (&self.inodes[&id], Details::default());
        let details = self.details.get(&id);
        let changed_ms = details.map_or(inode.modified_ms, |details| details.changed_ms);
        let details = details.unwrap_or(&none);
        let exact = |time: Option<Time>, time_ms| {
            time.filter(|time| time.to_ms() == time_ms).unwrap_or(Time::from_ms(time_ms))
        };
        let links = match inode.is_directory() {
            _ if !self.is_linked(id) => 0,
            true => 2 + self.subdirectories.get(&id).unwrap_or(&0),
            false => 1 + details.further_links,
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

    /// The details of an inode that is being changed.
    pub(crate) fn change_details(&mut self, id: InodeId) -> &mut Details {
        let details = self.details.entry(id).or_default();
        details.changed_ms = self.counters.now_ms;
        details
    }

    pub(crate) fn update(&mut self, id: InodeId, update: Update) -> Result<(), InodeError> {
        let &Inode { layout, size, .. } = self.inodes[&id].writable()?;
        update.check(&self.kind(id), layout)?;
        if let (Some(layout), Some(contents)) = (layout, &update.contents) {
            if size > 0 {
                return Err(InodeError::NoRoom);
            }
            self.check_contents(layout, contents)?;
            self.check_length(id, contents.len() as u64)?;
        }
        update.size.map(|size| self.check_length(id, size)).transpose()?;
        self.keep_folder(id);
        self.apply_update(id, update);
        Ok(())
    }

    /// Applies an update that has been checked.
    pub(crate) fn apply_update(&mut self, id: InodeId, update: Update) {
        let Update { mode, owner, group, size, accessed, modified, contents } = update;
        if let Some(layout) = self.inodes[&id].layout {
            contents.into_iter().for_each(|contents| self.log_contents(id, layout, contents));
            size.into_iter().for_each(|size| self.resize(id, layout, size));
        }
        let mut access = Access::clone(&self.inodes[&id].access);
        let details = self.change_details(id);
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
    pub(crate) fn follow_access(&mut self, id: InodeId, access: &Access) {
        if !self.details.contains_key(&id) {
            return;
        }
        let old = self.inodes[&id].access.clone();
        let details = self.change_details(id);
        details.uid = details.uid.filter(|_| old.owner == access.owner);
        details.gid = details.gid.filter(|_| old.group == access.group);
        if (&old.owner, &old.group, old.mode) != (&access.owner, &access.group, access.mode) {
            details.set_id_bits = 0;
        }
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
        self.replace_attributes(id, attributes);
        Ok(())
    }

    /// Sets all attributes, which have been checked.
    pub(crate) fn replace_attributes(&mut self, id: InodeId, attributes: BTreeMap<String, Bytes>) {
        let mut details = self.change_details(id).clone();
        details.attributes = (!attributes.is_empty()).then(|| attributes.into_iter().collect());
        self.put_details(id, details);
        self.follow_quota(id);
    }

    /// Removes the attributes that describe contents which have now changed.
    pub(crate) fn drop_digests(&mut self, file: InodeId) {
        let details = self.details.get(&file).filter(|_| self.has_objects);
        if details.is_some_and(|details| details.attribute(ETAG).is_some()) {
            let mut attributes = self.attributes(file);
            attributes.retain(|name, _| name != ETAG && name != CHECKSUMS);
            self.replace_attributes(file, attributes);
        }
    }

    /// Gives a new inode the numeric owners and the setuid and setgid bits of another.
    pub(crate) fn copy_owners(&mut self, from: InodeId, to: InodeId) {
        let Some(&Details { uid, gid, set_id_bits, .. }) = self.details.get(&from) else { return };
        let details = self.change_details(to);
        *details = Details { uid, gid, set_id_bits, ..details.clone() };
    }
}
