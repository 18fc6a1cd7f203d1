//! The quota on the memory that the state machines of a node take together.
//!
//! Servers reserve memory before they propose a command. A committed command is always applied, so
//! nodes with different quotas agree, and a node above its quota starts.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use synod_engine::{GroupId, NodeId};
use synod_io::size;
use synod_io::sync::lock;

use super::budget::{Account, Resource, StateSize};

/// Bytes by which the last accepted command may exceed the quota. Commands of ordinary size are
/// therefore refused exactly while the node reports that it is full.
const SLACK_BYTES: usize = 4 << 20;
/// Bytes of commands that are accepted after one check, while the limit is far.
const UNCHECKED_BYTES: usize = 64 << 10;

/// One group's account in the memory quota of its node. Clones refer to the same account.
#[derive(Clone, Debug)]
pub struct MemoryQuota(Arc<Group>);

#[derive(Debug)]
struct Group {
    node: NodeId,
    account: Account,
    used_bytes: AtomicUsize,
    /// The growth that the group's unanswered commands may cause.
    reserved_bytes: AtomicUsize,
    /// The growth that is accepted before the room is computed again.
    room_bytes: AtomicUsize,
}

/// Memory that is set aside for a command. Keep it until the command is answered.
#[derive(Debug, Default)]
pub struct MemoryReservation(Option<(MemoryQuota, usize)>);

/// A command does not fit into the memory quota, and must not be proposed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaExceeded {
    node: NodeId,
    limit_bytes: usize,
    is_transient: bool,
    is_disk: bool,
}

impl MemoryQuota {
    pub(crate) fn new(node: NodeId, group: GroupId, account: Account) -> Self {
        lock(account.last_snapshot()).group = Some(group);
        Self(Arc::new(Group {
            node,
            account,
            used_bytes: AtomicUsize::new(0),
            reserved_bytes: AtomicUsize::new(0),
            room_bytes: AtomicUsize::new(0),
        }))
    }

    /// The account of the group's service in the node's budget.
    pub fn account(&self) -> &Account {
        &self.0.account
    }

    /// Whether ordinary writes are refused, because this node's disk or those of a majority are low.
    pub fn is_disk_low(&self) -> bool {
        self.account().budget().pressure().low_node().is_some()
    }

    /// Whether so many disks are low that no other node accepts ordinary writes either.
    pub fn is_majority_low(&self) -> bool {
        self.account().budget().pressure().is_majority_low.load(Relaxed)
    }

    /// The bytes by which the state may still grow, within its shares of the memory and the disk.
    pub fn room_bytes(&self) -> usize {
        self.memory_room_bytes().min(self.disk_room_bytes())
    }

    fn memory_room_bytes(&self) -> usize {
        saturate(self.account().room(Resource::Memory))
    }

    /// The bytes by which the state may still grow, within its share of the disk.
    pub fn disk_room_bytes(&self) -> usize {
        // Each new byte is in two snapshots. The room of deleted data is still in the account.
        let account = self.account();
        let snapshot_state_bytes = lock(account.last_snapshot()).state.data_bytes;
        let deleted_bytes = snapshot_state_bytes.saturating_sub(account.used(Resource::Memory));
        saturate(account.room(Resource::Disk) / 2 + deleted_bytes)
    }

    /// Sets the quota of the whole node. A node starts without one.
    pub fn set_limit_bytes(&self, bytes: usize) {
        self.account().budget().set_total(Resource::Memory, bytes as u64);
        self.0.room_bytes.store(0, Relaxed);
    }

    /// The quota of the whole node.
    pub fn limit_bytes(&self) -> usize {
        saturate(self.account().budget().total(Resource::Memory))
    }

    /// The memory of all state machines of the node.
    pub fn node_bytes(&self) -> usize {
        saturate(self.account().budget().used(Resource::Memory))
    }

    /// The memory of this group's state machine.
    pub fn group_bytes(&self) -> usize {
        self.0.used_bytes.load(Relaxed)
    }

    /// Records the memory of this group's state machine.
    pub(crate) fn report(&self, bytes: usize) {
        // The addition wraps around, so it also subtracts.
        let before = self.0.used_bytes.swap(bytes, Relaxed);
        self.account().take(Resource::Memory, (bytes as u64).wrapping_sub(before as u64));

        // The state also grows by the commands of other nodes.
        if bytes > before {
            self.0.room_bytes.store(0, Relaxed);
        }
    }

