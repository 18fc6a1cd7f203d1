//! The simulator's manual controls as a trait object, so that `faults.rs` is compiled once.

use std::time::Duration;

use synod_engine::NodeId;

use super::Adapter;
use crate::cluster::Cluster;
use crate::system::System;

/// The methods without a comment are those of [`Sim`](synod_sim::Sim).
pub(super) trait Controls: Cluster {
    fn needs_order(&self) -> bool;
    /// Fires the timer at this position of [`Cluster::timers`].
    fn fire(&mut self, node: NodeId, position: usize);
    fn deliver_message(&mut self, id: u64);
    fn drop_message(&mut self, id: u64);
    fn duplicate_message(&mut self, id: u64);
    fn delay_message(&mut self, id: u64, until: Duration);
    fn finish_task(&mut self, id: u64);
    fn crash_keeping(&mut self, node: NodeId, keeps: u64);
    fn restart(&mut self, node: NodeId);
    fn suspend(&mut self, node: NodeId);
    fn resume(&mut self, node: NodeId);
    fn hold_disk(&mut self, node: NodeId);
    fn sync_disk(&mut self, node: NodeId);
    fn release_disk(&mut self, node: NodeId);
    fn part_links(&mut self, is_parted: &dyn Fn(NodeId, NodeId) -> bool);
    fn cut_link(&mut self, from: NodeId, to: NodeId, is_cut: bool);
    fn heal(&mut self);
    fn parted_links(&self) -> Vec<(NodeId, NodeId)>;
    fn cut_links(&self) -> Vec<(NodeId, NodeId)>;
}

impl<S: System> Controls for Adapter<S> {
    fn needs_order(&self) -> bool {
        S::NEEDS_ORDER
    }

    fn fire(&mut self, node: NodeId, position: usize) {
        self.sim.fire(node, self.sim.timers(node)[position].timer);
    }

    fn deliver_message(&mut self, id: u64) {
        self.sim.deliver_message(id);
    }

    fn drop_message(&mut self, id: u64) {
        self.sim.drop_message(id);
    }

    fn duplicate_message(&mut self, id: u64) {
        self.sim.duplicate_message(id);
    }

    fn delay_message(&mut self, id: u64, until: Duration) {
        self.sim.delay_message(id, until);
    }

    fn finish_task(&mut self, id: u64) {
        self.sim.finish_task(id);
    }

    fn crash_keeping(&mut self, node: NodeId, keeps: u64) {
        self.sim.crash_keeping(node, keeps);
    }

    fn restart(&mut self, node: NodeId) {
        self.sim.restart(node);
    }

    fn suspend(&mut self, node: NodeId) {
        self.sim.suspend(node);
    }

    fn resume(&mut self, node: NodeId) {
        self.sim.resume(node);
    }

    fn hold_disk(&mut self, node: NodeId) {
        self.sim.hold_disk(node);
    }

    fn sync_disk(&mut self, node: NodeId) {
        self.sim.sync_disk(node);
    }

    fn release_disk(&mut self, node: NodeId) {
        self.sim.release_disk(node);
    }

    fn part_links(&mut self, is_parted: &dyn Fn(NodeId, NodeId) -> bool) {
        self.sim.part_links(is_parted);
    }

    fn cut_link(&mut self, from: NodeId, to: NodeId, is_cut: bool) {
        self.sim.cut_link(from, to, is_cut);
    }

    fn heal(&mut self) {
        self.sim.heal();
    }

    fn parted_links(&self) -> Vec<(NodeId, NodeId)> {
        self.sim.parted_links()
    }

    fn cut_links(&self) -> Vec<(NodeId, NodeId)> {
        self.sim.cut_links()
    }
}
