//! The keys of each lease. A lease has a tree of its own, so its keys are counted and detached at once.

use alloc::sync::Arc;
use alloc::vec::Vec;

use imbl::OrdMap;

use crate::key::Key;
use crate::message::Record;
use crate::mvcc::{LeaseId, NO_LEASE};
use crate::tree::Tree;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Attachments {
    /// No tree is empty.
    by_lease: OrdMap<LeaseId, Tree<()>>,
    len: usize,
}

impl Attachments {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The leases that have keys.
    pub(crate) fn by_lease(&self) -> &OrdMap<LeaseId, Tree<()>> {
        &self.by_lease
    }

    pub(crate) fn attach(&mut self, record: &Record) {
        self.by_lease.entry(record.lease).or_default().replace(Key::from(&record.key), |_| ());
        self.len += 1;
    }

    /// Detaches the keys from `first` to `last` from the lease that both have.
    pub(crate) fn detach(&mut self, first: &Record, last: &Record) {
        let keys = self.by_lease.get_mut(&first.lease).expect("the key is attached");
        let last = Key::from(&last.key);
        let mut removed = Vec::new();
        keys.remove_run(&Key::from(&first.key), &|key, ()| *key <= last, &mut removed);
        self.len -= removed.len();
        if keys.len() == 0 {
            self.by_lease.remove(&first.lease);
        }
    }

    /// Detaches all records of a range of the store.
    pub(crate) fn detach_range(&mut self, records: &[Arc<Record>]) {
        for run in records.chunk_by(|one, next| one.lease == next.lease) {
            if run[0].lease != NO_LEASE {
                self.detach(&run[0], &run[run.len() - 1]);
            }
        }
    }

    /// Detaches and returns the keys of a lease, if it has any.
    pub(crate) fn take(&mut self, lease: LeaseId) -> Option<Tree<()>> {
        self.by_lease.remove(&lease).inspect(|keys| self.len -= keys.len())
    }
}
