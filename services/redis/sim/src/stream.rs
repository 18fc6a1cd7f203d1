//! The connections between a primary and its replicas.

use synod_election::failover::hosted;
use synod_engine::NodeId;
use synod_redis_core::replication::{Ack, Position};

use crate::copy::{Connection, Role, ShardCopy, now_ms};
use crate::keys::Keys;
use crate::machine::Context;
use crate::message::{Event, Frame};

/// Time after which a replica repeats a request that the primary has ignored.
const RETRY_MS: u64 = 150;
/// Time without a frame after which a replica opens a new connection.
const SILENCE_MS: u64 = 2000;

/// The primary's end of a connection.
#[derive(Clone)]
pub(crate) struct Feed {
    connection: Connection,
    /// The next key of the full copy.
    next_key: Option<u8>,
}

/// The replica's end of a connection.
#[derive(Clone)]
pub(crate) struct Upstream {
    connection: Connection,
    is_accepted: bool,
    retry_at_ms: u64,
}

impl ShardCopy {
    /// Connects a replica to its primary, unless it is connected.
    pub(crate) fn follow(&mut self, context: &mut Context<'_>) {
        let now_ms = now_ms(context);
        let (hosted::Role::Replica, Some(primary)) =
            (self.assignment.role, self.assignment.primary)
        else {
            return;
        };
        let connection = match &self.upstream {
            Some(upstream) if now_ms < upstream.retry_at_ms => return,
            Some(upstream) if !upstream.is_accepted => upstream.connection,
            Some(_) | None => Connection::open(context, primary),
        };
        let frame = Frame::Follow { epoch: self.assignment.epoch, position: self.position() };
        connection.send(context, self.id, frame);
        self.upstream =
            Some(Upstream { connection, is_accepted: false, retry_at_ms: now_ms + RETRY_MS });
    }

    pub(crate) fn attach(
        &mut self,
        context: &mut Context<'_>,
        connection: Connection,
        epoch: u64,
        position: Option<Position>,
    ) {
        let is_new =
            self.feeds.get(&connection.peer).is_none_or(|feed| feed.connection != connection);
        let may_attach = is_new && self.epoch() == Some(epoch);
        if let Role::Primary(primary) = &mut self.role
            && may_attach
            && let Some(start) = primary.attach(connection.peer, position, now_ms(context))
        {
            context.emit_now(Event::Reached(match (start.is_full, position) {
                (false, _) => "partial resynchronisation",
                (true, None) => "full copy",
                (true, Some(_)) => "replica emptied for a full copy",
            }));
            connection.send(context, self.id, Frame::Start(start));
            if let Some(batch) = primary.heartbeat(connection.peer) {
                connection.send(context, self.id, Frame::Batch(batch));
            }
            self.feeds
                .insert(connection.peer, Feed { connection, next_key: start.is_full.then_some(0) });
        }
    }

    pub(crate) fn acknowledge(&mut self, context: &Context<'_>, connection: Connection, ack: Ack) {
        if let Role::Primary(primary) = &mut self.role
            && self.feeds.get(&connection.peer).is_some_and(|feed| feed.connection == connection)
        {
            primary.acknowledge(connection.peer, ack, now_ms(context));
        }
    }

    /// Handles a frame from the primary.
    pub(crate) fn replicate(
        &mut self,
        context: &mut Context<'_>,
        connection: Connection,
        frame: &Frame,
    ) {
        let upstream = self.upstream.as_mut().filter(|upstream| upstream.connection == connection);
        let (Role::Replica(replica), Some(upstream)) = (&mut self.role, upstream) else { return };
        let now_ms = now_ms(context);
        match frame {
            Frame::Start(start) if replica.start(self.assignment.epoch, start).is_ok() => {
                upstream.is_accepted = true;
                if start.is_full {
                    self.keys = Keys::default();
                }
            }
            Frame::Batch(batch) if upstream.is_accepted && replica.batch(batch).is_ok() => {
                self.keys.apply(&batch.effects, now_ms);
                connection.send(context, self.id, Frame::Ack(replica.ack()));
            }
            Frame::Keys { effects, is_last } if upstream.is_accepted => {
                self.keys.apply(effects, now_ms);
                if *is_last {
                    replica.finish_copy();
                }
            }
            _ => {
                self.upstream = None;
                return;
            }
        }
        upstream.retry_at_ms = now_ms + SILENCE_MS;
    }

    pub(crate) fn send_batches(&mut self, context: &mut Context<'_>) {
        let Role::Primary(primary) = &mut self.role else { return };
        for (replica, feed) in &self.feeds {
            while let Some(batch) = primary.next_batch(*replica) {
                feed.connection.send(context, self.id, Frame::Batch(batch));
            }
        }
    }

    /// Sends the next step of each full copy, and heartbeats.
    pub(crate) fn tick_feeds(&mut self, context: &mut Context<'_>) {
        self.send_batches(context);
        let Role::Primary(primary) = &mut self.role else { return };
        primary.tick(now_ms(context));
        self.feeds.retain(|replica, _| primary.is_attached(*replica));
        for (replica, feed) in &mut self.feeds {
            if let Some(first) = feed.next_key {
                let (effects, next) = self.keys.dump(first, now_ms(context));
                feed.next_key = next;
                feed.connection.send(
                    context,
                    self.id,
                    Frame::Keys { effects, is_last: next.is_none() },
                );
                if next.is_none() {
                    primary.finish_copy(*replica);
                }
            }
            if let Some(batch) = primary.heartbeat(*replica) {
                feed.connection.send(context, self.id, Frame::Batch(batch));
            }
        }
    }

    pub(crate) fn close_streams(&mut self, peer: NodeId) {
        self.upstream.take_if(|upstream| upstream.connection.peer == peer);
        if let (Role::Primary(primary), Some(_)) = (&mut self.role, self.feeds.remove(&peer)) {
            primary.detach(peer);
        }
    }
}
