//! Manual control of a simulation, for scripts and the lab.
//!
//! The nodes, disks, effects, local users and invariants are those of a seeded run. The caller
//! replaces the random scheduler:
//!
//! - Messages, timers and tasks wait until they are chosen (`agenda.rs`).
//! - A node processes all its inputs, flushes, and syncs at once unless its disk is held.
//! - Links open and close at once (`network.rs`).
//! - All clocks show the virtual time.
//! - A violation is added to the journal, and the run continues.

mod agenda;
mod network;

use std::collections::BTreeSet;
use std::time::Duration;

use synod_engine::{Engine, Invariants, NodeId, Random, SmallSet, Violation};

pub use agenda::{PendingTask, PendingTimer};
pub use network::InFlight;
pub(crate) use network::ManualFlight;

use crate::app::{App, AppContext};
use crate::disk::{Disk, RecordInfo};
use crate::driver::{AnyInput, Driver, Subject as _};
use crate::journal::Entry;
use crate::links::Links;
use crate::node::Node;
use crate::queue::Due;
use crate::sim::Sim;
use crate::step::ENDLESS;
use crate::typed::TypedNode;
use crate::workload::Workload;

/// A directed link: sender and receiver.
type Pair = (NodeId, NodeId);

/// The state that only manual control needs.
#[derive(Default)]
pub(crate) struct Manual {
    /// In the order of sending. A duplicate follows its original.
    pub(crate) in_flight: Vec<ManualFlight>,
    /// Links with a session. Unused with datagrams.
    open: BTreeSet<Pair>,
    /// Links that a partition closes.
    parted: BTreeSet<Pair>,
    /// Links that lose all messages without notifying either end.
    cut: BTreeSet<Pair>,
    held_disks: SmallSet<NodeId>,
    /// A generator that replaces those of all engines.
    pub(crate) shared_random: Option<Random>,
}

impl<E, A, I, W> Sim<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    /// Puts a new simulation under manual control. Of the plan's faults, only the delay and loss
    /// of messages remain. The nodes are down until [`start_all`](Self::start_all).
    ///
    /// # Panics
    /// If the simulation has already run.
    pub fn control_manually(&mut self) {
        self.driver().control_manually();
    }

    /// Starts all nodes, and then opens their links.
    pub fn start_all(&mut self) {
        self.driver().start_all();
    }

    /// Removes and returns the entries since the last call. Empty unless under manual control.
    pub fn take_journal(&mut self) -> Vec<Entry<E>> {
        let notes = self.world.journal.take();
        let mut entries = Vec::with_capacity(notes.len());
        for note in notes {
            entries.push(self.typed.payloads.take_entry(note));
        }
        entries
    }

    /// Runs the checks of the whole state, which a seeded run makes periodically.
    pub fn check_state(&mut self) -> Result<(), Violation> {
        self.typed.check_state()
    }

    /// Makes all engines draw from one new generator, as the explorer does in each of its moves.
    ///
    /// # Panics
    /// Unless under manual control.
    pub fn share_random(&mut self, seed: u64) {
        self.world.manual_mut().shared_random = Some(Random::new(seed));
    }

    /// Starts a node whose disk holds `records`. It replaces a node of the same id, or is added to
    /// the cluster.
    ///
    /// # Panics
    /// Unless under manual control.
    pub fn install(&mut self, id: NodeId, config: E::Config, records: Vec<E::Record>) {
        let infos: Vec<_> = records.iter().map(RecordInfo::of).collect();
        let node = TypedNode { records, ..TypedNode::new(id, config) };
        match self.world.index(id) {
            Some(index) => self.typed.nodes[index as usize] = node,
            None => self.typed.nodes.push(node),
        }
        self.driver().install(id, &infos);
    }

    /// Crashes a node. The first `keeps` of its records that are not durable survive.
    pub fn crash_keeping(&mut self, node: NodeId, keeps: u64) {
        if let Some(node) = self.world.index(node) {
            let at_risk = self.nodes[node as usize].disk.at_risk();
            self.driver().crash_with(node, "crash", Some(keeps.min(at_risk)));
        }
    }

    /// An engine rebuilt from the records on a node's disk, as a restart would build it. `None`
    /// if there is no such node, or its records are corrupt.
    pub fn rebuilt(&self, node: NodeId) -> Option<E> {
        self.typed.nodes[self.world.index(node)? as usize].replay().ok()
    }

    /// Calls `action` with the local user of a node, and then lets the node process its inputs.
    /// Returns `None` if the node is down.
    pub fn with_app<T>(
        &mut self,
        node: NodeId,
        action: impl FnOnce(&mut A, &mut AppContext<'_, E, A>) -> T,
    ) -> Option<T> {
        let index = self.world.index(node)?;
        let TypedNode { app, records, .. } = &mut self.typed.nodes[index as usize];
        let mut context = AppContext {
            node: &mut self.nodes[index as usize],
            world: &mut self.world,
            records,
            payloads: &mut self.typed.payloads,
        };
        let result = action(app.as_mut()?, &mut context);
        self.driver().pump(index);
        Some(result)
    }

    /// Stops a node until [`resume`](Self::resume). Its inputs queue up.
    pub fn suspend(&mut self, node: NodeId) {
        if let Some(index) = self.world.index(node) {
            self.nodes[index as usize].busy_until = u64::MAX;
            self.world.event(index, u64::MAX);
        }
    }

    pub fn resume(&mut self, node: NodeId) {
        self.driver().resume(node);
    }

    pub fn is_paused(&self, node: NodeId) -> bool {
        self.world.index(node).is_some_and(|node| self.nodes[node as usize].busy_until != 0)
    }

    /// Makes a node's disk sync only on [`sync_disk`](Self::sync_disk).
    ///
    /// # Panics
    /// Unless under manual control.
    pub fn hold_disk(&mut self, node: NodeId) {
        self.world.manual_mut().held_disks.insert(node);
    }

    /// Makes a node's disk sync at once again.
    ///
    /// # Panics
    /// Unless under manual control.
    pub fn release_disk(&mut self, node: NodeId) {
        self.driver().release_disk(node);
    }

    /// Makes a node's records durable, even if it is paused or its disk is held.
    pub fn sync_disk(&mut self, node: NodeId) {
        self.driver().sync_disk(node);
    }

    /// The number of records that wait for a sync, if the node's disk is held.
    pub fn held_records(&self, node: NodeId) -> Option<u64> {
        if !self.world.manual.as_ref()?.held_disks.contains(&node) {
            return None;
        }
        Some(self.nodes[self.world.index(node)? as usize].disk.at_risk())
    }

    /// Moves the virtual time forward to `time`, without processing what becomes due.
    pub fn advance_to(&mut self, time: Duration) {
        self.world.now = self.world.now.max(time.as_nanos() as u64);
    }
}

