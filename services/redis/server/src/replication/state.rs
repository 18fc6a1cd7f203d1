//! The replication state of one copy. It is kept under the shard's lock, beside the keys.

use std::sync::Arc;

use synod_engine::{Instant, NodeId, SmallMap};
use synod_redis_core::replication::{History, Position, Primary, Replica, Settings};
use synod_redis_core::{Move, Phase, SLOTS};
use tokio::sync::Notify;

use super::export::Export;
use super::follow::Source;
use super::import::Progress;
use crate::clock;

/// Capacity of the buffer for effects that is kept between commands.
const KEPT_EFFECTS_BYTES: usize = 64 << 10;

/// The reason why a command cannot run now. Nothing has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unavailable {
    /// This copy is not the primary, or its shard does not own the slot.
    NotPrimary,
    /// The primary has not heard from a majority recently, so it may have a successor.
    NoLease,
    /// The slot or the primary's role is being handed over.
    Frozen,
    /// The replica or the target of a move must catch up first.
    Backlogged,
}

/// A point in a primary's stream that a reply depends on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Ticket {
    pub(super) history: History,
    pub(super) offset: u64,
}

impl Ticket {
    /// Whether the release of the later of two tickets implies that of the earlier.
    pub(crate) fn same_history(self, other: Self) -> bool {
        self.history == other.history
    }
}

#[derive(Debug)]
pub(super) enum Role {
    Primary(Primary),
    Replica(Replica),
}

/// The outcome of this copy's last epoch as primary, for clients that still wait.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ended {
    pub(super) history: History,
    pub(super) released: u64,
    /// The highest offset that a replica had confirmed.
    pub(super) confirmed: Option<u64>,
}

/// The role of one copy, and its streams.
#[derive(Debug)]
pub(crate) struct ShardReplication {
    /// The effects of the running command. [`commit`](Self::commit) takes them.
    pub(crate) effects: Vec<u8>,
    pub(super) role: Role,
    pub(super) settings: Settings,
    /// The serial number of the assignment that this copy obeys.
    pub(super) serial: u64,
    pub(super) lease: Option<Instant>,
    pub(super) handover_to: Option<NodeId>,
    /// The other copies of the shard.
    pub(super) replicas: Vec<NodeId>,
    pub(super) ended: Option<Ended>,
    /// The primary from which this replica takes data. `None` during an election.
    pub(super) source: Option<Source>,

    /// The version of the map that the following fields come from.
    pub(super) map_version: u64,
    pub(super) is_safe: bool,
    /// Whether the shard owns each slot. The keyspace hides the others.
    pub(super) owned: Vec<bool>,
    /// The move in which the shard is the source or the target.
    pub(super) moving: Option<Move>,
    pub(super) export: Option<Export>,
    pub(super) import: Option<Progress>,
    /// The version of the map for which this primary has dropped the slots of other shards.
    pub(super) swept_version: u64,

    /// The number of the current link to each replica. An older link must end.
    pub(super) links: SmallMap<NodeId, u64>,
    pub(super) last_link: u64,
    /// Rises whenever the replicas should acknowledge at once.
    pub(super) ack_requests: u64,
    /// Notified when `ack_requests` rises. Ends a sender's pause, which `work` does not.
    pub(super) ack_requested: Arc<Notify>,
    /// Wakes the tasks that send.
    pub(super) work: Arc<Notify>,
    /// Whether a task waits for `work`. Saves a notification per command.
    pub(super) has_idle_sender: bool,
}

