//! Keeps items from the clients of a dead gateway.
//!
//! A gateway may pop from a key only if it has answered a probe that was sent after the key's last
//! push had arrived. That rule alone is safe. But a push would then be visible before its blocked
//! client is served, and a busy key would always have a newer push than the last probe.
//!
//! So the leader *holds* a push, before it runs, until the gateways that wait for its key have
//! answered. It holds a pop until its own gateway has. Later requests on the same keys queue behind,
//! and one probe covers all that have arrived. A gateway that is silent holds nothing up: its waits
//! are skipped until it answers, and its pops are sent back.
//!
//! A script runs first. If it has popped an item too early, it is undone, and held like a pop.

use std::collections::VecDeque;

use synod_redis_keyspace::command::Command;
use synod_redis_scripts::Scripts;

use super::pops::{SlotCounts, Slots, slots};
use super::{Context, Leader};
use crate::Rules;
use crate::driver::{LinkId, Output};
use crate::message::{Down, Request, Work};

/// Time after which a gateway that has not answered is silent. A slow one gets twice its last round
/// trip, or it could never pop from a busy key.
const MIN_SILENCE_MS: u64 = 200;
const MAX_SILENCE_MS: u64 = 1_500;

/// The leader's evidence that a gateway runs.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// The gateway has run after this arrival.
    proven: u64,
    /// The probe without an answer: the last arrival before it, and its time.
    probe: Option<(u64, u64)>,
    round_trip_ms: u64,
}

impl Liveness {
    pub(super) fn new(proven: u64) -> Self {
        Self { proven, ..Self::default() }
    }

    pub(super) fn answered(&mut self, now_ms: u64) {
        if let Some((arrival, sent_ms)) = self.probe.take() {
            self.proven = arrival;
            self.round_trip_ms = now_ms.saturating_sub(sent_ms);
        }
    }

    pub(super) fn is_silent(&self, now_ms: u64) -> bool {
        let limit_ms = (2 * self.round_trip_ms).clamp(MIN_SILENCE_MS, MAX_SILENCE_MS);
        self.probe.is_some_and(|(_, sent_ms)| now_ms >= sent_ms + limit_ms)
    }
}

#[derive(Debug)]
enum Task {
    /// A request with its number.
    Request(u64, Request),
    /// Another offer of the keys of the skipped wait with this number.
    Retry(u64),
}

#[derive(Debug)]
struct Held {
    arrival: u64,
    link: LinkId,
    task: Task,
    slots: Slots,
}

impl Held {
    fn bytes(&self) -> usize {
        match &self.task {
            Task::Request(_, request) => request.commands.bytes(),
            Task::Retry(_) => 0,
        }
    }
}

/// The requests that wait for answers to probes, in their order of arrival.
#[derive(Debug, Default)]
pub(super) struct HeldRequests {
    queue: VecDeque<Held>,
    /// The slots of their pops and pushes.
    slots: SlotCounts,
    bytes: usize,
}

impl HeldRequests {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn push(&mut self, held: Held) {
        self.slots.add(&held.slots.popped);
        self.slots.add(&held.slots.pushed);
        self.bytes += held.bytes();
        self.queue.push_back(held);
    }

    fn remove(&mut self, position: usize) -> Held {
        let held = self.queue.remove(position).expect("the position is in the queue");
        self.slots.remove(&held.slots.popped);
        self.slots.remove(&held.slots.pushed);
        self.bytes -= held.bytes();
        held
    }

    /// Removes those of a link's tasks that are `chosen`. Returns whether there were any.
    fn remove_all(&mut self, link: LinkId, chosen: impl Fn(&Held) -> bool) -> bool {
        let count = self.queue.len();
        for position in (0..count).rev() {
            if self.queue[position].link == link && chosen(&self.queue[position]) {
                self.remove(position);
            }
        }
        self.queue.len() < count
    }

    pub(super) fn remove_link(&mut self, link: LinkId) {
        self.remove_all(link, |_| true);
    }

    pub(super) fn remove_connection(&mut self, link: LinkId, connection: u64) {
        self.remove_all(link, |held| {
            matches!(&held.task, Task::Request(_, request) if request.connection == connection)
        });
    }

    /// Removes a request if it would pop, or begin a wait that nothing ends. Returns whether it did so.
    pub(super) fn cancel(&mut self, link: LinkId, id: u64) -> bool {
        self.remove_all(link, |held| {
            let Task::Request(other, request) = &held.task else { return false };
            *other == id && (request.work == Work::Wait || request.commands.may_pop())
        })
    }

    /// Whether a request must not overtake the held ones. A script may use keys that it does not name.
    fn conflicts_with(&self, request: &Request) -> bool {
        let mut conflicts = false;
        if !self.queue.is_empty() {
            request.commands.for_each(&mut |args| {
                conflicts |= Command::find(args[0]).is_some_and(|command| {
                    command.is_eval() || slots(command, args).any(|slot| self.slots.contains(slot))
                });
            });
        }
        conflicts
    }
}

