//! Blocked commands, which run as soon as they can succeed.

use synod_redis_keyspace::Reply;
use synod_redis_keyspace::command::Command;

use super::admission::LARGE_ROOM_BYTES;
use super::pops::Slots;
use super::run::Need;
use super::{Context, Leader};
use crate::driver::LinkId;
use crate::message::{Request, Response};

#[derive(Debug)]
pub(super) struct Wait {
    link: LinkId,
    id: u64,
    request: Request,
    pub(super) slots: Slots,
    /// Whether later waiters may have missed an offer because of this one.
    has_stopped_offer: bool,
}

impl Leader {
    pub(super) fn begin_wait(
        &mut self,
        link: LinkId,
        id: u64,
        request: Request,
        context: &mut Context<'_>,
    ) {
        self.last_wait += 1;
        let number = self.last_wait;
        let keyspace = context.state.database(request.database);
        request.commands.visit(|args, _| {
            Command::find(args[0]).inspect(|command| keyspace.block(number, command, args));
            false
        });

        let slots = Slots::of(&request);
        let peer = self.peers.0.get_mut(&link).expect("requests end with their link");
        peer.waits.insert(id, number);
        peer.awaited.add(&slots.popped);
        self.waits.insert(number, Wait { link, id, request, slots, has_stopped_offer: false });

        // The data may have arrived since the first attempt.
        self.retry(number, context);
        self.serve_waits(context);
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

    /// Passes over a waiter whose gateway has not answered since the push. It keeps its place.
    fn skip(&mut self, number: u64, context: &mut Context<'_>) {
        let wait = self.waits.get_mut(&number).expect("only current waits are woken");
        let peer = self.peers.0.get_mut(&wait.link).expect("waits end with their link");
        peer.skipped.insert(number);

        // The answer takes one round trip, and the later waiters wait for it too. Otherwise one of them
        // would overtake this one, or each would be skipped and retried for a single item.
        if !peer.liveness.is_silent(context.now.monotonic_ms) {
            wait.has_stopped_offer = true;
            context.state.database(wait.request.database).stop_offer();
        }
    }

    /// Offers the keys of a skipped waiter to all their waiters.
    pub(super) fn offer_again(&self, number: u64, context: &mut Context<'_>) {
        if let Some(wait) = self.waits.get(&number) {
            context.state.database(wait.request.database).offer_keys_of(number);
        }
    }

    fn retry(&mut self, number: u64, context: &mut Context<'_>) {
        let Some(Wait { link, slots, .. }) = self.waits.get(&number) else { return };
        if !self.may_pop(*link, slots, context) {
            return self.skip(number, context);
        }

        let wait = self.waits.remove(&number).expect("the wait was just found");
        let Wait { link, id, ref request, .. } = wait;
        let start = self.open.records.len();
        let mut response = Response { database: request.database, ..Response::default() };
        let mut is_blocked = false;
        let mut bounds = self.bounds(request, context);
        if request.may_write && self.held_reply_bytes() <= LARGE_ROOM_BYTES {
            // A client that waited for room would lose its place in the queue. That must be accepted
            // once replies pile up, because `BLMOVE` and `XREADGROUP` can hand one item to all clients.
            bounds.room_bytes = bounds.max_bytes;
        }
        request.commands.visit(|args, _| {
            let reply = &mut Reply::new(&mut response.replies, request.protocol);
            let mut run = self.run(Some((link, request)), context);
            match run.bounded(bounds, reply, |run, reply| run.alone(args, None, reply)) {
                Ok(blocked) => is_blocked = blocked.is_some(),
                Err(Need::Room(bytes)) => response.needed_bytes = Some(bytes),
                Err(Need::Proof(_)) => unreachable!("no script or transaction blocks"),
            }
            false
        });
        context.snapshots.add(&self.open.records[start..]);

        self.waits.insert(number, wait);
        if !is_blocked {
            let request = self.end_wait(number, context);
            self.conclude((link, id), &request, start, response, context);
        }
    }

    pub(super) fn end_wait(&mut self, number: u64, context: &mut Context<'_>) -> Request {
        let wait = self.waits.remove(&number).expect("peers list only current waits");
        if let Some(peer) = self.peers.0.get_mut(&wait.link) {
            peer.waits.remove(&wait.id);
            peer.skipped.remove(&number);
            peer.awaited.remove(&wait.slots.popped);
        }

        let keyspace = context.state.database(wait.request.database);
        if wait.has_stopped_offer {
            keyspace.offer_keys_of(number);
        }
        keyspace.unblock(number);
        wait.request
    }
}
