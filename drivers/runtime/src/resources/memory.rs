//! The quota on the memory that the state machines of a node take together.
//!
//! Servers reserve memory before they propose a command. A committed command is always applied, so
//! nodes with different quotas agree, and a node above its quota starts.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use synod_engine::NodeId;
use synod_io::size;

/// A group may always use the quota divided by this, so that one full service does not stop all.
const GUARANTEED_DIVISOR: usize = 16;
/// Bytes by which the last accepted command may exceed the quota. Commands of ordinary size are
/// therefore refused exactly while the node reports that it is full.
const SLACK_BYTES: usize = 4 << 20;

/// One group's account in the memory quota of its node. Clones refer to the same account.
#[derive(Clone, Debug)]
pub struct MemoryQuota(Arc<Account>);

#[derive(Debug)]
struct Account {
    node: Arc<NodeMemory>,
    used_bytes: AtomicUsize,
    /// The growth that the group's unanswered commands may cause.
    reserved_bytes: AtomicUsize,
}

/// The quota of a node, and the memory of all its groups.
#[derive(Debug)]
pub(crate) struct NodeMemory {
    id: NodeId,
    limit_bytes: AtomicUsize,
    used_bytes: AtomicUsize,
}

/// Memory that is set aside for a command. Keep it until the command is answered.
#[derive(Debug, Default)]
#[must_use]
pub struct MemoryReservation(Option<(MemoryQuota, usize)>);

/// A command does not fit into the memory quota, and must not be proposed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaExceeded {
    node: NodeId,
    limit_bytes: usize,
    is_transient: bool,
}

impl NodeMemory {
    /// The memory of a node without a quota.
    pub(crate) fn new(id: NodeId) -> Arc<Self> {
        Arc::new(Self { id, limit_bytes: usize::MAX.into(), used_bytes: AtomicUsize::new(0) })
    }
}

impl MemoryQuota {
    pub(crate) fn new(node: Arc<NodeMemory>) -> Self {
        Self(Arc::new(Account {
            node,
            used_bytes: AtomicUsize::new(0),
            reserved_bytes: AtomicUsize::new(0),
        }))
    }

    /// Sets the quota of the whole node. A node starts without one.
    pub fn set_limit_bytes(&self, bytes: usize) {
        self.0.node.limit_bytes.store(bytes, Relaxed);
    }

    /// The quota of the whole node.
    #[must_use]
    pub fn limit_bytes(&self) -> usize {
        self.0.node.limit_bytes.load(Relaxed)
    }

    /// The memory of all state machines of the node.
    #[must_use]
    pub fn node_bytes(&self) -> usize {
        self.0.node.used_bytes.load(Relaxed)
    }

    /// The memory of this group's state machine.
    #[must_use]
    pub fn group_bytes(&self) -> usize {
        self.0.used_bytes.load(Relaxed)
    }

    /// Records the memory of this group's state machine.
    pub(crate) fn report(&self, bytes: usize) {
        // The addition wraps around, so it also subtracts.
        let before = self.0.used_bytes.swap(bytes, Relaxed);
        self.0.node.used_bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
    }

    /// Reserves memory for a command that adds up to `bytes` to the state.
    ///
    /// # Errors
    /// [`QuotaExceeded`], but never for 0 bytes.
    pub fn reserve(&self, bytes: usize) -> Result<MemoryReservation, QuotaExceeded> {
        if bytes == 0 {
            return Ok(MemoryReservation(None));
        }

        let limit_bytes = self.limit_bytes();
        let shared_bytes = limit_bytes.saturating_sub(self.node_bytes());
        let own_bytes = (limit_bytes / GUARANTEED_DIVISOR).saturating_sub(self.group_bytes());
        let free_bytes = shared_bytes.max(own_bytes);
        let exceeded =
            |is_transient| QuotaExceeded { node: self.0.node.id, limit_bytes, is_transient };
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

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        if let Some((quota, bytes)) = &self.0 {
            quota.0.reserved_bytes.fetch_sub(*bytes, Relaxed);
        }
    }
}

impl QuotaExceeded {
    /// Whether the command may fit once the commands in flight are answered.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.is_transient
    }
}

impl fmt::Display for QuotaExceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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
        let node = NodeMemory::new(NodeId(1));
        let groups = [MemoryQuota::new(node.clone()), MemoryQuota::new(node)];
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
