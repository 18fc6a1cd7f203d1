//! Runs a pipeline, in as many requests as its replies need.
//!
//! A response ends when its replies are large, and the gateway sends the *rest* of the commands
//! again. The leader remembers two things in between. A majority has confirmed the leader since the
//! rest has arrived, so the rest needs no further confirmation (invariant 3). And a read whose reply
//! had no room at the gateway has run, so its reply is kept (invariant 6).

use std::collections::BTreeMap;

use synod_redis_keyspace::{Blocked, Reply};
use synod_redis_scripts::Scripts;

use super::admission::{Bounds, LARGE_ROOM_BYTES};
use super::run::{Need, Run};
use super::transactions::run_watched;
use super::{Context, Leader};
use crate::driver::{LinkId, Output};
use crate::message::{Commands, Down, PIPELINE_BYTES, PipelineItem, Request, Response};

/// Time for which a rest is remembered. It may never come: its client may leave, or its node may
/// answer it. A later one is confirmed and run like a new pipeline.
const REST_TIMEOUT_MS: u64 = 2_000;

/// The leader's knowledge of the commands that a response has left over.
#[derive(Debug, Default)]
pub(super) struct Rest {
    /// The number of the request with that response.
    request: u64,
    until_ms: u64,
    /// Whether the gateway got that response, or an earlier one, only after a majority's answer.
    pub(super) is_confirmed: bool,
    /// The reply of the first command if that has run, and otherwise empty.
    reply: Vec<u8>,
}

/// The last rest of each connection.
#[derive(Debug, Default)]
pub(super) struct Rests {
    by_connection: BTreeMap<(LinkId, u64), Rest>,
    reply_bytes: usize,
}

impl Rests {
    pub(super) fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// Forgets the connection's rest. Returns it if `request` has exactly those commands.
    pub(super) fn take(&mut self, link: LinkId, request: &Request) -> Option<Rest> {
        let rest = self.by_connection.remove(&(link, request.connection))?;
        self.reply_bytes -= rest.reply.len();
        let has_room = request.room.is_none_or(|room| rest.reply.len() <= room.bytes);
        (request.follows == Some(rest.request) && has_room).then_some(rest)
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        for (_, rest) in self.by_connection.extract_if(.., |_, rest| rest.until_ms <= now_ms) {
            self.reply_bytes -= rest.reply.len();
        }
    }
}

impl Run<'_> {
    fn part(
        &mut self,
        part: PipelineItem<'_>,
        args: &[&[u8]],
        bounds: Bounds,
        scripts: &mut Scripts,
        reply: &mut Reply<'_>,
    ) -> Result<Option<Blocked>, Need> {
        match part {
            PipelineItem::Command => {
                self.bounded(bounds, reply, |run, reply| run.alone(args, Some(scripts), reply))
            }
            PipelineItem::Replies(replies) => {
                reply.raw(replies);
                Ok(None)
            }
            PipelineItem::Transaction { watches, commands } => {
                run_watched(self, &commands, watches, bounds, scripts, reply).map(|()| None)
            }
        }
    }
}

impl Leader {
    /// Whether a majority has confirmed this leader since the commands of `request` have arrived.
    pub(crate) fn has_confirmed(&self, link: LinkId, request: &Request) -> bool {
        let rest = self.rests.by_connection.get(&(link, request.connection));
        rest.is_some_and(|rest| request.follows == Some(rest.request) && rest.is_confirmed)
    }