    /// Records the size of the newest snapshot, and the memory of the state in it.
    pub(crate) fn report_snapshot(&self, size_bytes: u64, state: StateSize) {
        let mut snapshot = lock(self.account().last_snapshot());
        snapshot.size_bytes = size_bytes;
        snapshot.state = state;
    }

    /// Reserves memory for a command that adds up to `bytes` to the state.
    /// Fails with [`QuotaExceeded`], but never for 0 bytes.
    pub fn reserve(&self, bytes: usize) -> Result<MemoryReservation, QuotaExceeded> {
        if bytes == 0 {
            return Ok(MemoryReservation(None));
        }

        // Computing the room reads every account. Far from the limit, an earlier result will do: each
        // command uses up a part of it.
        let spend = |known_bytes: usize| known_bytes.checked_sub(bytes);
        if self.0.room_bytes.fetch_update(Relaxed, Relaxed, spend).is_ok() {
            self.0.reserved_bytes.fetch_add(bytes, Relaxed);
            return Ok(MemoryReservation(Some((self.clone(), bytes))));
        }

        let free_bytes = self.room_bytes();
        let is_far = free_bytes.saturating_sub(self.0.reserved_bytes.load(Relaxed)) / 2
            > bytes.max(SLACK_BYTES);
        self.0.room_bytes.store(if is_far { UNCHECKED_BYTES } else { 0 }, Relaxed);
        let exceeded = |is_transient| QuotaExceeded {
            node: self.0.node,
            limit_bytes: self.limit_bytes(),
            is_transient,
            is_disk: self.disk_room_bytes() < self.memory_room_bytes(),
        };
        let strict_bytes = bytes.saturating_sub(SLACK_BYTES);
        if strict_bytes >= free_bytes {
            return Err(exceeded(false));
        }

        // Commands in flight count too. Otherwise a burst would pass before any of it is applied.
        let reserved_bytes = self.0.reserved_bytes.fetch_add(bytes, Relaxed);
        let reservation = MemoryReservation(Some((self.clone(), bytes)));
        if reserved_bytes >= free_bytes - strict_bytes {
            return Err(exceeded(true));
        }
        Ok(reservation)
    }
}

fn saturate(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        if let Some((quota, bytes)) = &self.0 {
            quota.0.reserved_bytes.fetch_sub(*bytes, Relaxed);
        }
    }
}

impl QuotaExceeded {
    /// Whether the command may fit once the commands in flight are answered.
    pub fn is_transient(&self) -> bool {
        self.is_transient
    }

    /// Whether the state has room in memory, but its snapshots have none on the disk.
    pub fn is_disk(&self) -> bool {
        self.is_disk
    }
}

impl fmt::Display for QuotaExceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_disk {
            let node = self.node.0;
            return write!(
                f,
                "the disk of node {node} is full for this service: delete data, or free space"
            );
        }
        write!(
            f,
            "the memory quota of node {} ({}) has no room for this write: delete data, or raise \
             memory_quota_bytes",
            self.node.0,
            size::format(self.limit_bytes as u64)
        )
    }
}

impl std::error::Error for QuotaExceeded {}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups() -> [MemoryQuota; 2] {
        let budget = crate::budget::Budget::default();
        let groups =
            ["a", "b"].map(|name| MemoryQuota::new(NodeId(1), GroupId(0), budget.account(name)));
        groups[0].set_limit_bytes(1_600);
        groups
    }

    #[test]
    fn a_full_group_leaves_the_others_their_guaranteed_share() {
        let [full, other] = groups();
        full.report(5_000);
        assert!(!full.reserve(1).unwrap_err().is_transient());
        assert!(full.reserve(0).is_ok());
        assert!(other.reserve(1).is_ok());
        other.report(100);
        assert!(other.reserve(1).is_err());

        full.report(1_000);
        assert_eq!(other.node_bytes(), 1_100);
        assert!(other.reserve(1).is_ok());
        assert!(other.reserve(2 * SLACK_BYTES).is_err());
    }

    #[test]
    fn commands_in_flight_count_until_they_are_answered() {
        let [group, _] = groups();
        let in_flight = group.reserve(1_600).unwrap();
        assert!(group.reserve(1_600).unwrap_err().is_transient());
        drop(in_flight);
        assert!(group.reserve(1_600).is_ok());
    }
}
