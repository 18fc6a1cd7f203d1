//! The messages of gateways, and the running of their requests.
//!
//! A request passes `receive`, may wait in `probes.rs` if it pushes or pops, and runs in `execute`.
//! Next: `pipelines.rs`, `run.rs` for each command, and then `Leader::flush` in `leader.rs`.

use synod_redis_keyspace::Reply;
use synod_redis_scripts::Scripts;

use super::admission::LARGE_ROOM_BYTES;
use super::peers::Peer;
use super::pops::UnprovenPops;
use super::probes::Liveness;
use super::run::{DISK_FULL, Need, Run};
use super::transactions::run_watched;
use super::{Context, Leader};
use crate::Rules;
use crate::driver::{LinkId, Output};
use crate::message::{Down, PIPELINE_BYTES, Request, Response, Up, Work};
use crate::record::Record;

/// From this number of blocked clients on, further ones share a confirmation in each tick.
const MANY_WAITS: usize = 64;

impl Leader {
    pub(crate) fn receive(
        &mut self,
        link: LinkId,
        message: Up,
        scripts: &mut Scripts,
        context: &mut Context<'_>,
    ) {
        match (message, self.peers.0.get_mut(&link)) {
            (Up::Hello { gateway, fence, .. }, None) => {
                // No request of an earlier link may run after the fence.
                let earlier = self.peers.0.iter().find(|(_, peer)| peer.gateway == gateway);
                if let Some(earlier) = earlier.map(|(link, _)| *link) {
                    self.remove_peer(earlier, context);
                    context.out.push(Output::Close(earlier));
                }
                // Requests follow the welcome, so they show that the gateway has run since now. This
                // node's own gateway runs whenever the leader does.
                let is_local = context.local_link == Some(link);
                let liveness =
                    Liveness::new(if is_local { u64::MAX } else { self.pushes.last_arrival });
                let peer =
                    Peer { gateway, fence, is_fence_due: fence != 0, liveness, ..Peer::default() };
                self.peers.0.insert(link, peer);
                self.add_fences();
                // The first reading lets the gateway notice a freeze before it sends its pops.
                self.send_clock(link, context);
                context.out.push(Output::Down(link, Down::Welcome));
                self.send_clock(link, context);
            }
            (_, None) | (Up::Hello { .. }, Some(_)) => context.out.push(Output::Close(link)),
            (Up::Request(id, request), Some(_)) => {
                self.run_or_hold(link, id, request, scripts, context);
            }
            (Up::Cancel(id), Some(peer)) => match peer.waits.get(&id).copied() {
                Some(number) => {
                    // The command's first attempt has found nothing, and a majority has confirmed
                    // that. The end of its wait shows nothing more, and needs no confirmation.
                    let database = self.end_wait(number, context).database;
                    let response = Response { database, ..Response::default() };
                    context.out.push(Output::Down(link, Down::Response(id, response)));
                }
                None if self.held.cancel(link, id) => {
                    context.out.push(Output::Down(link, Down::Undone(id)));
                }
                None => {}
            },
            (Up::Unwatch(connection), Some(peer)) => {
                peer.watches.remove(&connection);
                // A connection with a request unwatches only at its end. No watch may begin later.
                self.held.remove_connection(link, connection);
            }
            (Up::Alive, Some(peer)) => peer.liveness.answered(context.now.monotonic_ms),
            (Up::Listen(kind, name, count), Some(peer)) => peer.listeners.set(kind, &name, count),
            (Up::Listed(node), Some(peer)) => peer.listed_node = Some(node),
            (Up::Unlisted(node), Some(_)) => self.peers.unlist(node),
        }
    }

    /// An item that a blocked command took now would be lost with its client.
    pub(crate) fn remove_peer(&mut self, link: LinkId, context: &mut Context<'_>) {
        self.held.remove_link(link);
        let Some(peer) = self.peers.remove(link) else { return };
        for number in peer.waits.into_values() {
            self.end_wait(number, context);
        }
    }