    /// Runs the first commands of a pipeline. `kept` has the reply of the first command if that has
    /// run before. Afterwards the same holds for the first command that is left over.
    fn run_parts(
        &mut self,
        link: LinkId,
        request: &Request,
        kept: &mut Vec<u8>,
        scripts: &mut Scripts,
        response: &mut Response,
        context: &mut Context<'_>,
    ) -> Result<(), Need> {
        let bounds = self.bounds(request, context);
        let read_bounds = self.read_bounds(bounds, context);
        let first_record = self.open.records.len();
        let mut ending = Ok(());
        response.remaining_bytes = request.commands.bytes();
        request.commands.visit(|args, remaining_bytes| {
            let start = self.open.records.len();
            let replied_bytes = response.replies.len();
            let known = std::mem::take(kept);
            let part = if known.is_empty() {
                PipelineItem::of(args)
            } else {
                PipelineItem::Replies(&known)
            };
            let may_be_read = part.may_be_read(args);

            let reply = &mut Reply::new(&mut response.replies, request.protocol);
            let mut run = self.run(Some((link, request)), context);
            run.database = response.database;
            let part_bounds = if may_be_read { read_bounds } else { bounds };
            let ran = run.part(part, args, part_bounds, scripts, reply);
            response.database = run.database;

            // A snapshot in progress may have copied these keys already, and needs the effects too.
            context.snapshots.add(&self.open.records[start..]);
            let Ok(blocked) = ran else {
                ending = ran.map(drop);
                return false;
            };

            // As in Redis, blocked clients get a pushed item before the next command can take it.
            self.serve_waits(context);

            if let Some(blocked) = blocked {
                // A command that blocks ends the request. The gateway sends it again as a wait.
                let mut command = Commands::default();
                command.push(&blocked.args);
                response.replies.truncate(replied_bytes);
                response.blocked = Some((blocked.timeout_ms, command));
            } else if may_be_read && response.replies.len() - replied_bytes > bounds.room_bytes {
                // The read needs no undo, because it does no harm to run it again if its reply is lost.
                *kept = response.replies.split_off(replied_bytes);
                ending = Err(Need::Room(kept.len()));
                return false;
            }
            response.remaining_bytes = remaining_bytes;

            // Each further request costs a round trip, so reads use the room that their gateway
            // has set aside. The response of a write goes into the log, and stays small.
            let full_bytes = match self.open.records.len() > first_record {
                true => PIPELINE_BYTES,
                false => bounds.room_bytes.clamp(PIPELINE_BYTES, LARGE_ROOM_BYTES / 2),
            };
            response.blocked.is_none() && response.replies.len() < full_bytes
        });

        // A read beyond the room has grown the buffer, whose spare capacity no account covers.
        response.replies.shrink_to(2 * bounds.room_bytes.max(PIPELINE_BYTES));
        ending
    }

    /// Runs the first commands of a pipeline, which continues `rest`, and remembers the next rest.
    pub(super) fn run_pipeline(
        &mut self,
        (link, id): (LinkId, u64),
        request: &Request,
        mut rest: Rest,
        scripts: &mut Scripts,
        response: &mut Response,
        context: &mut Context<'_>,
    ) -> Result<(), Need> {
        let ending = self.run_parts(link, request, &mut rest.reply, scripts, response, context);
        if response.is_continued() {
            rest.request = id;
            rest.until_ms = context.now.monotonic_ms + REST_TIMEOUT_MS;
            // A response without replies only asks for room, and leaves without a majority's answer.
            rest.is_confirmed |= !response.replies.is_empty();
            self.rests.reply_bytes += rest.reply.len();
            let earlier = self.rests.by_connection.insert((link, request.connection), rest);
            assert!(earlier.is_none(), "a request takes the rest of its connection");
        }
        ending
    }

    /// Answers a confirmed rest, as soon as the effects that it may have seen are committed.
    pub(super) fn respond_to_rest(
        &mut self,
        (link, id): (LinkId, u64),
        response: Response,
        context: &mut Context<'_>,
    ) {
        assert!(self.open.records.is_empty(), "all effects are in sealed batches");
        match self.sealed.iter_mut().rfind(|batch| !batch.records.is_empty()) {
            Some(batch) => batch.add_response(link, id, response),
            None => context.out.push(Output::Down(link, Down::Response(id, response))),
        }
    }
}