impl Driver<'_> {
    fn control_manually(&mut self) {
        assert_eq!(self.world.events, 0, "manual control begins before the first event");
        self.world.queue.retain(|due| matches!(due, Due::Later(_) | Due::Client(_)));
        self.world.links = Links::default();
        self.world.journal.enable();
        self.world.trace.omit_times();
        self.world.manual = Some(Box::default());
    }

    fn start_all(&mut self) {
        (0..self.nodes.len() as u32).for_each(|node| self.boot(node));
        self.relink();
    }

    fn resume(&mut self, node: NodeId) {
        if let Some(index) = self.world.index(node) {
            self.nodes[index as usize].busy_until = 0;
            self.release(index);
            self.pump(index);
        }
    }

    fn sync_disk(&mut self, node: NodeId) {
        let Some(index) = self.world.index(node) else { return };
        self.sync_now(index);
        if self.nodes[index as usize].busy_until == 0 {
            self.release(index);
            self.pump(index);
        }
    }

    fn release_disk(&mut self, node: NodeId) {
        self.world.manual_mut().held_disks.remove(&node);
        if let Some(node) = self.world.index(node) {
            self.pump(node);
        }
    }

    fn install(&mut self, id: NodeId, records: &[RecordInfo]) {
        let index = self.world.index(id).unwrap_or(self.nodes.len() as u32);
        let mut node = Node::new(id, index, Disk::new(self.nodes[0].disk.latency, 0));
        records.iter().for_each(|record| node.disk.write(*record));

        self.world.manual_mut().held_disks.remove(&id);
        if let Some(old) = self.nodes.get_mut(index as usize) {
            old.slots().for_each(|slot| self.subject.discard(slot));
            *old = node;
            self.went_down(index);
        } else {
            self.nodes.push(node);
            self.world.ids.push(id);
        }

        if self.nodes[index as usize].disk.begin_sync() {
            self.end_sync(index, false);
        }
        self.start(index);
    }

    /// Processes a node's inputs, and those that result, until it has none left.
    pub(crate) fn pump_manually(&mut self, node: u32) {
        let state = &self.nodes[node as usize];
        if !state.is_up || state.busy_until != 0 {
            return;
        }
        let is_held = self.world.manual().held_disks.contains(&state.id);
        for _ in 0..ENDLESS {
            let input = self.nodes[node as usize].inbox.pop_front();
            let is_last = input.is_none();
            self.step(node, input.unwrap_or(AnyInput::Flush));
            if is_last {
                if !is_held {
                    self.sync_now(node);
                }
                self.release(node);
                if self.nodes[node as usize].inbox.is_empty() {
                    return;
                }
            }
        }
        self.spins(node);
    }

    fn sync_now(&mut self, node: u32) {
        if self.nodes[node as usize].disk.begin_sync() {
            self.made_durable(node, None);
            self.end_sync(node, false);
            self.world.counts.syncs += 1;
            self.world.event(node, self.nodes[node as usize].disk.durable().0);
        }
    }

    /// Discards the tasks of a node that has stopped, and closes its links.
    pub(crate) fn went_down(&mut self, node: u32) {
        let laters = &mut self.world.laters;
        self.world.queue.retain(|due| match due {
            Due::Later(slot) if laters.get(slot).dies_with(node) => {
                if let Some(payload) = laters.take(slot).slot() {
                    self.subject.discard(payload);
                }
                false
            }
            _ => true,
        });
        self.relink();
    }
}
