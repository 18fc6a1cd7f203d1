//! The transfer of slots from the primary of one shard to the primary of another.

use std::mem;
use std::ops::Range;

use synod_engine::NodeId;
use synod_redis_core::{Import as ImportReport, Move, MoveId, Phase, Picture, ShardId};

use crate::copy::{Connection, ShardCopy, now_ms};
use crate::keys;
use crate::machine::Context;
use crate::message::{Frame, Stage};

/// The source's end of a move.
#[derive(Clone)]
pub(crate) struct Export {
    connection: Connection,
    target: ShardId,
    slots: Range<u16>,
    /// Effects on the slots that have not been sent.
    pending: Vec<u8>,
    /// The next key to copy.
    next_key: Option<u8>,
}

/// The target's end of a move.
#[derive(Clone, Copy)]
pub(crate) enum Import {
    Requested(Connection),
    /// The last completed stage comes with the end of this shard's stream at that time.
    Receiving(Connection, Option<(Stage, u64)>),
    Failed,
}

impl Export {
    pub(crate) fn append(&mut self, effects: &[u8]) {
        self.pending.extend(keys::effects_in(effects, &self.slots));
    }

    fn send(&mut self, context: &mut Context<'_>, completes: Option<Stage>) {
        let effects = mem::take(&mut self.pending);
        self.connection.send(context, self.target, Frame::Moved { effects, completes });
    }
}

impl ShardCopy {
    /// The move whose slots this copy must receive.
    fn incoming(&self) -> Option<&Move> {
        let moving = self.map.move_of(self.id)?;
        (moving.to == self.id && self.epoch() == Some(moving.to_epoch)).then_some(moving)
    }

    pub(crate) fn tick_transfers(&mut self, context: &mut Context<'_>, picture: &Picture) {
        if let Some(&Move { id, from, .. }) = self.incoming()
            && let Some(source) = picture.primary(from)
        {
            let connection = match self.import {
                Some(Import::Requested(connection)) if connection.peer == source => connection,
                None | Some(Import::Requested(_)) => Connection::open(context, source),
                Some(Import::Receiving(..) | Import::Failed) => return,
            };
            connection.send(context, from, Frame::Import(id));
            self.import = Some(Import::Requested(connection));
        }
        if let Some(export) = &mut self.export
            && let Some(first) = export.next_key
        {
            let (effects, next) = self.keys.dump(first, now_ms(context));
            export.append(&effects);
            export.next_key = next;
            export.send(context, next.is_none().then_some(Stage::Copied));
        }
    }

    pub(crate) fn begin_export(&mut self, connection: Connection, id: MoveId) {
        if let Some(moving) = self.map.move_of(self.id)
            && (moving.id, moving.from, Some(moving.from_epoch)) == (id, self.id, self.epoch())
            && self.is_map_current()
            && self.export.as_ref().is_none_or(|export| export.connection != connection)
        {
            let (target, slots) = (moving.to, moving.slots.clone());
            self.export =
                Some(Export { connection, target, slots, pending: Vec::new(), next_key: Some(0) });
        }
    }

    /// Sends the writes to the moving slots, and ends the export once they are sealed.
    pub(crate) fn send_moved(&mut self, context: &mut Context<'_>) {
        let Some(export) = &mut self.export else { return };
        let is_sealed =
            self.map.move_of(self.id).is_some_and(|moving| moving.phase == Phase::Sealed);
        if is_sealed && export.next_key.is_none() {
            export.send(context, Some(Stage::Sealed));
            self.export = None;
        } else if !export.pending.is_empty() {
            export.send(context, None);
        }
    }

    /// Handles a frame from the source.
    pub(crate) fn load(
        &mut self,
        context: &Context<'_>,
        connection: Connection,
        effects: &[u8],
        completes: Option<Stage>,
    ) {
        let Some(slots) = self.incoming().map(|moving| moving.slots.clone()) else { return };
        let (is_first, completed) = match self.import {
            Some(Import::Requested(own)) if own == connection => (true, None),
            Some(Import::Receiving(own, completed)) if own == connection => (false, completed),
            _ => return,
        };
        if matches!(completed, Some((Stage::Sealed, _))) {
            return;
        }
        if !self.is_map_current() || self.assignment.handover_to.is_some() {
            self.import = Some(Import::Failed);
            return;
        }
        if is_first {
            self.drop_foreign_slots(|slot| slots.contains(&slot));
        }
        self.keys.apply(effects, now_ms(context));
        self.commit(effects);
        let offset = self.position().map(|position| position.offset);
        self.import = Some(Import::Receiving(connection, completes.zip(offset).or(completed)));
    }

    pub(crate) fn close_transfers(&mut self, peer: NodeId) {
        self.export.take_if(|export| export.connection.peer == peer);
        match self.import {
            Some(Import::Receiving(_, Some((Stage::Sealed, _)))) => {}
            Some(Import::Receiving(own, _)) if own.peer == peer => {
                self.import = Some(Import::Failed);
            }
            Some(Import::Requested(own)) if own.peer == peer => self.import = None,
            _ => {}
        }
    }

    /// The progress that the planner is told, which counts only data that the replicas have too.
    pub(crate) fn import_report(&self) -> Option<(MoveId, ImportReport)> {
        let (moving, primary) = (self.incoming()?, self.primary()?);
        let has_replica = !primary.is_degraded();
        let is_replicated = |offset, version| has_replica && primary.is_replicated(offset, version);
        let report = match self.import? {
            Import::Failed => ImportReport::Failed,
            Import::Receiving(_, Some((Stage::Sealed, offset)))
                if moving.phase == Phase::Sealed && is_replicated(offset, self.map.version) =>
            {
                ImportReport::Ready
            }
            Import::Receiving(_, Some((stage, offset)))
                if stage == Stage::Sealed || is_replicated(offset, 0) =>
            {
                ImportReport::Copied
            }
            Import::Requested(_) | Import::Receiving(..) => return None,
        };
        Some((moving.id, report))
    }
}
