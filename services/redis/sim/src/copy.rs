//! One copy of a shard: its role, its commands, and the replies that wait for its replicas.

use std::mem;
use std::sync::Arc;

use synod_consensus::Epoch;
use synod_election::failover::Progress;
use synod_election::failover::hosted::{self, Assignment, CopyReport};
use synod_engine::{Instant, NodeId, SmallMap, Without};
use synod_redis_core::replication::{History, Position, Primary, Replica, Settings};
use synod_redis_core::{Map, Phase, Picture, ShardId};
use synod_sim::Caller;

use crate::keys::{self, Keys};
use crate::machine::Context;
use crate::message::{Answer, Command, Event, Frame, Message};
use crate::stream::{Feed, Upstream};
use crate::transfer::{Export, Import};

pub(crate) fn now_ms(context: &Context<'_>) -> u64 {
    context.now().as_nanos() / 1_000_000
}

/// The local end of a connection to a copy on another host.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Connection {
    pub(crate) peer: NodeId,
    pub(crate) id: u64,
}

impl Connection {
    pub(crate) fn open(context: &mut Context<'_>, peer: NodeId) -> Self {
        Self { peer, id: context.random().bits() }
    }

    /// Sends a frame to the peer's copy of `shard`.
    pub(crate) fn send(self, context: &mut Context<'_>, shard: ShardId, frame: Frame) {
        context.send_now(self.peer, Message::Frame { shard, connection: self.id, frame });
    }
}

#[derive(Clone)]
pub(crate) enum Role {
    Primary(Box<Primary>),
    Replica(Replica),
}

#[derive(Clone)]
pub(crate) struct ShardCopy {
    pub(crate) id: ShardId,
    rules: Without,
    pub(crate) keys: Keys,
    pub(crate) role: Role,
    pub(crate) assignment: Assignment,
    pub(crate) map: Arc<Map>,
    /// The version of the map for which this primary has dropped the slots of other shards.
    swept_version: u64,
    /// The replies that may leave once their offset is released.
    held: Vec<(u64, Caller, Answer)>,
    pub(crate) feeds: SmallMap<NodeId, Feed>,
    pub(crate) upstream: Option<Upstream>,
    pub(crate) export: Option<Export>,
    pub(crate) import: Option<Import>,
    reported: Summary,
}

/// The facts whose change is reported to the election without delay.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct Summary {
    serial: u64,
    is_complete: bool,
    has_data: bool,
    wanted_version: u64,
    handover_ready: Option<NodeId>,
}

impl ShardCopy {
    pub(crate) fn new(id: ShardId, rules: Without) -> Self {
        Self {
            id,
            rules,
            keys: Keys::default(),
            role: Role::Replica(Replica::with_rules(rules)),
            assignment: Assignment::default(),
            map: Arc::default(),
            swept_version: 0,
            held: Vec::new(),
            feeds: SmallMap::new(),
            upstream: None,
            export: None,
            import: None,
            reported: Summary::default(),
        }
    }

    pub(crate) fn primary(&self) -> Option<&Primary> {
        match &self.role {
            Role::Primary(primary) => Some(primary),
            Role::Replica(_) => None,
        }
    }

    /// The epoch in which this copy is the primary.
    pub(crate) fn epoch(&self) -> Option<u64> {
        self.primary().map(|primary| primary.position().history.epoch)
    }

    pub(crate) fn position(&self) -> Option<Position> {
        match &self.role {
            Role::Primary(primary) => Some(primary.position()),
            Role::Replica(replica) => replica.position(),
        }
    }

    /// Whether this is a primary whose map is at least as new as that of its predecessors.
    pub(crate) fn is_map_current(&self) -> bool {
        self.primary().is_some_and(|primary| primary.map_version() <= self.map.version)
    }

    pub(crate) fn obey(&mut self, context: &mut Context<'_>, picture: &Picture, job: &Assignment) {
        let move_id = |map: &Map| map.move_of(self.id).map(|moving| moving.id);
        if move_id(&self.map) != move_id(&picture.map) {
            (self.export, self.import) = (None, None);
        }
        self.map = picture.map.clone();
        if (job.role, job.epoch) != (self.assignment.role, self.assignment.epoch) {
            self.upstream = None;
        }
        self.assignment.clone_from(job);
        let epoch = (job.role == hosted::Role::Primary).then_some(job.epoch);
        if self.epoch() != epoch {
            self.change_role(context, epoch);
        }
        let Role::Primary(primary) = &mut self.role else { return self.follow(context) };
        let replicas: Vec<_> =
            job.copies.iter().copied().filter(|host| *host != picture.me).collect();
        primary.set_replicas(&replicas);
        primary.set_safe(self.map.safe);
        primary.observe_map(self.map.version);
        primary.recorded(job.recorded);
        self.sweep();
    }

    /// Demotes the copy, and promotes it if it has an epoch.
    fn change_role(&mut self, context: &mut Context<'_>, epoch: Option<u64>) {
        let replica =
            match mem::replace(&mut self.role, Role::Replica(Replica::with_rules(self.rules))) {
                Role::Primary(primary) => primary.demote(),
                Role::Replica(replica) => replica,
            };
        self.held.clear();
        self.feeds.clear();
        (self.export, self.import, self.swept_version) = (None, None, 0);
        let Some(epoch) = epoch else {
            self.role = Role::Replica(replica);
            return;
        };
        let (now_ms, is_empty) = (now_ms(context), replica.position().is_none());
        let history = History { epoch, nonce: context.random().bits() };
        self.role = Role::Primary(Box::new(replica.promote(history, Settings::default(), now_ms)));
        context
            .emit_now(Event::Promoted { assignment: Box::new(self.assignment.clone()), is_empty });
        if is_empty {
            self.keys = Keys::default();
        }
    }