impl Leader {
    /// The arrival of the last push whose items the gateway may pop.
    pub(super) fn proven(&self, link: LinkId, context: &Context<'_>) -> u64 {
        if !context.config.rules.pop_waits_for_gateway() {
            return u64::MAX;
        }
        self.peers.get(link).map_or(0, |peer| peer.liveness.proven)
    }

    /// Whether the gateway has answered since the last push to the keys that it would pop from.
    pub(super) fn may_pop(&self, link: LinkId, slots: &Slots, context: &Context<'_>) -> bool {
        self.proven(link, context) >= self.pushes.latest(slots.popped.iter().copied())
    }

    /// Holds the running request, which was undone because it has popped from these slots too early.
    pub(super) fn hold_again(&mut self, link: LinkId, id: u64, request: Request, popped: Vec<u16>) {
        let mut slots = Slots::of(&request);
        slots.popped.extend(popped);
        // The request keeps its arrival and its place, so that one probe also covers its own pushes.
        let arrival = self.pushes.running;
        self.held.push(Held { arrival, link, task: Task::Request(id, request), slots });
        self.held.queue.rotate_right(1);
    }

    pub(super) fn run_or_hold(
        &mut self,
        link: LinkId,
        id: u64,
        request: Request,
        scripts: &mut Scripts,
        context: &mut Context<'_>,
    ) {
        self.hold_skipped_waits(context);
        self.pushes.last_arrival += 1;
        let arrival = self.pushes.last_arrival;
        let slots = Slots::of(&request);

        // The probes are sent later, so that they also cover the requests that arrive with this one.
        let must_wait = self.held.conflicts_with(&request)
            || self.unproven(arrival, link, &slots, context).next().is_some();
        let held = Held { arrival, link, task: Task::Request(id, request), slots };
        if must_wait { self.held.push(held) } else { self.run_task(held, scripts, context) }
    }

    /// Runs the held requests that need no further answer, and sends the probes for the next one.
    pub(crate) fn run_held(&mut self, scripts: &mut Scripts, context: &mut Context<'_>) {
        loop {
            self.hold_skipped_waits(context);
            let Some(Held { arrival, link, slots, .. }) = self.held.queue.front() else { return };
            let unproven = Vec::from_iter(self.unproven(*arrival, *link, slots, context));
            if unproven.is_empty() {
                let held = self.held.remove(0);
                self.run_task(held, scripts, context);
                continue;
            }

            for link in unproven {
                let peer = self.peers.0.get_mut(&link).expect("only peers are unproven");
                if peer.liveness.probe.is_none() {
                    peer.liveness.probe =
                        Some((self.pushes.last_arrival, context.now.monotonic_ms));
                    // The reading lets the gateway notice a partition before it answers.
                    self.send_clock(link, context);
                    context.out.push(Output::Down(link, Down::Probe));
                }
            }
            return;
        }
    }

    /// The gateways whose answers a request of the link `origin` should wait for.
    fn unproven(
        &self,
        arrival: u64,
        origin: LinkId,
        slots: &Slots,
        context: &Context<'_>,
    ) -> impl Iterator<Item = LinkId> {
        self.peers.0.iter().filter_map(move |(link, peer)| {
            let mut needed = 0;
            if *link == origin {
                needed = self.pushes.latest(slots.popped.iter().copied());
            }
            if slots.pushed.iter().any(|slot| peer.awaited.contains(*slot)) {
                needed = needed.max(arrival);
            }
            let is_awaited = peer.liveness.proven < needed
                && context.config.rules.pop_waits_for_gateway()
                && !peer.liveness.is_silent(context.now.monotonic_ms);
            is_awaited.then_some(*link)
        })
    }

    fn run_task(&mut self, held: Held, scripts: &mut Scripts, context: &mut Context<'_>) {
        let Held { arrival, link, task, slots } = held;
        self.pushes.running = arrival;
        match task {
            // The gateway answers the probe before it reads this, so its next attempt is held again.
            Task::Request(id, _) if !self.may_pop(link, &slots, context) => {
                context.out.push(Output::Down(link, Down::Undone(id)));
            }
            Task::Request(id, request) => self.execute(link, id, request, scripts, context),
            Task::Retry(number) if self.is_disk_full() => {
                self.peers.0.entry(link).and_modify(|peer| _ = peer.skipped.insert(number));
            }
            Task::Retry(number) => {
                self.offer_again(number, context);
                self.serve_waits(context);
            }
        }
    }

    /// Queues another offer for the skipped waits of the gateways that are not silent.
    fn hold_skipped_waits(&mut self, context: &Context<'_>) {
        let is_disk_full = self.is_disk_full();
        for (link, peer) in &mut self.peers.0 {
            while !is_disk_full
                && !peer.liveness.is_silent(context.now.monotonic_ms)
                && let Some(number) = peer.skipped.pop_first()
            {
                let Some(wait) = self.waits.get(&number) else { continue };
                self.pushes.last_arrival += 1;
                let arrival = self.pushes.last_arrival;
                let slots = wait.slots.clone();
                self.held.push(Held { arrival, link: *link, task: Task::Retry(number), slots });
            }
        }
    }
}
