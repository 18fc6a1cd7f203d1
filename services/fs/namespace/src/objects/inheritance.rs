//! The facts that pass from one file to another, from feature level 6 on. Protection passes on.
//! Public access and lifecycle rules do not, because nobody has asked for them at the new place.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{ACL, PREFIX, TAGS};
use crate::{InodeId, Namespace};

/// The value of [`ACL`] that a private object passes on to its replacement.
pub(super) const PRIVATE: &[u8] = b"private";
/// The value of [`ACL`] on a file that may become a private object. It grants nothing, like `private`,
/// but does not pass to a replacement, and a rename can end it.
pub const WITHHELD: &[u8] = b"withheld";

/// Whether a duplicate of a file or directory gets this extended attribute.
#[must_use]
pub fn is_inherited(name: &str, value: &[u8], is_directory: bool) -> bool {
    match name {
        ACL => value == PRIVATE || value == WITHHELD,
        TAGS => true,
        // Any other setting of a bucket could publish or delete its objects.
        _ => !(is_directory && name.starts_with(PREFIX)),
    }
}

impl Namespace {
    /// Removes the attributes that [are not inherited](is_inherited).
    pub(crate) fn drop_settings(&mut self, id: InodeId) {
        if !self.has_level_6 {
            return;
        }
        let is_directory = self.inodes[&id].is_directory();
        let mut attributes = self.attributes(id);
        let count = attributes.len();
        attributes.retain(|name, value| is_inherited(name, value, is_directory));
        if attributes.len() < count {
            self.replace_attributes(id, attributes);
        }
    }

    /// Like `drop_settings`, for a whole tree.
    pub(crate) fn drop_settings_below(&mut self, root: InodeId) {
        let has_details = |id: &InodeId| self.details.contains_key(id);
        for id in Vec::from_iter(self.walk(root).map(|(id, _)| id).filter(has_details)) {
            self.drop_settings(id);
        }
    }

    /// Whether a file that replaces this inode must be [kept private](Self::keep_private).
    pub(crate) fn is_private(&self, id: Option<InodeId>) -> bool {
        let acl = id.and_then(|id| self.details.get(&id)?.attribute(ACL));
        self.has_level_6 && acl.is_some_and(|acl| acl == PRIVATE)
    }

    /// Gives a file the ACL `private`, unless it has an ACL of its own.
    pub(crate) fn keep_private(&mut self, id: InodeId) {
        let mut attributes = self.attributes(id);
        attributes.retain(|name, value| name != ACL || *value != WITHHELD);
        attributes.entry(String::from(ACL)).or_insert(Bytes::from_static(PRIVATE));
        self.replace_attributes(id, attributes);
    }
}