    pub(super) fn run<'a>(
        &'a mut self,
        client: Option<(LinkId, &'a Request)>,
        context: &'a mut Context<'_>,
    ) -> Run<'a> {
        Run {
            is_disk_full: self.is_disk_full(),
            proven: client.map_or(u64::MAX, |(link, _)| self.proven(link, context)),
            is_compound: false,
            unproven: UnprovenPops::default(),
            pressure: context.pressure,
            members: match context.config.rules.unlisted_node_gets_messages() {
                true => context.members,
                false => Some(&[]),
            },
            has_added: false,
            has_written: false,
            state: context.state,
            peers: &mut self.peers,
            pushes: &mut self.pushes,
            script_calls: &mut self.script_calls,
            lists_calls: false,
            batch: self.last_number + 1,
            records: &mut self.open.records,
            scratch: &mut self.scratch,
            now: context.now,
            allowance_bytes: context.allowance_bytes,
            check: context.config.check,
            run_read: context.config.run_read,
            database: client.map_or(0, |(_, request)| request.database),
            client,
        }
    }

    pub(super) fn execute(
        &mut self,
        link: LinkId,
        id: u64,
        request: Request,
        scripts: &mut Scripts,
        context: &mut Context<'_>,
    ) {
        // A busy leader need not store the request. The gateway has it, and sends it again.
        if self.puts_off(&request, context) {
            return context.out.push(Output::Down(link, Down::Undone(id)));
        }
        // The response joins the batch of the fence, and is undone with it if the log refuses that.
        if self.needs_fence(&request, context) {
            self.peers.request_fence(link);
            self.add_fences();
        }

        // The request changes the keys now, before its commit, so that the next one can build on
        // it. No client sees the change early, because all later responses wait too (invariant 3).
        let start = self.open.records.len();
        let mut response = Response { database: request.database, ..Response::default() };
        let bounds = self.bounds(&request, context);
        if request.room.is_some() && bounds.room_bytes > LARGE_ROOM_BYTES {
            // A buffer that grows by doubling could take twice the room.
            response.replies.reserve_exact(bounds.room_bytes);
        }

        let rest = self.rests.take(link, &request).unwrap_or_default();
        let is_confirmed = rest.is_confirmed;
        let ran = match request.work {
            Work::Pipeline => {
                self.run_pipeline((link, id), &request, rest, scripts, &mut response, context)
            }
            Work::Transaction(watches) => {
                let mut run = self.run(Some((link, &request)), context);
                let reply = &mut Reply::new(&mut response.replies, request.protocol);
                let ran = run_watched(&mut run, &request.commands, watches, bounds, scripts, reply);
                response.database = run.database;
                context.snapshots.add(&self.open.records[start..]);
                ran
            }
            Work::Wait => return self.begin_wait(link, id, request, context),
            Work::Configure => {
                self.configure(&request, &mut Reply::new(&mut response.replies, request.protocol));
                // The leader obeys a setting only once it has applied the record, and a follower may do
                // that first. So the response stays out of the log. Repeating the request does no harm.
                return self.respond((link, id), false, response);
            }
        };

        match ran {
            Err(Need::Room(bytes)) => response.needed_bytes = Some(bytes),
            Err(Need::Proof(popped)) if response.replies.is_empty() => {
                return self.hold_again(link, id, request, popped);
            }
            // The gateway sends the rest of a pipeline again, with the undone command first.
            Err(Need::Proof(_)) | Ok(()) => {}
        }
        response.script_calls = std::mem::take(&mut self.script_calls);
        if is_confirmed && self.open.records.is_empty() && !response.replies.is_empty() {
            self.respond_to_rest((link, id), response, context);
        } else {
            self.conclude((link, id), &request, start, response, context);
        }
        self.serve_waits(context);
    }

    fn configure(&mut self, request: &Request, reply: &mut Reply<'_>) {
        if self.is_disk_full() {
            return reply.error(DISK_FULL);
        }
        request.commands.visit(|pair, _| {
            if let [Ok(name), Ok(value)] =
                Vec::from_iter(pair.iter().map(|text| str::from_utf8(text)))[..]
            {
                Record::Setting { name, value }.write(&mut self.open.records);
            }
            true
        });
        reply.ok();
    }

    /// Answers a request whose records begin at `start` in the open batch.
    pub(super) fn conclude(
        &mut self,
        (link, id): (LinkId, u64),
        request: &Request,
        start: usize,
        mut response: Response,
        context: &mut Context<'_>,
    ) {
        let has_run = response.needed_bytes.is_none() || !response.replies.is_empty();
        // The gateway can do nothing about the leader's own lack of room.
        response.needed_bytes.take_if(|bytes| request.room.is_none_or(|room| *bytes <= room.bytes));
        if has_run {
            let has_written = request.may_write && self.open.records.len() > start;
            return self.respond((link, id), has_written, response);
        }

        // No client sees this answer, so it need not wait for a majority.
        let message = match response.needed_bytes {
            Some(_) => Down::Response(id, response),
            None => Down::Undone(id),
        };
        context.out.push(Output::Down(link, message));
    }

    /// Queues a response. That of a write also goes into the log, for a gateway that loses its link.
    fn respond(&mut self, (link, request): (LinkId, u64), has_written: bool, response: Response) {
        if let Some(peer) = self.peers.get(link).filter(|_| has_written) {
            assert!(self.scratch.is_empty(), "all effects are recorded before their response");
            response.write(&mut self.scratch);
            Record::Response { gateway: peer.gateway, request, response: &self.scratch }
                .write(&mut self.open.records);
            self.scratch.clear();
        }
        self.scratch.shrink_to(PIPELINE_BYTES);

        // Idle workers poll all the time, and no client waits for the news that its command blocks.
        let only_blocks = response.blocked.is_some() && response.replies.is_empty();
        self.open.unhurried += usize::from(only_blocks && self.waits.len() >= MANY_WAITS);
        self.open.add_response(link, request, response);
    }
}
