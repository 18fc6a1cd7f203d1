//! Counts the amounts below each directory that has a [quota](crate::quotas).

use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::{Context, EntryName, Tree};
use crate::features::Feature;
use crate::quotas::{Amount, QUOTA, Quota};
use crate::{InodeId, SNAPSHOTS};

impl Tree {
    /// The quota of a directory itself.
    pub(crate) fn quota(&self, directory: InodeId) -> Option<Quota> {
        self.quotas.get(&directory).copied()
    }

    pub(crate) fn quotas(&self) -> impl Iterator<Item = (InodeId, Quota)> {
        self.quotas.iter().map(|(id, quota)| (*id, *quota))
    }

    pub(crate) fn has_quotas(&self) -> bool {
        !self.quotas.is_empty()
    }

    /// The directories whose quota covers the entries of this one.
    pub(crate) fn quotas_over(&self, directory: InodeId) -> Vec<InodeId> {
        if self.quotas.is_empty() {
            return Vec::new();
        }
        // Snapshots do not count for the directories above them.
        let mut has_ended = false;
        let counted = self
            .ancestors(directory)
            .take_while(|id| !core::mem::replace(&mut has_ended, self.holds_snapshots(*id)));
        counted.filter(|id| self.quotas.contains_key(id)).collect()
    }

    /// The directories whose quota covers an inode, once for each name. A directory has its own too.
    pub(crate) fn quotas_of(&self, id: InodeId) -> Vec<InodeId> {
        if self.quotas.is_empty() || self[id].is_directory() {
            return self.quotas_over(id);
        }
        self.directories_of(id).flat_map(|(above, _)| self.quotas_over(above)).collect()
    }

    pub(crate) fn amount_of(&self, id: InodeId) -> Amount {
        let inode = &self.inodes[&id];
        Amount { bytes: if inode.is_directory() { 0 } else { inode.size }, files: 1 }
    }

    pub(crate) fn tree_amount(&self, root: InodeId) -> Amount {
        self.walk(root)
            .map(|(id, _)| self.amount_of(id))
            .fold(Amount::default(), Amount::wrapping_add)
    }

    /// Moves a name.
    pub(crate) fn relink(
        &mut self,
        old: EntryName<'_>,
        new: EntryName<'_>,
        id: InodeId,
        context: &Context,
    ) {
        // Within the same quotas no amount changes, so a large tree need not be measured.
        let is_neutral = self.quotas_over(old.0) == self.quotas_over(new.0)
            && ![old.1, new.1].contains(&SNAPSHOTS);
        let set_aside = is_neutral.then(|| core::mem::take(&mut self.quotas));
        self.unlink(old, context);
        self.link(new, id, context);
        if let Some(quotas) = set_aside {
            self.quotas = quotas;
        }
    }

    /// Counts the amounts of all quotas, once they are enabled or the tree is restored.
    pub(crate) fn follow_all_quotas(&mut self, context: &Context) {
        let limited = self.details.keys().filter(|id| self.attribute(**id, QUOTA).is_some());
        let mut limited = Vec::from_iter(limited.copied());
        // An outer quota reuses the amounts of the inner ones, so that each entry is counted once.
        limited.sort_by_cached_key(|id| Reverse(self.ancestors(*id).count()));
        for id in limited {
            self.follow_quota(id, context);
        }
    }

    /// Brings a directory's quota in line with its attribute.
    pub(super) fn follow_quota(&mut self, id: InodeId, context: &Context) {
        let limit = self.attribute(id, QUOTA).and_then(|value| synod_codec::decode(value).ok());
        if let Some(limit) = limit
            && context.has(Feature::Quotas)
            && self[id].is_directory()
        {
            let used = self.quota(id).map_or_else(|| self.amount_below(id), |quota| quota.used);
            self.quotas.insert(id, Quota { limit, used });
        } else {
            self.quotas.remove(&id);
        }
    }

    /// Does not enter a directory that has a quota, since that knows its amount.
    fn amount_below(&self, root: InodeId) -> Amount {
        let mut total = Amount::default();
        let mut directories = vec![root];
        while let Some(directory) = directories.pop() {
            for (_, child) in self.visible(directory, "") {
                total = total.wrapping_add(self.amount_of(child));
                if let Some(quota) = self.quota(child) {
                    total = total.wrapping_add(quota.used);
                } else if self[child].is_directory() {
                    directories.push(child);
                }
            }
        }
        total
    }

    /// Counts the tree at an entry that was added, or takes away one that was removed.
    pub(super) fn count_entry(&mut self, entry: EntryName<'_>, root: InodeId, is_added: bool) {
        let quotas = self.quotas_over(entry.0);
        if !quotas.is_empty() && entry.1 != SNAPSHOTS {
            let amount = self.tree_amount(root);
            self.charge(quotas, if is_added { amount } else { amount.negated() });
        }
    }

    /// Counts the new length of a file, before it is set.
    pub(super) fn count_length(&mut self, file: InodeId, size: u64) {
        let bytes = size.wrapping_sub(self.inodes[&file].size);
        self.charge(self.quotas_of(file), Amount { bytes, files: 0 });
    }

    fn charge(&mut self, quotas: Vec<InodeId>, amount: Amount) {
        for id in quotas {
            let quota = &mut self.quotas[&id];
            quota.used = quota.used.wrapping_add(amount);
        }
    }
}
