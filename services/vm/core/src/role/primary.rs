//! The primary: hands inputs to its guest, sends the log, releases outputs under the output rule,
//! and recruits its backup.

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{Input, Instant, LinkState, NodeId};

use super::follower::Follower;
use super::peer::{LOST, Peer};
use super::session::Session;
use super::{Ledger, Next};
use crate::config::TICKS_PER_TIMEOUT;
use crate::node::{Core, Cx, notify};
use crate::{
    Done, Event, Message, Metrics, Notice, Order, Outbound, Position, Request, Rules, Standing,
    Status, Suspicion, Vm,
};

/// A backup that blocks the guest for this many consecutive ticks is declared failed.
const MAX_PAUSE_TICKS: u32 = 20 * TICKS_PER_TIMEOUT;
/// The total wait for one backup after which the user is notified.
const NOTIFY_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(crate) struct Primary {
    ledger: Ledger,
    epoch: u64,
    follower: Option<Follower>,
    /// The spare that was asked to become the backup, and has not joined yet.
    invited: Option<NodeId>,
    session: Session,
    /// For each of this replica's own inputs that is not stable, the number of all inputs up to it.
    unstable: VecDeque<u64>,
    /// Number of this replica's own inputs that are stable.
    stable: u64,
    /// The guest's reported positions up to which the backup does not have the log yet, each with
    /// its outputs that are not for the relay.
    held: VecDeque<(Position, Vec<Outbound>)>,
    /// Any replica that goes live will reach at least this position, with the same history.
    released: Position,
    awaits_first_backup: bool,
    /// The start of the guest's current wait for the backup, and its length in ticks.
    pause: Option<(Instant, u32)>,
    /// The value of `slowed_us` at which the user is notified.
    notify_at_us: Option<u64>,
    metrics: Metrics,
    /// The start of the current bandwidth sample, and the size of the log then.
    bandwidth_sample: (Instant, u64),
}

impl Primary {
    pub(crate) fn new(
        cx: &mut Cx<'_>,
        ledger: Ledger,
        epoch: u64,
        awaits_first_backup: bool,
    ) -> Self {
        cx.emit(Event::Order(Order::Pause(awaits_first_backup)));
        cx.emit(Event::Order(Order::GoLive));
        Self {
            epoch,
            follower: None,
            invited: None,
            session: Session::new(ledger.position),
            unstable: VecDeque::new(),
            stable: 0,
            held: VecDeque::new(),
            released: ledger.position,
            awaits_first_backup,
            pause: None,
            notify_at_us: None,
            metrics: Metrics::default(),
            bandwidth_sample: (cx.now(), ledger.log_bytes),
            ledger,
        }
    }

    pub(crate) fn status(&self) -> Status {
        let peer = self.follower.as_ref().map(|follower| &follower.peer);
        let metrics = Metrics { log_bytes: self.ledger.log_bytes, ..self.metrics };
        let follower = peer.map(|peer| peer.id);
        let standing = Standing::Primary { epoch: self.epoch, follower, metrics };
        self.ledger.status(standing, peer.is_some_and(Peer::is_claiming))
    }

