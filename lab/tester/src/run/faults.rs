//! Begins and ends the faults of a plan. Faults may overlap, also on one node.

use super::{Event, Purpose, Run};
use crate::history::Operation;
use crate::message::{Address, Message};
use crate::nemesis::Moment;
use crate::options::{Clock, US_PER_MS};
use crate::plan::{Effect, Fault};
use crate::problem::Stop;
use crate::trace::StepKind;

/// The number of requests that [`Effect::LateRequests`] repeats.
const LATE_REQUESTS: usize = 10;

impl Run<'_> {
    pub(super) fn schedule_fault(&mut self, index: usize) {
        let Fault { at_ms, until_ms, .. } = self.plan.faults[index];
        let order = 2 * index as u64;
        self.queue.insert((self.time_of(at_ms), order), Event::FaultBegins(index));
        self.queue.insert((self.time_of(until_ms), order + 1), Event::FaultEnds(index));
    }

    /// Lets a fault end earlier than planned. It lasts at least a millisecond.
    pub(super) fn shorten_fault(&mut self, index: usize, end_ms: u64) {
        let Fault { at_ms, until_ms, .. } = self.plan.faults[index];
        let end_ms = end_ms.max(at_ms + 1);
        let order = 2 * index as u64 + 1;
        if end_ms < until_ms {
            self.queue.remove(&(self.time_of(until_ms), order));
            self.queue.insert((self.time_of(end_ms), order), Event::FaultEnds(index));
            self.plan.faults[index].until_ms = end_ms;
        }
    }

    /// May add a fault that begins right after this moment of a node.
    pub(super) fn aim_at(&mut self, moment: Moment, node: usize) {
        let (Purpose::Search { .. }, Some(origin_us)) = (self.purpose, self.origin_us) else {
            return;
        };
        let at_ms = (self.now_us - origin_us) / US_PER_MS + 1;
        if at_ms < self.plan.end_ms
            && self.plan.schedule.is_none()
            && self.workload.coordinator() != Some(node)
            && let Some((effect, length_ms)) = self.aim.after(moment, node, self.options)
        {
            let until_ms = self.plan.end_ms.min(at_ms + length_ms);
            self.plan.faults.push(Fault { at_ms, until_ms, effect });
            self.schedule_fault(self.plan.faults.len() - 1);
        }
    }

    pub(super) fn begin_fault(&mut self, index: usize) {
        self.active_faults.push(index);
        let effect = self.plan.faults[index].effect.clone();
        if let Effect::Kill { node } = effect {
            return self.kill(node);
        }
        self.record_change(&effect, "begins");
        if let Effect::Pause { node } = effect {
            self.set_paused(node, true);
        }
        if let Effect::LateRequests { node } = effect {
            self.repeat_requests(node);
        }
    }

    fn repeat_requests(&mut self, node: usize) {
        let history = &self.clients.history;
        let copy = |operation: &Operation| {
            // No client waits for a reply to message 0.
            let mut body = operation.request.clone();
            body["msg_id"] = 0.into();
            Message::new(Address::Client(operation.client + 1), Address::Node(node), body)
        };
        let copies: Vec<_> =
            history[history.len().saturating_sub(LATE_REQUESTS)..].iter().map(copy).collect();
        for message in copies {
            self.send(message);
        }
    }

    pub(super) fn end_fault(&mut self, index: usize) -> Result<(), Stop> {
        self.active_faults.retain(|active| *active != index);
        let effect = self.plan.faults[index].effect.clone();
        if self.active_faults.iter().any(|active| self.plan.faults[*active].effect == effect) {
            return Ok(());
        }
        if let Effect::Kill { node } = effect {
            return self.start(node);
        }
        self.record_change(&effect, "ends");
        if let Effect::Pause { node } = effect {
            self.set_paused(node, false);
        }
        // Messages that another fault holds come back to the list, in their order.
        for message in std::mem::take(&mut self.network.held) {
            self.schedule(0, Event::Deliver(message));
        }
        Ok(())
    }

    fn record_change(&mut self, effect: &Effect, verb: &str) {
        self.trace.begin(self.now_us, None, StepKind::Fault, || format!("The {effect} {verb}"));
        let active = self.active_faults.iter().map(|fault| &self.plan.faults[*fault].effect);
        let listed = active.filter(|effect| !matches!(effect, Effect::Kill { .. }));
        self.trace.faults(listed.map(Effect::to_string));
    }

    fn set_paused(&mut self, node: usize, is_paused: bool) {
        self.nodes[node].is_paused = is_paused;
        if let (Clock::Real, Some(process)) = (self.options.clock, &self.processes[node]) {
            process.set_paused(is_paused);
        }
        if !is_paused {
            self.release(node);
        }
    }

    pub(super) fn kill(&mut self, node: usize) {
        if !self.nodes[node].is_up {
            return;
        }
        let at = Some(Address::Node(node));
        self.trace.begin(self.now_us, at, StepKind::Crash, || format!("n{node} crashes"));
        // A search keeps the process, and the next `start` message resets it.
        if self.purpose == Purpose::Record {
            self.processes[node] = None;
        }
        self.nodes[node].crash();
        self.workload.crashed(node);
        self.raft_rules.crashed(node);
        self.release(node);
    }

    /// Lets the events that waited for a node happen, in their order.
    pub(super) fn release(&mut self, node: usize) {
        for event in std::mem::take(&mut self.nodes[node].held) {
            self.schedule(0, event);
        }
    }
}
