//! Tracks which nodes are reserved by a fault, and how many more may lose their data.
//!
//! Any number of nodes may be killed, suspended or partitioned, because their data survives. Lost
//! data must still exist on other nodes, so only a minority may be without data at a time. A node
//! counts as without data until it has rejoined and caught up.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use synod_engine::Random;
use synod_io::sync::lock;

/// The membership and reservations of the nodes. Clones share the state.
#[derive(Clone, Debug)]
pub struct Nodes(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    members: BTreeSet<u64>,
    /// The nodes reserved by a fault.
    reserved: BTreeSet<u64>,
    /// The nodes that have lost their data.
    without_data: BTreeSet<u64>,
    /// Maximum size of `without_data`.
    max_without_data: usize,
}

impl Nodes {
    /// A group of these members, all of them free.
    pub fn new(members: impl IntoIterator<Item = u64>) -> Self {
        let members: BTreeSet<u64> = members.into_iter().collect();
        let max_without_data = members.len().saturating_sub(1) / 2;
        let (reserved, without_data) = (BTreeSet::new(), BTreeSet::new());
        Self(Arc::new(Mutex::new(State { members, reserved, without_data, max_without_data })))
    }

    pub fn members(&self) -> Vec<u64> {
        self.lock().members.iter().copied().collect()
    }

    /// A node joined the group.
    pub fn admit(&self, node: u64) {
        self.lock().members.insert(node);
    }

    /// A node left the group.
    pub fn dismiss(&self, node: u64) {
        self.lock().members.remove(&node);
    }

    /// Reserves this member, if it is free.
    pub fn reserve(&self, node: u64) -> Option<Reservation> {
        let mut nodes = self.lock();
        let is_free = nodes.members.contains(&node) && nodes.reserved.insert(node);
        is_free.then(|| Reservation { nodes: self.clone(), node, without_data: false })
    }

    /// Reserves a random free member.
    pub fn reserve_any(&self, random: &mut Random) -> Option<Reservation> {
        let free: Vec<u64> = {
            let nodes = self.lock();
            nodes.members.difference(&nodes.reserved).copied().collect()
        };
        let index = (!free.is_empty()).then(|| random.below(free.len() as u64) as usize)?;
        self.reserve(free[index])
    }

    /// Reserves all free members.
    pub(super) fn reserve_all(&self) -> Vec<Reservation> {
        self.members().into_iter().filter_map(|node| self.reserve(node)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

/// The reservation of a node. On drop, the node counts as free and as having its data.
#[derive(Debug)]
pub struct Reservation {
    nodes: Nodes,
    pub node: u64,
    without_data: bool,
}

impl Reservation {
    /// Requests permission for this node to lose its data. If granted, it counts as without data
    /// until the reservation is dropped.
    pub(super) fn lose_data(&mut self) -> bool {
        let mut nodes = self.nodes.lock();
        self.without_data = nodes.without_data.len() < nodes.max_without_data;
        if self.without_data {
            nodes.without_data.insert(self.node);
        }
        self.without_data
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut nodes = self.nodes.lock();
        nodes.reserved.remove(&self.node);
        nodes.without_data.remove(&self.node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_reserved_by_one_fault_at_a_time() {
        let nodes = Nodes::new([1, 2, 3]);
        let one = nodes.reserve(1).unwrap();
        assert!(nodes.reserve(1).is_none() && nodes.reserve(4).is_none());
        assert_eq!(
            nodes.reserve_all().iter().map(|reserved| reserved.node).collect::<Vec<_>>(),
            [2, 3]
        );
        drop(one);
        assert_eq!(nodes.reserve_all().len(), 3);
    }

    #[test]
    fn only_a_minority_loses_its_data_at_a_time() {
        for (count, limit) in [(1, 0), (2, 0), (3, 1), (4, 1), (5, 2)] {
            let nodes = Nodes::new(1..=count);
            let mut all = nodes.reserve_all();
            assert_eq!(
                all.iter_mut().filter_map(|reserved| reserved.lose_data().then_some(())).count(),
                limit
            );
            drop(all);
            let mut all = nodes.reserve_all();
            assert_eq!(
                all.iter_mut().filter_map(|reserved| reserved.lose_data().then_some(())).count(),
                limit
            );
        }
    }
}