    /// Drops the slots that a finished move has taken away, or that a cancelled one has left behind.
    fn sweep(&mut self) {
        if self.is_map_current()
            && self.assignment.handover_to.is_none()
            && self.swept_version != self.map.version
        {
            self.swept_version = self.map.version;
            let kept = self.map.move_of(self.id).map_or(0..0, |moving| moving.slots.clone());
            self.drop_foreign_slots(|slot| !kept.contains(&slot));
        }
    }

    pub(crate) fn drop_foreign_slots(&mut self, is_selected: impl Fn(u16) -> bool) {
        let is_foreign = |slot| is_selected(slot) && self.map.shard_of(slot) != Some(self.id);
        let effects = self.keys.drop_slots(is_foreign);
        self.commit(&effects);
    }

    /// Whether a command on a key of this shard may run.
    pub(crate) fn admits(&self, now: Instant, key: u8, command: Command) -> bool {
        let moving = self.map.move_of(self.id).filter(|moving| moving.phase == Phase::Sealed);
        self.is_map_current()
            && self.assignment.lease.is_some_and(|lease| now < lease)
            && !moving.is_some_and(|moving| moving.slots.contains(&keys::slot(key)))
            && (command == Command::Get || self.assignment.handover_to.is_none())
    }

    pub(crate) fn execute(
        &mut self,
        context: &mut Context<'_>,
        caller: Caller,
        key: u8,
        command: Command,
    ) {
        let (answer, effects) = self.keys.execute(key, command, now_ms(context));
        context.emit_now(Event::Served { shard: self.id, epoch: self.assignment.epoch });
        let mut awaited = self.commit(&effects);
        if matches!(command, Command::Lock(_) | Command::Unlock(_)) {
            awaited = awaited.or_else(|| self.primary()?.unreleased());
        }
        match awaited {
            Some(offset) => self.held.push((offset, caller, answer)),
            None => context.emit_now(Event::Answer(caller, answer)),
        }
    }

    /// Appends effects to the stream. Returns the offset that the reply must wait for.
    pub(crate) fn commit(&mut self, effects: &[u8]) -> Option<u64> {
        let Role::Primary(primary) = &mut self.role else { return None };
        if let Some(export) = &mut self.export {
            export.append(effects);
        }
        primary.commit(effects)
    }

    pub(crate) fn receive(
        &mut self,
        context: &mut Context<'_>,
        peer: NodeId,
        id: u64,
        frame: Frame,
    ) {
        let connection = Connection { peer, id };
        match frame {
            Frame::Follow { epoch, position } => self.attach(context, connection, epoch, position),
            Frame::Ack(ack) => self.acknowledge(context, connection, ack),
            Frame::Start(_) | Frame::Batch(_) | Frame::Keys { .. } => {
                self.replicate(context, connection, &frame);
            }
            Frame::Import(id) => self.begin_export(connection, id),
            Frame::Moved { effects, completes } => {
                self.load(context, connection, &effects, completes);
            }
        }
    }

    pub(crate) fn disconnect(&mut self, peer: NodeId) {
        self.close_streams(peer);
        self.close_transfers(peer);
    }

    pub(crate) fn tick(&mut self, context: &mut Context<'_>, picture: &Picture) {
        self.follow(context);
        self.tick_feeds(context);
        self.tick_transfers(context, picture);
    }

    /// Sends effects and released replies. Returns whether the election needs a report.
    pub(crate) fn flush(&mut self, context: &mut Context<'_>) -> bool {
        self.send_batches(context);
        self.send_moved(context);
        let released = self.primary().map_or(0, Primary::released);
        for (_, caller, answer) in self.held.extract_if(.., |(offset, ..)| *offset <= released) {
            context.emit_now(Event::Answer(caller, answer));
        }
        let summary = Summary {
            serial: self.assignment.serial,
            is_complete: self.position().is_some(),
            has_data: self.position().is_some_and(|position| position.offset > 0),
            wanted_version: self.primary().map_or(0, |primary| primary.wanted().version),
            handover_ready: self.handover_ready(),
        };
        if summary.has_data != self.reported.has_data {
            context.emit_now(Event::Holds { shard: self.id, has_data: summary.has_data });
        }
        if summary.handover_ready.is_some() && self.reported.handover_ready.is_none() {
            context.emit_now(Event::Reached("handover"));
        }
        mem::replace(&mut self.reported, summary) != summary
    }

    fn handover_ready(&self) -> Option<NodeId> {
        let primary = self.primary()?;
        self.assignment.handover_to.filter(|successor| primary.has_everything(*successor))
    }

    pub(crate) fn report(&self) -> CopyReport {
        let wanted = self.primary().map(|primary| primary.wanted().clone()).unwrap_or_default();
        let progress = |position: Position| Progress {
            epoch: Epoch(position.history.epoch),
            offset: position.offset,
        };
        CopyReport {
            shard: self.id.0,
            serial: self.assignment.serial,
            progress: self.position().map(progress),
            caught_up: wanted.replicas.clone(),
            wanted: hosted::InSync { version: wanted.version, replicas: wanted.replicas },
            handover_ready: self.handover_ready(),
        }
    }
}
