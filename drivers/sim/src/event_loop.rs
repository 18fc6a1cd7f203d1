//! The start of a run, and the loop over its scheduled events.

use std::time::Duration;

use crate::disk::Disk;
use crate::driver::{Driver, ToWorkload};
use crate::node::Node;
use crate::plan::Transport;
use crate::queue::Due;
use crate::report::Verdict;

impl Driver<'_> {
    pub(crate) fn begin(&mut self) {
        for (node, id) in (0..).zip(&self.world.ids) {
            let latency = self.world.faults.sync.draw(&mut self.world.rng.disk);
            self.nodes.push(Node::new(*id, node, Disk::new(latency, self.world.faults.lie_ppm)));
            let at = self.world.rng.process.below(10_000_000);
            self.world.queue.push(at, Due::Start(node));
        }
        if self.world.plan.transport == Transport::Sessions {
            (0..self.world.links.len()).for_each(|link| self.world.reconnect_after(link, 0));
        }
        self.schedule_faults();
        self.subject.call_workload(self.world, ToWorkload::Begin);
    }

    pub(crate) fn run_events(&mut self) {
        let end = self.world.plan.max_time.as_nanos() as u64;
        while self.world.events < self.world.plan.max_events && self.step_before(end) {}
    }

    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.world.now + time.as_nanos() as u64;
        while self.step_before(end) {}
        self.world.now = end;
    }

    /// Processes the next queue entry if it is due by `end`. Returns false if none is, or if the
    /// run is over.
    pub(crate) fn step_before(&mut self, end: u64) -> bool {
        if self.world.manual.is_some() {
            return self.step_due(Duration::from_nanos(end));
        }
        if self.world.changed_nodes.is_none() {
            return self.process_entry(end);
        }
        // The first frame holds the faults and requests that the caller made between two steps.
        if self.world.verdict.is_sound() {
            self.record_frame();
        }
        let has_processed = self.process_entry(end);
        if has_processed {
            self.record_frame();
        }
        has_processed
    }

    fn process_entry(&mut self, end: u64) -> bool {
        if !self.world.verdict.is_sound() || self.world.queue.next_at().is_none_or(|at| at > end) {
            return false;
        }
        let Some((at, due)) = self.world.queue.pop() else { return false };
        self.world.now = at;
        self.world.turns += 1;
        if self.world.turns > self.world.plan.give_up_after {
            self.world.verdict =
                Verdict::Undecided(format!("given up after {} events", self.world.events));
        }
        self.see_to(due);
        if let Some(violation) = self.world.violation.take() {
            self.world.verdict = Verdict::Violated(violation);
        }
        if self.world.events >= self.world.next_checkpoint {
            self.world.next_checkpoint = self.world.events + self.world.plan.checkpoint_every;
            self.checkpoint();
        }
        true
    }

    pub(crate) fn checkpoint(&mut self) {
        if let Err(violation) = self.subject.check_state() {
            self.world.verdict = Verdict::Violated(violation);
        }
    }
}