impl ShardReplication {
    /// A copy without data or role.
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            effects: Vec::new(),
            role: Role::Replica(Replica::default()),
            settings,
            serial: 0,
            lease: None,
            handover_to: None,
            replicas: Vec::new(),
            ended: None,
            source: None,
            map_version: 0,
            is_safe: false,
            owned: vec![true; SLOTS.into()],
            moving: None,
            export: None,
            import: None,
            swept_version: 0,
            links: SmallMap::new(),
            last_link: 0,
            ack_requests: 0,
            ack_requested: Arc::default(),
            work: Arc::default(),
            has_idle_sender: false,
        }
    }

    /// The position of a complete copy, and the newest version of the map that its data reflects.
    pub(crate) fn saved_position(&self) -> Option<(Position, u64)> {
        match &self.role {
            Role::Primary(primary) => Some((primary.position(), primary.map_version())),
            Role::Replica(replica) => Some((replica.position()?, replica.ack().map_version)),
        }
    }

    /// Makes a new copy continue from a [saved position](Self::saved_position).
    pub(crate) fn restore(&mut self, position: Position, map_version: u64) {
        self.role = Role::Replica(Replica::restored(position, map_version));
    }

    pub(crate) fn connected_replicas(&self) -> impl Iterator<Item = NodeId> {
        self.links.keys().copied()
    }

    /// Decides whether a command may run on `slot`, or with `None` on all of the shard's slots.
    /// The answer holds until the lock is released.
    pub(crate) fn admit(&self, slot: Option<u16>, is_write: bool) -> Result<(), Unavailable> {
        let primary = self.primary().ok_or(Unavailable::NotPrimary)?;
        if !self.is_map_current() {
            return Err(Unavailable::Frozen);
        } else if slot.is_some_and(|slot| !self.owned[usize::from(slot)]) {
            return Err(Unavailable::NotPrimary);
        } else if self.lease.is_none_or(|lease| clock::now() >= lease) {
            return Err(Unavailable::NoLease);
        }
        let concerns = |moving: &&Move| slot.is_none_or(|slot| moving.slots.contains(&slot));
        let moving = self.moving.as_ref().filter(concerns);
        if moving.is_some_and(|moving| moving.phase == Phase::Sealed) {
            return Err(Unavailable::Frozen);
        } else if !is_write {
            return Ok(());
        }
        let is_export_behind = moving.and(self.export.as_ref()).is_some_and(Export::is_backlogged);
        if self.handover_to.is_some() {
            Err(Unavailable::Frozen)
        } else if primary.is_backlogged() || is_export_behind {
            Err(Unavailable::Backlogged)
        } else {
            Ok(())
        }
    }

    /// Appends [`effects`](Self::effects) to the stream as one unit. Returns `None` if the reply may
    /// leave, or else the ticket for [`released`](super::released).
    pub(crate) fn commit(&mut self) -> Option<Ticket> {
        let Role::Primary(primary) = &mut self.role else {
            self.effects.clear();
            return None;
        };
        let history = primary.position().history;
        let ticket = primary.commit(&self.effects).map(|offset| Ticket { history, offset });
        if !self.effects.is_empty() {
            self.export.take_if(|export| !export.append(&self.effects));
            self.effects.clear();
            self.effects.shrink_to(KEPT_EFFECTS_BYTES);
            self.wake_senders();
        }
        ticket
    }

    /// The ticket of a reply that must wait for the replica in either mode.
    pub(crate) fn hold(&mut self) -> Option<Ticket> {
        let primary = self.primary()?;
        let ticket = Ticket { history: primary.position().history, offset: primary.unreleased()? };
        // Outside safe mode, the replica would acknowledge only with the next heartbeat.
        self.request_ack();
        Some(ticket)
    }

    /// The end of the stream, for [`wait`](super::wait). `None` on a replica.
    pub(crate) fn written(&self) -> Option<Ticket> {
        let position = self.primary()?.position();
        Some(Ticket { history: position.history, offset: position.offset })
    }

    pub(crate) fn is_primary(&self) -> bool {
        self.primary().is_some()
    }

    pub(super) fn primary(&self) -> Option<&Primary> {
        match &self.role {
            Role::Primary(primary) => Some(primary),
            Role::Replica(_) => None,
        }
    }

    pub(super) fn primary_mut(&mut self) -> Option<&mut Primary> {
        match &mut self.role {
            Role::Primary(primary) => Some(primary),
            Role::Replica(_) => None,
        }
    }

    /// The epoch in which this copy is the primary.
    pub(super) fn epoch(&self) -> Option<u64> {
        self.primary().map(|primary| primary.position().history.epoch)
    }

    /// Whether this is a primary whose map is at least as new as that of its predecessors.
    pub(super) fn is_map_current(&self) -> bool {
        self.map_version > 0
            && self.primary().is_some_and(|primary| primary.map_version() <= self.map_version)
    }

    /// Makes the replicas acknowledge the stream without the usual delay.
    pub(super) fn request_ack(&mut self) {
        self.ack_requests += 1;
        self.ack_requested.notify_waiters();
        self.wake_senders();
    }

    pub(super) fn wake_senders(&mut self) {
        if std::mem::take(&mut self.has_idle_sender) {
            self.work.notify_waiters();
        }
    }

    pub(super) fn disconnect_replicas(&mut self) -> usize {
        let links = std::mem::take(&mut self.links);
        if let Some(primary) = self.primary_mut() {
            links.keys().for_each(|replica| primary.detach(*replica));
        }
        self.wake_senders();
        links.len()
    }
}
