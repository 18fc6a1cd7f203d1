//! A simulated node: its volatile and durable state.

use std::collections::VecDeque;

use synod_engine::{HeldQueue, NodeId, Random, TaskId};

use crate::blobs::Blobs;
use crate::clock::Clock;
use crate::disk::Disk;
use crate::driver::{AnyInput, Envelope, Slot};
use crate::links::Route;
use crate::timers::Timers;

/// A node's state apart from its engine and its local user.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) index: u32,
    pub(crate) is_up: bool,
    /// Start count. Deferred actions from earlier starts are dropped.
    pub(crate) start_count: u32,
    pub(crate) clock: Clock,
    pub(crate) random: Random,
    pub(crate) timers: Timers,
    /// Inputs that arrived and wait for a step.
    pub(crate) inbox: VecDeque<AnyInput>,
    pub(crate) held: HeldQueue<Held>,
    pub(crate) disk: Disk,
    pub(crate) blobs: Blobs,
    /// Whether a sync has completed whose held effects are not yet released.
    pub(crate) durable_news: bool,
    /// The last progress mark that the node saved: see `Marks`.
    pub(crate) mark: Option<u64>,
    /// The node takes no step before this virtual time.
    pub(crate) busy_until: u64,
    /// Whether the node stays down and ignores attempts to start it.
    pub(crate) is_gone: bool,
    /// Virtual time of the node's current wake-up event. Other queued wake-ups are stale.
    pub(crate) armed: u64,
}

/// An effect that waits for the disk.
#[derive(Clone, Copy)]
pub(crate) enum Held {
    Send { to: u32, route: Route, message: Envelope },
    SendSelf(Slot),
    StartTask { id: TaskId, task: Slot },
    Emit(Slot),
}

impl Held {
    pub(crate) fn slot(&self) -> Slot {
        match *self {
            Self::Send { message, .. } => message.slot,
            Self::SendSelf(slot) | Self::StartTask { task: slot, .. } | Self::Emit(slot) => slot,
        }
    }
}

impl Node {
    pub(crate) fn new(id: NodeId, index: u32, disk: Disk) -> Self {
        Self {
            id,
            index,
            is_up: false,
            start_count: 0,
            clock: Clock::default(),
            random: Random::new(0),
            timers: Timers::default(),
            inbox: VecDeque::new(),
            held: HeldQueue::default(),
            disk,
            blobs: Blobs::default(),
            durable_news: false,
            mark: None,
            busy_until: 0,
            is_gone: false,
            armed: u64::MAX,
        }
    }

    /// The slots of the waiting inputs and held effects.
    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.inbox.iter().filter_map(|input| input.slot()).chain(self.held.iter().map(Held::slot))
    }

    /// Drops all volatile state. The caller discards its slots first.
    pub(crate) fn forget(&mut self) {
        self.is_up = false;
        self.timers = Timers::default();
        self.inbox.clear();
        self.held = HeldQueue::default();
        self.durable_news = false;
        self.busy_until = 0;
        self.armed = u64::MAX;
    }

    /// Erases the durable state too. The node must be down.
    pub(crate) fn lose_all(&mut self) {
        self.disk.lose_all();
        self.mark = None;
        self.blobs = Blobs::default();
    }

    /// Whether a held effect must wait.
    #[inline]
    pub(crate) fn must_hold(&self) -> bool {
        !self.disk.is_clean() || !self.held.is_empty()
    }

    /// The earliest virtual time at which the node may have work.
    #[inline]
    pub(crate) fn wants_wake(&self) -> u64 {
        let idle = self.inbox.is_empty() && !self.durable_news;
        let work = if idle { self.timers.soonest() } else { 0 };
        work.max(self.busy_until)
    }
}
