//! Handlers for scheduled events: messages, syncs, links and deferred actions.

use synod_engine::LinkState;

use crate::driver::{AnyInput, Driver, ToApp, ToWorkload};
use crate::journal::Note;
use crate::links::Route;
use crate::queue::Due;
use crate::slow_links::LinkDirection;
use crate::workload::ClientId;
use crate::world::{Flight, Later};

/// Retry interval for a blob write on a stalled disk.
const DISK_RETRY_NANOS: u64 = 100_000_000;

/// Maximum number of inputs queued for a node. Further messages are lost.
const MAX_INBOX: usize = 10_000;

impl Driver<'_> {
    pub(crate) fn see_to(&mut self, due: Due) {
        match due {
            Due::Deliver(flight) if self.world.slow_links.is_enabled() => {
                self.enter_bottleneck(flight, LinkDirection::Outbound);
            }
            Due::Deliver(flight) => self.deliver(flight),
            Due::PacketSent { node, direction } => self.packet_sent(node, direction),
            Due::RestoreLink => self.restore_link(),
            Due::Wake(node) => self.wake(node),
            Due::Synced { node, sync } => self.synced(node, sync),
            Due::Later(slot) => {
                let later = self.world.laters.take(slot);
                self.put_off(later);
            }
            Due::Start(node) => self.start(node),
            Due::Closed { link, end } => self.closed(link, end),
            Due::Reconnect(link) => self.reconnect(link),
            Due::Heal(partition) => self.heal_partition(partition),
            Due::Turn { partition, hub } => self.turn_partition(partition, hub),
            Due::Follow(partition) => self.follow_leaders(partition),
            Due::Wipe(node, wipe) => self.wipe_by_order(node, wipe),
            Due::FaultKind(kind) => self.inject(kind),
            Due::Client(client) => {
                self.world.event(u32::MAX, u64::from(client));
                self.subject.call_workload(self.world, ToWorkload::Woken(ClientId(client)));
            }
        }
    }

    /// Passes the flight with this number to its receiver.
    pub(crate) fn deliver(&mut self, number: u32) {
        let (id, flight) = self.world.flights.take(number);
        let Flight { from, to, route, generation, message, attachment } = flight;
        let node = &mut self.nodes[to as usize];
        let arrives = match route {
            Route::Datagram => node.is_up,
            Route::Ordered { session, .. } => self.world.links.session(to, from) == Some(session),
        };
        let is_full = node.disk.is_full(self.world.now) && message.fills_disk;
        let is_refused = self.world.network.refuses(to, from);
        let is_strange = message.counts && !self.world.network.knows(to, from);
        let is_late = self.world.network.generation(from, to) != generation;
        let is_lost = !arrives || is_full || is_refused || is_strange || is_late;

        let sender = self.world.ids[from as usize];
        let receiver = node.id;
        let message = message.slot;
        if is_lost {
            self.discard_lost(id, sender, receiver, message);
            if is_refused {
                self.world.sometimes.reached("emptied founder refused");
            } else if is_strange {
                self.world.sometimes.reached("promise of a stranger dropped");
            }
            if is_full {
                self.world.sometimes.reached("message dropped by a full disk");
            }
            return;
        }
        if node.inbox.len() >= MAX_INBOX {
            self.discard_lost(id, sender, receiver, message);
            self.world.sometimes.reached("inbox full");
            return self.end_at_receiver(from, to, route);
        }

        self.world.counts.delivered += 1;
        if let Some((blob, pieces)) = attachment.map(|attachment| *attachment) {
            node.blobs.insert(blob, pieces);
        }
        self.note(message, |message| Note::Delivered { id, from: sender, to: receiver, message });
        self.give(to, AnyInput::Message { from: sender, message });
    }

    /// Ends the session of a message that a full queue dropped, if it was ordered. The receiver's
    /// end closes at once, so that no later message arrives behind the gap.
    pub(crate) fn end_at_receiver(&mut self, from: u32, to: u32, route: Route) {
        match route {
            Route::Datagram => {}
            Route::Ordered { .. } => {
                let link = self.world.links.number(from, to);
                self.closed(link, u8::from(to > from));
                self.world.end_session(link);
            }
        }
    }

    /// Passes an input to a node, if it is up.
    pub(crate) fn give(&mut self, node: u32, input: AnyInput) {
        let state = &mut self.nodes[node as usize];
        if state.is_up {
            state.inbox.push_back(input);
            self.pump(node);
        } else {
            self.discard(input.slot());
        }
    }

    fn closed(&mut self, link: u32, end: u8) {
        if self.world.links.close(link, end) {
            let ends = self.world.links.get(link).ends;
            let (node, peer) = (ends[usize::from(end)], ends[1 - usize::from(end)]);
            self.notify_link(node, peer, LinkState::Closed);
        }
    }

    fn reconnect(&mut self, link: u32) {
        let [a, b] = self.world.links.get(link).ends;
        let up = |node: u32| self.nodes[node as usize].is_up;
        let network = &self.world.network;
        let possible = up(a)
            && up(b)
            && !network.blocks(a, b)
            && !network.blocks(b, a)
            && !network.refuses(a, b);
        if possible && self.world.links.open(link) {
            self.notify_link(a, b, LinkState::Opened);
            self.notify_link(b, a, LinkState::Opened);
        } else {
            self.world.reconnect_after(link, 0);
        }
    }

    fn notify_link(&mut self, node: u32, peer: u32, state: LinkState) {
        let peer = self.world.ids[peer as usize];
        self.give(node, AnyInput::Link { peer, state });
    }

    /// Performs a deferred action once its node is not busy.
    pub(crate) fn put_off(&mut self, later: Later) {
        let (node, is_stale) = match later {
            Later::Answer { caller, answer } => {
                self.world.event(u32::MAX, caller.call);
                return self
                    .subject
                    .call_workload(self.world, ToWorkload::Answered(caller, answer));
            }
            Later::Input { node, start_count, .. }
            | Later::Alarm { node, start_count, .. }
            | Later::Written { node, start_count, .. } => {
                (node, self.nodes[node as usize].start_count != start_count)
            }
            Later::Call { node, .. } => (node, false),
        };
        let state = &mut self.nodes[node as usize];
        if is_stale || !state.is_up {
            return self.discard(later.slot());
        }

        if state.busy_until > self.world.now {
            // Under manual control, the tasks of a paused node wait without a deadline.
            let is_manual = self.world.manual.is_some();
            let rest = if is_manual { 0 } else { state.busy_until - self.world.now };
            return self.world.later(rest, later);
        }
        if matches!(later, Later::Written { .. }) && !state.disk.works(self.world.now) {
            return self.world.later(DISK_RETRY_NANOS, later);
        }
        self.world.event(node, 1);
        match later {
            Later::Input { input, .. } => state.inbox.push_back(input),
            Later::Alarm { tag, .. } => self.call_app(node, ToApp::Alarm(tag)),
            Later::Written { blob, pieces, .. } => {
                state.blobs.insert(blob, pieces);
                self.call_app(node, ToApp::Written(blob));
            }
            Later::Call { call, .. } => self.call_app(node, ToApp::Stored(call)),
            Later::Answer { .. } => unreachable!("answers go to clients"),
        }
        self.pump(node);
    }

    /// Makes a node process its timers and its inbox.
    fn wake(&mut self, node: u32) {
        let state = &mut self.nodes[node as usize];
        if state.armed != self.world.now {
            return;
        }
        state.armed = u64::MAX;
        if state.busy_until > self.world.now {
            return self.arm(node);
        }
        self.release(node);
        self.pump(node);
    }

    /// A sync ends.
    fn synced(&mut self, node: u32, sync: u32) {
        let state = &mut self.nodes[node as usize];
        if !state.disk.is_syncing(sync) || state.disk.never_syncs {
            return;
        }
        if state.disk.stalled_until > self.world.now {
            let at = state.disk.stalled_until;
            return self.world.queue.push(at, Due::Synced { node, sync });
        }
        if self.world.rng.disk.chance(self.world.faults.failing_sync_ppm) {
            self.world.counts.failed_syncs += 1;
            self.world.sometimes.reached("failed sync");
            self.crash_now(node, "sync failed");
            return self.restart_later(node);
        }
        self.made_durable(node, None);
        let state = &mut self.nodes[node as usize];
        let lie = self.world.rng.disk.chance(state.disk.lie_ppm);
        self.end_sync(node, lie);
        let state = &self.nodes[node as usize];
        let durable = state.disk.durable();
        self.world.counts.syncs += 1;
        self.world.event(node, durable.0);
        let lied = if lie { " (a lie)" } else { "" };
        self.world.trace.log(
            self.world.now,
            Some(state.id),
            format_args!("durable up to {}{lied}", durable.0),
        );
        self.begin_sync(node);
        let state = &mut self.nodes[node as usize];
        state.durable_news = true;
        if state.busy_until > self.world.now {
            self.arm(node);
        } else {
            self.release(node);
            self.pump(node);
        }
    }

    /// Completes a sync, and drops the records and blobs that a checkpoint has replaced.
    pub(crate) fn end_sync(&mut self, node: u32, lie: bool) {
        let state = &mut self.nodes[node as usize];
        let written = state.disk.records().len();
        for blob in state.disk.end_sync(lie) {
            state.blobs.remove(blob);
        }
        let dropped = written - state.disk.records().len();
        if dropped > 0 {
            self.subject.keep_records(node, dropped..written);
        }
    }

    /// Begins a sync, if there is something to sync.
    pub(crate) fn begin_sync(&mut self, node: u32) {
        let state = &mut self.nodes[node as usize];
        if state.disk.begin_sync() {
            let takes = self.world.sync_time(&state.disk);
            let due = Due::Synced { node, sync: state.disk.sync };
            self.world.queue.push(self.world.now + takes, due);
        }
    }

    /// Performs the held effects whose records are now durable.
    pub(crate) fn release(&mut self, node: u32) {
        self.nodes[node as usize].durable_news = false;
        while let Some(held) = {
            let state = &mut self.nodes[node as usize];
            state.held.release(state.disk.durable())
        } {
            self.perform_held(node, held);
        }
    }
}