    pub(crate) fn step(&mut self, core: &mut Core, cx: &mut Cx<'_>, input: Input<Vm>) -> Next {
        let backup = self.follower.as_ref().map(|follower| follower.peer.id);
        match input {
            Input::Message { from, message } => return self.on_message(core, cx, from, message),
            Input::Request { request: Request::Input(input), .. } => {
                assert!(!input.is_relayed(), "{input:?} must come from a relay");
                self.session.deliver(cx, vec![input]);
                self.unstable.push_back(self.session.inputs);
            }
            Input::Request { request: Request::Ran(progress), .. } => {
                let first = self.ledger.position.entries;
                let (entries, direct) = self.ledger.record(progress);
                self.held.push_back((self.ledger.position, direct));
                if let Some(follower) = &mut self.follower {
                    follower.offer(core, cx, &self.ledger, first, entries, false);
                }
            }
            Input::TaskDone { output: Done::Read(first, entries), .. } => {
                if let Some(follower) = &mut self.follower {
                    follower.offer(core, cx, &self.ledger, first, entries, true);
                }
            }
            Input::TaskDone { output: Done::Claimed(answer), .. } => {
                let follower = self.follower.as_mut().expect("the follower is kept during a claim");
                match follower.peer.answered(core, cx, answer) {
                    Some(true) => {
                        (self.epoch, self.follower) = (self.epoch + 1, None);
                        notify(cx, Notice::Live);
                    }
                    Some(false) => return Next::Halt(LOST.into()),
                    None => {}
                }
            }
            Input::Link { peer, state: LinkState::Opened } if peer == self.session.relay => {
                self.session.sent_outputs = 0;
            }
            Input::Link { peer, state: LinkState::Closed } if Some(peer) == backup => {
                self.suspect(core, cx, Suspicion::Closed);
            }
            Input::Timer(()) => self.tick(core, cx),
            Input::Flush => {
                if let Some(follower) = &mut self.follower {
                    follower.catch_up(core, cx, &self.ledger, self.epoch);
                }
                self.release(core, cx);
                self.pace(core, cx);
            }
            _ => {}
        }
        Next::Stay
    }

    fn on_message(&mut self, core: &Core, cx: &mut Cx<'_>, from: NodeId, message: Message) -> Next {
        let mut follower = self.follower.as_mut().filter(|follower| follower.peer.id == from);
        if let Some(follower) = &mut follower {
            follower.peer.on_received(&message);
        }
        match (message, follower) {
            (Message::Inputs { first, inputs, delivered }, _) => {
                let is_current_relay = self.session.admit(core, cx, from);
                if is_current_relay {
                    self.session.receive(cx, first, inputs);
                    self.ledger.outputs.acknowledge(delivered);
                }
            }
            (Message::Status(Status { standing: Standing::Spare, .. }), _) => {
                self.recruit(core, cx);
            }
            (Message::Ack { received, replayed, protects }, Some(follower)) => {
                follower.acknowledged(cx.now(), received, replayed);
                follower.protects = protects;
            }
            (Message::Dismiss, Some(_)) => return Next::Halt(LOST.into()),
            (Message::Join(position), None) => match self.follower {
                Some(_) => cx.send(from, Message::Dismiss),
                None => {
                    (self.follower, self.invited) = (Some(Follower::new(from, position)), None);
                    self.notify_at_us =
                        Some(self.metrics.slowed_us + NOTIFY_AFTER.as_micros() as u64);
                }
            },
            _ => {}
        }
        Next::Stay
    }

    /// Asks a spare to become the backup. Repeating this is safe: only a spare obeys, and a primary
    /// accepts one backup.
    fn recruit(&mut self, core: &Core, cx: &mut Cx<'_>) {
        if !core.config.replicated || core.log_stop.is_some() || self.follower.is_some() {
            return;
        }
        match self.invited.and_then(|id| core.members.standing(id)) {
            Some(Standing::Joining) => return,
            Some(Standing::Spare) => {}
            // A spare with a fault still keeps a copy of the guest's state.
            _ => {
                let any_spare = core.members.with(Standing::Spare).next();
                self.invited = core.members.healthy_spare().or(any_spare);
            }
        }
        if let Some(spare) = self.invited {
            cx.send(spare, Message::Follow(core.id));
        }
    }

