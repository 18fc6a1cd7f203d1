//! The failure detector: one probe in each period, direct and then through relays.

use alloc::vec;
use core::time::Duration;

use synod_engine::{Context, NodeId};

use crate::members::sample;
use crate::{Health, Kind, Member, Rules, Swim, Timer, Update};

/// A probe that has no answer yet.
#[derive(Clone, Hash)]
pub(super) struct Probe {
    /// Random, so that a late answer to a probe from before a restart does not match.
    number: u32,
    /// The target's record when the probe began. A failed probe does not count against a later
    /// incarnation.
    pub(super) target: Member,
    /// Whether relays were asked and none has replied.
    relays_are_silent: bool,
}

/// A probe made for another member.
#[derive(Clone, Copy, Hash)]
pub(super) struct Relay {
    ours: u32,
    theirs: u32,
}

impl<R: Rules> Swim<R> {
    pub(super) fn begin_probe(&mut self, context: &mut Context<'_, Self>) {
        context.set_timer(Timer::Period, self.stretched(self.config.period_ms));
        let Some(node) = self.members.next_target(context.random()) else {
            // With no members left to suspect, a slowdown would only delay rejoining the group.
            self.slowdown = 1;
            return;
        };
        let target = self.members.get(node).expect("targets are members").clone();
        let number = context.random().bits() as u32;
        self.probe = Some(Probe { number, target, relays_are_silent: false });
        self.send(context, node, Kind::Ping(number));
        context.set_timer(Timer::Timeout, self.stretched(self.config.timeout_ms));
    }

    pub(super) fn ask_relays(&mut self, context: &mut Context<'_, Self>) {
        let Some(probe) = &mut self.probe else { return };
        let target = probe.target.node;
        let mut relays =
            sample(self.members.live(), self.config.relays.saturating_add(1), context.random());
        relays.retain(|relay| *relay != target);
        relays.truncate(self.config.relays);
        probe.relays_are_silent = !relays.is_empty();
        let probe = probe.number;
        for relay in relays {
            self.send(context, relay, Kind::PingRequest { probe, target });
        }
        // A second direct try is all that a group of two has against a lost packet.
        self.send(context, target, Kind::Ping(probe));
    }

    pub(super) fn end_probe(&mut self, context: &mut Context<'_, Self>) {
        let Some(probe) = self.probe.take() else { return };
        if probe.relays_are_silent {
            self.slow_down();
        }
        let member = Member { health: Health::Suspect, ..probe.target };
        self.learn(context, Update { member, accusers: vec![self.own.node] });
    }

    pub(super) fn acked(&mut self, context: &mut Context<'_, Self>, number: u32) {
        if self.probe.take_if(|probe| probe.number == number).is_some() {
            self.slowdown = (self.slowdown - 1).max(1);
            context.cancel_timer(Timer::Timeout);
        } else if let Some((&prober, &relay)) =
            self.relays.iter().find(|(_, relay)| relay.ours == number)
        {
            self.relays.remove(&prober);
            context.cancel_timer(Timer::Relay(prober));
            self.send(context, prober, Kind::Ack(relay.theirs));
        }
    }

    pub(super) fn nacked(&mut self, number: u32) {
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.number == number) {
            probe.relays_are_silent = false;
        }
    }

    pub(super) fn relay(
        &mut self,
        context: &mut Context<'_, Self>,
        prober: NodeId,
        theirs: u32,
        target: NodeId,
    ) {
        if self.members.get(prober).is_none() || self.members.get(target).is_none() {
            return self.send(context, prober, Kind::Nack(theirs));
        }
        let ours = context.random().bits() as u32;
        self.relays.insert(prober, Relay { ours, theirs });
        self.send(context, target, Kind::Ping(ours));
        context.set_timer(Timer::Relay(prober), Duration::from_millis(self.config.timeout_ms));
    }

    pub(super) fn relay_timed_out(&mut self, context: &mut Context<'_, Self>, prober: NodeId) {
        if let Some(relay) = self.relays.remove(&prober) {
            self.send(context, prober, Kind::Nack(relay.theirs));
        }
    }

    /// Increases the slowdown after a sign that this node itself is slow.
    pub(super) fn slow_down(&mut self) {
        self.slowdown = (self.slowdown + 1).min(self.config.max_slowdown);
    }

    fn stretched(&self, time_ms: u64) -> Duration {
        Duration::from_millis(time_ms) * self.slowdown
    }
}
