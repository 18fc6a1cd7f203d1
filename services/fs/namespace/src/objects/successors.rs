//! Protects the files through which a program replaces a private object, from feature level 6 on.
//!
//! Editors and `rsync` write new contents under another name, or move the object away first. No call
//! announces that, so two rules infer it. Neither applies to S3's puts, or to a file with its own ACL.
//!
//! 1. A file is private if it takes a name that a private file has just left.
//! 2. A file beside a private one is [`WITHHELD`] while it looks like a temporary file.

use alloc::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::ACL;
use super::inheritance::{PRIVATE, WITHHELD};
use crate::removals::TEMPORARY_MS;
use crate::tree::EntryName;
use crate::update::Details;
use crate::{InodeId, Namespace};

/// Maximum number of remembered names. Beyond it, the oldest is forgotten.
const MAX_VACATED: usize = 100_000;
/// Maximum number of punctuation marks before the original's name, as in `.NAME.swp` or `~$NAME`.
const MAX_LEADING_MARKS: usize = 2;

/// A directory, and a name in it.
pub(crate) type Place = (InodeId, Arc<str>);

/// The places at which private files are, or have just been.
#[derive(Clone, Default)]
pub(crate) struct PrivateNames {
    /// The uptime at which a private file left each name.
    pub(crate) vacated: OrdMap<Place, u64>,
    /// Derived from `vacated`.
    by_age: OrdSet<(u64, Place)>,
    /// The number of private files in each directory that has any. Derived from the attributes.
    counts: OrdMap<InodeId, u32>,
}

impl PrivateNames {
    pub(crate) fn remember(&mut self, place: Place, uptime_ms: u64) {
        self.by_age.insert((uptime_ms, place.clone()));
        self.vacated.insert(place, uptime_ms);
    }

    fn forget(&mut self, place: Place) {
        if let Some(uptime_ms) = self.vacated.remove(&place) {
            self.by_age.remove(&(uptime_ms, place));
        }
    }

    pub(crate) fn expire(&mut self, uptime_ms: u64) {
        while let Some((left_ms, place)) = self.by_age.get_min().cloned()
            && (self.vacated.len() > MAX_VACATED || uptime_ms - left_ms > TEMPORARY_MS)
        {
            self.forget(place);
        }
    }

    fn is_vacated(&self, entry: EntryName<'_>) -> bool {
        !self.vacated.is_empty() && self.vacated.contains_key(&(entry.0, entry.1.into()))
    }

    fn count(&mut self, directory: InodeId, is_added: bool) {
        let count = self.counts.entry(directory).or_default();
        *count = if is_added { *count + 1 } else { *count - 1 };
        if *count == 0 {
            self.counts.remove(&directory);
        }
    }
}

fn has_private_acl(details: &Details) -> bool {
    details.attribute(ACL).is_some_and(|acl| acl == PRIVATE)
}

/// The names from which a program may have derived this one, by adding punctuation before them, or a
/// suffix that begins with punctuation.
fn originals(name: &str) -> impl Iterator<Item = &str> {
    let is_mark = |character: char| character.is_ascii_punctuation();
    let marks = name.chars().take(MAX_LEADING_MARKS).take_while(|first| is_mark(*first)).count();
    (0..=marks).flat_map(move |start| {
        let rest = &name[start..];
        rest.match_indices(is_mark).map(move |(end, _)| &rest[..end]).chain([rest])
    })
}

/// Whether a new file may come from `mkstemp`, which allows only the owner. `cp -p` and `tar` begin
/// with such a mode too, so an ordinary name with an extension is exempt.
fn is_scratch(name: &str, mode: u16) -> bool {
    let is_shared = mode & 0o077 != 0;
    !is_shared && (name.starts_with('.') || name.starts_with("tmp") || !name.contains('.'))
}

impl Namespace {
    fn is_private_file(&self, id: InodeId) -> bool {
        self.details.get(&id).is_some_and(has_private_acl) && !self.inodes[&id].is_directory()
    }

    /// Counts a name that is being added or removed.
    pub(crate) fn count_private_name(&mut self, directory: InodeId, id: InodeId, is_added: bool) {
        if self.is_private_file(id) {
            self.private_names.count(directory, is_added);
        }
    }

    /// Counts the names of an inode that is about to get these details.
    pub(crate) fn follow_privacy(&mut self, id: InodeId, details: &Details) {
        let is_private = has_private_acl(details);
        if is_private != self.details.get(&id).is_some_and(has_private_acl) {
            let directories = self.directories_of(id).map(|(directory, _)| directory);
            for directory in alloc::vec::Vec::from_iter(directories) {
                self.private_names.count(directory, is_private);
            }
        }
    }

    /// Records that a client other than S3 takes this name from an inode.
    pub(crate) fn vacate(&mut self, entry: EntryName<'_>, id: InodeId) {
        let place: Place = (entry.0, entry.1.into());
        self.private_names.forget(place.clone());
        if self.has_level_6 && self.is_private_file(id) {
            self.private_names.remember(place, self.counters.uptime_ms);
            self.private_names.expire(self.counters.uptime_ms);
        }
    }

    /// Applies the first rule to an inode that has just got this name.
    pub(crate) fn protect_successor(&mut self, entry: EntryName<'_>, id: InodeId) {
        if self.private_names.is_vacated(entry) && !self.inodes[&id].is_directory() {
            self.keep_private(id);
        }
    }

    /// Applies both rules to an inode that has just been made.
    pub(crate) fn protect_new(&mut self, entry: EntryName<'_>, id: InodeId) {
        let is_scratch = self.private_names.counts.contains_key(&entry.0)
            && is_scratch(entry.1, self.inodes[&id].access.mode);
        self.set_withheld(id, is_scratch || self.is_named_after_private(entry));
        self.protect_successor(entry, id);
    }

    /// Applies both rules to an inode that has just been renamed. The name alone decides now.
    pub(crate) fn protect_renamed(&mut self, entry: EntryName<'_>, id: InodeId) {
        self.set_withheld(id, self.is_named_after_private(entry));
        self.protect_successor(entry, id);
    }

    fn is_named_after_private(&self, entry: EntryName<'_>) -> bool {
        let (directory, name) = entry;
        let names = &self.private_names;
        let is_private = |original: &str| {
            names.is_vacated((directory, original))
                || self.lookup((directory, original)).is_some_and(|id| self.is_private_file(id))
        };
        // Most directories have no private file, and must not pay for the lookups.
        (names.counts.contains_key(&directory) || !names.vacated.is_empty())
            && originals(name).any(is_private)
    }

    fn set_withheld(&mut self, id: InodeId, is_withheld: bool) {
        let acl = self.details.get(&id).and_then(|details| details.attribute(ACL));
        let changes =
            if is_withheld { acl.is_none() } else { acl.is_some_and(|acl| acl == WITHHELD) };
        if changes && self.has_level_6 && !self.inodes[&id].is_directory() {
            let mut attributes = self.attributes(id);
            attributes.remove(ACL);
            attributes.extend(is_withheld.then(|| (ACL.into(), WITHHELD.into())));
            self.replace_attributes(id, attributes);
        }
    }
}