    /// Releases outputs under the output rule. Replay is deterministic, so an output needs no entry
    /// of its own: a replica with the entries before it produces it too.
    fn release(&mut self, core: &Core, cx: &mut Cx<'_>) {
        let backup = self.follower.as_ref().filter(|follower| follower.epoch.is_some());
        let backup = backup.filter(|_| core.rules.output_waits_for_the_backup());
        let safe = backup.map_or(u64::MAX, |backup| backup.received);
        while let Some((position, direct)) = self.held.pop_front_if(|(at, _)| at.entries <= safe) {
            self.released = position;
            direct.into_iter().for_each(|output| cx.emit(Event::Output(output)));
        }
        let newly_stable = self.unstable.partition_point(|end| *end <= self.released.inputs);
        if newly_stable > 0 {
            self.unstable.drain(..newly_stable);
            self.stable += newly_stable as u64;
            cx.emit(Event::Stable(self.stable));
        }
        while self.session.send(cx, &self.ledger, self.epoch, self.released, false) {}
    }

    /// Pauses the guest while the backup is too far behind.
    fn pace(&mut self, core: &Core, cx: &mut Cx<'_>) {
        let (follower, now) = (self.follower.as_ref(), cx.now());
        if self.awaits_first_backup {
            if follower.is_some_and(|follower| follower.protects) {
                self.awaits_first_backup = false;
                cx.emit(Event::Order(Order::Pause(false)));
            }
            return;
        }
        let must_wait =
            follower.is_some_and(|follower| follower.must_pause_guest(&core.config, now));
        match (self.pause, must_wait) {
            (None, true) => self.pause = Some((now, 0)),
            (Some((since, _)), false) => {
                self.metrics.slowed_us += now.since(since).as_micros() as u64;
                self.pause = None;
            }
            (None, false) | (Some(_), true) => return,
        }
        cx.emit(Event::Order(Order::Pause(must_wait)));
    }

    fn tick(&mut self, core: &mut Core, cx: &mut Cx<'_>) {
        self.measure(cx.now());
        // Without this, the relay would keep the inputs of a guest that never answers.
        self.session.send(cx, &self.ledger, self.epoch, self.released, true);
        self.session.tick(core, cx);
        let Some(follower) = &mut self.follower else { return };
        follower.tick(cx, &self.ledger);
        if self.notify_at_us.take_if(|at_us| self.metrics.slowed_us >= *at_us).is_some() {
            notify(cx, Notice::Slowed(follower.peer.id));
        }
        let mut why = follower.peer.tick(core, cx);
        if let Some((_, ticks)) = &mut self.pause {
            *ticks += 1;
            why = why.or((*ticks > MAX_PAUSE_TICKS).then_some(Suspicion::TooSlow));
        }
        // A backup that cannot serve the address makes way for a spare that can. The claim needs the
        // arbiter, and the spare needs the whole log.
        let can_replace = core.health.arbiter.is_none()
            && core.log_stop.is_none()
            && core.members.healthy_spare().is_some();
        if follower.peer.is_unplugged() && can_replace {
            why = why.or(Some(Suspicion::NoInterface));
        }
        if let Some(why) = why {
            self.suspect(core, cx, why);
        }
    }

    fn measure(&mut self, now: Instant) {
        let follower = self.follower.as_ref();
        self.metrics.lag_us = follower.map_or(0, |follower| follower.lag(now).as_micros() as u64);
        self.metrics.ack_us = follower.map_or(0, |follower| follower.ack_us);
        let (since, bytes) = self.bandwidth_sample;
        let passed_ms = now.since(since).as_millis() as u64;
        if passed_ms >= 1_000 {
            self.metrics.log_bytes_per_second = (self.ledger.log_bytes - bytes) * 1_000 / passed_ms;
            self.bandwidth_sample = (now, self.ledger.log_bytes);
        }
    }

    fn suspect(&mut self, core: &mut Core, cx: &mut Cx<'_>, why: Suspicion) {
        let Some(follower) = &mut self.follower else { return };
        if let Some(epoch) = follower.epoch {
            return follower.peer.claim(core, cx, epoch, why);
        }
        // This backup was never allowed to claim, so the arbiter is not needed.
        notify(cx, Notice::Suspects(follower.peer.id, why));
        cx.send(follower.peer.id, Message::Dismiss);
        self.follower = None;
    }
}
