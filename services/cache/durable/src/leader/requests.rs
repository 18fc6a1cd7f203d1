//! The messages of gateways: pipelines, transactions, and commands that wait.

use synod_cache_keyspace::command::Command;
use synod_cache_keyspace::{Flags, Reply};
use synod_cache_scripts::{Scripts, Target};

use super::admission::{Bounds, LARGE_ROOM_BYTES};
use super::peers::Peer;
use super::run::{DISK_FULL, Run};
use super::{Context, Leader};
use crate::message::{Commands, Down, Request, Response, Up, Work};
use crate::record::Record;
use crate::server::{LinkId, Output};

/// A pipeline ends after replies of this size. Its gateway sends them, and then the rest.
const PIPELINE_BYTES: usize = 64 << 10;
/// Limit on a transaction's replies, new data and effects together.
const TRANSACTION_BYTES: usize = 256 << 20;

impl Leader {
    pub(crate) fn receive(
        &mut self,
        link: LinkId,
        message: Up,
        scripts: &mut Scripts,
        context: &mut Context<'_>,
    ) {
        match (message, self.peers.0.get_mut(&link)) {
            (Up::Hello { gateway, fence }, None) => {
                // No request of an earlier link may run after the fence.
                let earlier = self.peers.0.iter().find(|(_, peer)| peer.gateway == gateway);
                if let Some(earlier) = earlier.map(|(link, _)| *link) {
                    self.remove_peer(earlier, context);
                    context.out.push(Output::Close(earlier));
                }
                self.peers.0.insert(
                    link,
                    Peer { gateway, fence, is_fence_due: fence != 0, ..Peer::default() },
                );
                self.add_fences();
                context.out.push(Output::Down(link, Down::Welcome));
            }
            (_, None) | (Up::Hello { .. }, Some(_)) => context.out.push(Output::Close(link)),
            (Up::Request(id, request), Some(_)) => {
                self.execute(link, id, request, scripts, context);
            }
            (Up::Cancel(id), Some(peer)) => {
                if let Some(number) = peer.waits.get(&id).copied() {
                    let request = self.end_wait(number, context);
                    self.open.responses.push((
                        link,
                        id,
                        Response { database: request.database, ..Response::default() },
                    ));
                }
            }
            (Up::Unwatch(connection), Some(peer)) => drop(peer.watches.remove(&connection)),
            (Up::Listen(kind, name, count), Some(peer)) => peer.listeners.set(kind, &name, count),
        }
    }

    /// An item that a blocked command took now would be lost with its client.
    pub(crate) fn remove_peer(&mut self, link: LinkId, context: &mut Context<'_>) {
        for number in
            self.peers.0.remove(&link).into_iter().flat_map(|peer| peer.waits.into_values())
        {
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
            pressure: context.pressure,
            has_added: false,
            state: context.state,
            peers: &mut self.peers,
            records: &mut self.open.records,
            scratch: &mut self.scratch,
            now: context.now,
            allowance_bytes: context.allowance_bytes,
            check: context.config.check,
            database: client.map_or(0, |(_, request)| request.database),
            client,
        }
    }

    fn execute(
        &mut self,
        link: LinkId,
        id: u64,
        request: Request,
        scripts: &mut Scripts,
        context: &mut Context<'_>,
    ) {
        if self.puts_off(&request, context) {
            return context.out.push(Output::Down(link, Down::Undone(id)));
        }
        let start = self.open.records.len();
        let mut response = Response { database: request.database, ..Response::default() };
        let bounds = self.bounds(&request, context);
        if request.room.is_some() && bounds.room_bytes > LARGE_ROOM_BYTES {
            // A buffer that grows by doubling could take twice the room.
            response.replies.reserve_exact(bounds.room_bytes);
        }

        match request.work {
            Work::Pipeline => self.run_pipeline(link, &request, scripts, &mut response, context),
            Work::Transaction(watches) => {
                let mut run = self.run(Some((link, &request)), context);
                let reply = &mut Reply::new(&mut response.replies, request.protocol);
                response.needed_bytes =
                    run_watched(&mut run, &request, watches, bounds, scripts, reply).err();
                response.database = run.database;
                context.snapshots.add(&self.open.records[start..]);
            }
            Work::Wait => {
                self.last_wait += 1;
                let (number, keyspace) = (self.last_wait, context.state.database(request.database));
                request.commands.visit(|args, _| {
                    Command::find(args[0]).inspect(|command| keyspace.block(number, command, args));
                    false
                });
                self.peers.0.entry(link).and_modify(|peer| _ = peer.waits.insert(id, number));
                self.waits.insert(number, (link, id, request));
                self.retry(number, context);
                return self.serve_waits(context);
            }
            Work::Configure if self.is_disk_full() => {
                Reply::new(&mut response.replies, request.protocol).error(DISK_FULL);
            }
            Work::Configure => {
                request.commands.visit(|pair, _| {
                    if let [Ok(name), Ok(value)] =
                        Vec::from_iter(pair.iter().map(|text| str::from_utf8(text)))[..]
                    {
                        Record::Setting { name, value }.write(&mut self.open.records);
                    }
                    true
                });
                Reply::new(&mut response.replies, request.protocol).ok();
                // The leader obeys a setting only once it has applied the record, and a follower may do
                // that first. So the response stays out of the log. Repeating the request does no harm.
                return self.respond((link, id), false, response);
            }
        }
        self.conclude((link, id), &request, start, response, context);
        self.serve_waits(context);
    }

