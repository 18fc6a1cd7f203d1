//! The leases under which chunks change. The master revokes a lease by dropping it.
//!
//! 1. A chunk has at most one lease, and each new lease has a higher version than all before it.
//! 2. A slot has at most one lease, which the index of writers names.

use alloc::vec::Vec;
use core::ops::{Index, RangeBounds, RangeInclusive};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use super::{Context, Slot};
use crate::InodeId;
use crate::chunks::{Handle, Version};
use crate::inode::SessionId;
use crate::memory::{CHUNK_BYTES, SLOT_BYTES};

/// Time without a commit after which a lease expires.
pub(crate) const LEASE_MS: u64 = 60_000;

/// The master's record of a [`Lease`](crate::chunks::Lease).
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub(crate) version: Version,
    pub(crate) chain: Vec<NodeId>,
    /// The slot that the lease writes to; `None` if it is only for a repair.
    pub(crate) slot: Option<Slot>,
    pub(crate) verify: bool,
    pub(crate) used_at_ms: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Leases {
    grants: OrdMap<Handle, Grant>,
    /// The grants that are for writing, by their slot.
    writing: OrdMap<Slot, Handle>,
    /// The chunks whose lease each session has been given. Empty below feature level 9.
    given: OrdSet<(SessionId, Handle)>,
}

impl Index<Handle> for Leases {
    type Output = Grant;

    fn index(&self, handle: Handle) -> &Grant {
        &self.grants[&handle]
    }
}

impl Leases {
    pub(crate) fn get(&self, handle: Handle) -> Option<&Grant> {
        self.grants.get(&handle)
    }

    pub(crate) fn contains(&self, handle: Handle) -> bool {
        self.grants.contains_key(&handle)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.grants.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Handle, &Grant)> {
        self.grants.iter()
    }

    /// The chunks in this range whose lease has `server` in its chain.
    pub(crate) fn through(
        &self,
        server: NodeId,
        range: impl RangeBounds<Handle>,
    ) -> impl Iterator<Item = Handle> {
        let grants = self.grants.range(range);
        grants.filter(move |(_, grant)| grant.chain.contains(&server)).map(|(handle, _)| *handle)
    }

    /// The chunk under whose lease a slot is being written.
    pub(crate) fn writing(&self, slot: Slot) -> Option<Handle> {
        self.writing.get(&slot).copied()
    }

    /// Grants a lease, in place of any earlier one on the chunk.
    pub(crate) fn grant(
        &mut self,
        handle: Handle,
        chain: Vec<NodeId>,
        slot: Option<Slot>,
        verify: bool,
        context: &mut Context,
    ) {
        let version = Version(context.next_number());
        self.restore(
            handle,
            Grant { version, chain, slot, verify, used_at_ms: context.uptime_ms() },
        );
    }

    /// Records a commit under a lease, whose chain has thereby verified its replicas.
    pub(crate) fn extend(&mut self, handle: Handle, uptime_ms: u64) {
        let grant = &mut self.grants[&handle];
        grant.verify = false;
        grant.used_at_ms = uptime_ms;
    }

    pub(crate) fn revoke(&mut self, handle: Handle) {
        if let Some(Grant { slot: Some(slot), .. }) = self.grants.remove(&handle) {
            self.writing.remove(&slot);
        }
    }

    pub(crate) fn revoke_all(&mut self) {
        self.grants.clear();
        self.writing.clear();
    }

    pub(crate) fn revoke_within(&mut self, file: InodeId, indexes: RangeInclusive<u32>) {
        let writing = self.writing.range((file, *indexes.start())..=(file, *indexes.end()));
        let handles: Vec<Handle> = writing.map(|(_, handle)| *handle).collect();
        handles.into_iter().for_each(|handle| self.revoke(handle));
    }

    pub(crate) fn revoke_file(&mut self, file: InodeId) {
        self.revoke_within(file, 0..=u32::MAX);
    }

    pub(crate) fn revoke_slots(&mut self, is_revoked: impl Fn(Slot) -> bool) {
        let writing = self.writing.iter().filter(|(slot, _)| is_revoked(**slot));
        let handles: Vec<Handle> = writing.map(|(_, handle)| *handle).collect();
        handles.into_iter().for_each(|handle| self.revoke(handle));
    }

    pub(crate) fn expire(&mut self, uptime_ms: u64) {
        let idle = self.grants.iter().filter(|(_, grant)| uptime_ms - grant.used_at_ms > LEASE_MS);
        let handles: Vec<Handle> = idle.map(|(handle, _)| *handle).collect();
        handles.into_iter().for_each(|handle| self.revoke(handle));
    }

    /// Records that a session has been given the lease of a chunk.
    pub(crate) fn give(&mut self, session: SessionId, handle: Handle) {
        self.given.insert((session, handle));
    }

    pub(crate) fn given(&self) -> impl Iterator<Item = (SessionId, Handle)> {
        self.given.iter().copied()
    }

    /// Forgets a session, and returns the chunks whose lease it was given.
    pub(crate) fn take_given(&mut self, session: SessionId) -> Vec<Handle> {
        let given = self.given.range((session, Handle(0))..=(session, Handle(u64::MAX)));
        let handles: Vec<Handle> = given.map(|(_, handle)| *handle).collect();
        for handle in &handles {
            self.given.remove(&(session, *handle));
        }
        handles
    }

    /// Forgets which sessions were given the leases that have ended.
    pub(crate) fn forget_ended(&mut self) {
        for entry @ (_, handle) in &self.given.clone() {
            if !self.contains(*handle) {
                self.given.remove(entry);
            }
        }
    }

    pub(crate) fn restore(&mut self, handle: Handle, grant: Grant) {
        self.writing.extend(grant.slot.map(|slot| (slot, handle)));
        self.grants.insert(handle, grant);
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        CHUNK_BYTES * self.grants.len() + SLOT_BYTES * self.given.len()
    }

    pub(crate) fn assert_invariants(&self, context: &Context) {
        let slots = || self.iter().filter_map(|(handle, grant)| Some((grant.slot?, *handle)));
        assert!(slots().all(|(slot, handle)| self.writing(slot) == Some(handle)));
        assert_eq!(slots().count(), self.writing.len());
        assert!(self.iter().all(|(_, grant)| grant.version.0 <= context.last_number()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_ends_with_its_slot_or_without_commits() {
        let (mut leases, mut context) = (Leases::default(), Context::default());
        let file = InodeId(5);
        for index in 0..3 {
            leases.grant(Handle(index.into()), Vec::new(), Some((file, index)), true, &mut context);
        }
        leases.revoke_within(file, 0..=0);
        leases.extend(Handle(2), 1);
        leases.expire(LEASE_MS + 1);

        assert_eq!(
            [0, 1, 2].map(|index| leases.writing((file, index))),
            [None, None, Some(Handle(2))]
        );
        leases.assert_invariants(&context);
    }
}
