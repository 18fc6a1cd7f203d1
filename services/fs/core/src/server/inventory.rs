//! The replicas that a chunk server has, and the damage that it reports to the master.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use synod_fs_namespace::chunks::Handle;
use synod_fs_namespace::{Heartbeat, Holdings, PAGE, Server};

/// The in-memory index of a chunk directory.
#[derive(Default)]
pub struct Inventory {
    pub(crate) present: BTreeSet<Handle>,
    /// Replicas that are reported until they are repaired or the master no longer lists them.
    pub(crate) damaged: BTreeSet<Handle>,
    pub(crate) unaccounted: BTreeSet<Handle>,
    /// The handle at which the next report of damage begins.
    report_from: Handle,
    /// Whether the audit has checked every replica that the master lists.
    pub(crate) is_audited: bool,
    /// Whether it had done so when the current round of reports began.
    is_round_audited: bool,
}

impl Inventory {
    /// The index of a directory that has files for these chunks.
    pub fn new(present: BTreeSet<Handle>) -> Self {
        Self { present, ..Self::default() }
    }

    /// The handles of the replicas from this one on, at most a [`PAGE`].
    pub fn page(&self, from: Handle) -> Vec<Handle> {
        self.present.range(from..).copied().take(PAGE).collect()
    }

    /// The number of replicas, and the number of those that are damaged, stale or missing.
    pub fn counts(&self) -> (usize, usize) {
        (self.present.len(), self.damaged.len())
    }

    /// The replicas that have a file, and are damaged or stale.
    pub fn damaged_files(&self) -> impl Iterator<Item = Handle> {
        self.damaged.intersection(&self.present).copied()
    }

    /// Marks the replicas that were damaged before a restart.
    pub fn recall_damage(&mut self, handles: &[Handle]) {
        self.damaged.extend(handles.iter().filter(|handle| self.present.contains(handle)));
    }

    /// The replicas that the audit has kept because the master has never issued their handles.
    pub fn unaccounted(&self) -> &BTreeSet<Handle> {
        &self.unaccounted
    }

    /// The next heartbeat of `server`. Each reports one page of the damaged replicas, in turn.
    pub fn heartbeat(&mut self, server: Server) -> Heartbeat {
        if self.report_from == Handle::default() {
            self.is_round_audited = self.is_audited;
        }
        let end = if self.is_round_audited { Handle(u64::MAX) } else { Heartbeat::UNAUDITED_END };

        let mut handles = self.damaged.range(self.report_from..).copied();
        let (damaged, next) = (handles.by_ref().take(PAGE).collect(), handles.next());
        let range = self.report_from..next.unwrap_or(end);
        self.report_from = next.unwrap_or_default();
        Heartbeat { server, range, damaged }
    }

    /// The replicas from `from` on that the master does not list for this server. Their damage is
    /// not reported any more.
    pub(crate) fn unlisted(&mut self, from: Handle, holdings: &Holdings) -> Vec<Handle> {
        let range = from..holdings.next.unwrap_or(Handle(u64::MAX));
        let is_unlisted = |handle: &Handle| holdings.disowns(*handle);
        self.damaged.extract_if(range.clone(), is_unlisted).for_each(drop);
        self.unaccounted.extract_if(range.clone(), |handle| !is_unlisted(handle)).for_each(drop);
        self.present.range(range).copied().filter(is_unlisted).collect()
    }
}