    fn run_pipeline(
        &mut self,
        link: LinkId,
        request: &Request,
        scripts: &mut Scripts,
        response: &mut Response,
        context: &mut Context<'_>,
    ) {
        let bounds = self.bounds(request, context);
        response.remaining_bytes = request.commands.bytes();
        request.commands.visit(|args, remaining_bytes| {
            let (start, replied) = (self.open.records.len(), response.replies.len());
            let reply = &mut Reply::new(&mut response.replies, request.protocol);
            let ran =
                self.run(Some((link, request)), context)
                    .bounded(bounds, reply, |run, reply| run.alone(args, Some(scripts), reply));
            let Ok(blocked) = ran else {
                response.needed_bytes = ran.err();
                return false;
            };
            context.snapshots.add(&self.open.records[start..]);
            self.serve_waits(context);

            response.remaining_bytes = remaining_bytes;
            if let Some(blocked) = blocked {
                let mut command = Commands::default();
                command.push(&blocked.args);
                response.replies.truncate(replied);
                response.blocked = Some((blocked.timeout_ms, command));
            }
            response.blocked.is_none() && response.replies.len() < PIPELINE_BYTES
        });
    }

    /// Answers a request whose records begin at `start` in the open batch.
    fn conclude(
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
            response.write(&mut self.scratch);
            Record::Response { gateway: peer.gateway, request, response: &self.scratch }
                .write(&mut self.open.records);
            self.scratch.clear();
        }
        self.scratch.shrink_to(PIPELINE_BYTES);
        self.open.reply_bytes += response.replies.len();
        self.open.responses.push((link, request, response));
    }

    /// Serves blocked clients before any other command runs, as Redis does.
    pub(super) fn serve_waits(&mut self, context: &mut Context<'_>) {
        // With a full disk they stay blocked, and their keys stay marked as changed.
        while !self.waits.is_empty() && !self.is_disk_full() {
            let woken = context
                .state
                .databases_mut()
                .find_map(|(_, keyspace)| keyspace.next_woken(context.now));
            let Some(number) = woken else { return };
            self.retry(number, context);
        }
    }

    fn retry(&mut self, number: u64, context: &mut Context<'_>) {
        let Some((link, id, request)) = self.waits.remove(&number) else { return };
        let start = self.open.records.len();
        let mut response = Response { database: request.database, ..Response::default() };
        let mut is_blocked = false;
        let mut bounds = self.bounds(&request, context);
        if request.may_write && self.held_reply_bytes() <= LARGE_ROOM_BYTES {
            // A client that waited for room would lose its place in the queue. That must be accepted
            // once replies pile up, because `BLMOVE` and `XREADGROUP` can hand one item to all clients.
            bounds.room_bytes = bounds.max_bytes;
        }
        request.commands.visit(|args, _| {
            let reply = &mut Reply::new(&mut response.replies, request.protocol);
            let mut run = self.run(Some((link, &request)), context);
            match run.bounded(bounds, reply, |run, reply| run.alone(args, None, reply)) {
                Ok(blocked) => is_blocked = blocked.is_some(),
                Err(bytes) => response.needed_bytes = Some(bytes),
            }
            false
        });
        context.snapshots.add(&self.open.records[start..]);

        self.waits.insert(number, (link, id, request));
        if !is_blocked {
            let request = self.end_wait(number, context);
            self.conclude((link, id), &request, start, response, context);
        }
    }

    fn end_wait(&mut self, number: u64, context: &mut Context<'_>) -> Request {
        let (link, id, request) =
            self.waits.remove(&number).expect("peers list only current waits");
        self.peers.0.entry(link).and_modify(|peer| _ = peer.waits.remove(&id));
        context.state.database(request.database).unblock(number);
        request
    }
}

/// Runs a transaction if its `count` watches are unchanged. Fails as [`Run::bounded`] does.
fn run_watched(
    run: &mut Run<'_>,
    request: &Request,
    count: u64,
    bounds: Bounds,
    scripts: &mut Scripts,
    reply: &mut Reply<'_>,
) -> Result<(), usize> {
    let Some(watches) = run.take_unchanged_watches(count) else {
        reply.null_array();
        return Ok(());
    };
    let ran =
        run.bounded(bounds, reply, |run, reply| run_transaction(run, request, scripts, reply));
    if ran.is_err() {
        // The next attempt needs new watches, because the undone writes have triggered these.
        watches.iter().for_each(|(database, watch)| run.watch(*database, &[watch.key()]));
    }
    ran
}

fn run_transaction(
    run: &mut Run<'_>,
    request: &Request,
    scripts: &mut Scripts,
    reply: &mut Reply<'_>,
) {
    let (mut count, mut grows, mut disk_refusal) = (0, false, None);
    request.commands.visit(|args, _| {
        if let Some(command) = Command::find(args[0]) {
            grows |= command.flags.contains(Flags::DENYOOM);
            disk_refusal = disk_refusal.or(run.disk_refusal(command));
        }
        count += 1;
        true
    });
    let discard = |why: &str, reply: &mut Reply<'_>| {
        reply.rewind(0);
        reply.error(&format!("EXECABORT Transaction discarded because of: {why}"));
    };
    if let Some(error) = disk_refusal {
        return discard(error, reply);
    } else if grows && !run.admit() {
        return discard(run.refusal(), reply);
    }

    let (checkpoint, used_bytes) = (run.checkpoint(), run.state.used_bytes());
    let mut failure = None;
    reply.array(count);
    request.commands.visit(|args, _| {
        let is_whole = run.within_transaction(args, scripts, reply);
        let growth = run.state.used_bytes().saturating_sub(used_bytes) as usize;
        if !is_whole {
            failure = Some("a script has exceeded a limit");
        } else if reply.position() + growth + run.records.len() - checkpoint.records
            > TRANSACTION_BYTES
        {
            failure = Some("its replies, new data and effects exceed 256 MiB");
        }
        failure.is_none()
    });
    if let Some(why) = failure {
        run.undo(&checkpoint);
        discard(why, reply);
    }
}
