//! Scripted and random faults of nodes and disks. Network partitions are in `shapes.rs`.

use std::time::Duration;

use synod_engine::{Engine, Incarnation, Invariants, NodeId};

use crate::app::App;
use crate::driver::Driver;
use crate::faults::{Mix, Span};
use crate::queue::{Due, FaultKind};
use crate::restart::Wipe;
use crate::sim::Sim;
use crate::workload::Workload;

impl<E, A, I, W> Sim<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    /// Crashes a node. It loses its records that are not durable, except for a random prefix.
    pub fn crash(&mut self, node: NodeId) {
        if let Some(node) = self.world.index(node) {
            self.driver().crash_now(node, "crash");
        }
    }

    /// Starts a node that is down.
    pub fn restart(&mut self, node: NodeId) {
        if let Some(node) = self.world.index(node) {
            self.driver().start(node);
        }
    }

    /// Pauses a node for `length`.
    pub fn pause(&mut self, node: NodeId, length: Duration) {
        if let Some(node) = self.world.index(node) {
            self.driver().pause_now(node, length.as_nanos() as u64);
        }
    }

    /// No sync of this node's disk ends for this long.
    pub fn stall_disk(&mut self, node: NodeId, length: Duration) {
        if let Some(node) = self.world.index(node) {
            self.driver().stall_now(node, length.as_nanos() as u64);
        }
    }

    /// No sync of this node's disk ends from here on, until [`calm`](Self::calm).
    pub fn never_sync(&mut self, node: NodeId) {
        if let Some(node) = self.world.index(node) {
            self.nodes[node as usize].disk.never_syncs = true;
        }
    }

    /// Makes this node's disk nearly full for `length`. Messages that would fill it are lost, and
    /// [`AppContext::disk_is_full`](crate::AppContext::disk_is_full) returns true.
    pub fn fill_disk(&mut self, node: NodeId, length: Duration) {
        if let Some(node) = self.world.index(node) {
            self.driver().fill_now(node, length.as_nanos() as u64);
        }
    }

    /// Crashes a node and erases its data, as when its directory is emptied.
    /// [`restart`](Self::restart) starts a new incarnation with `config`. Messages in flight to or
    /// from the old incarnation are lost. Peers accept no [promise](synod_engine::Message::counts)
    /// from the new one until [`admit`](Self::admit) is called or they are
    /// [notified](crate::AppContext::contacts) of it.
    pub fn wipe(&mut self, node: NodeId, wipe: Wipe, config: E::Config) {
        if let Some(node) = self.world.index(node) {
            self.typed.nodes[node as usize].config = config;
            self.driver().wipe_now(node, wipe);
        }
    }

    /// Crashes a node, and keeps it down until [`repair`](Self::repair) or [`calm`](Self::calm).
    /// Returns the incarnation that the node gets if it is then repaired.
    pub fn hold_down(&mut self, node: NodeId) -> Option<Incarnation> {
        let node = self.world.index(node)?;
        self.driver().crash_now(node, "held down");
        self.nodes[node as usize].is_gone = true;
        let incarnations = self.world.network.incarnations();
        incarnations.are_announced = true;
        Some(incarnations.next(node, Wipe::Repaired))
    }

    /// Erases the data of a node as [`Wipe::Repaired`], and lets it start again. Needs
    /// [`with_wipes`](Self::with_wipes).
    pub fn repair(&mut self, node: NodeId) {
        if let Some(node) = self.world.index(node) {
            self.nodes[node as usize].is_gone = false;
            self.driver().wipe_by_order(node, Wipe::Repaired);
        }
    }

    /// Makes peers accept the current incarnation of a wiped node.
    pub fn admit(&mut self, node: NodeId) {
        if let Some(node) = self.world.index(node) {
            self.world.network.incarnations().admit(node, self.world.ids.len() as u32);
        }
    }

    /// Makes this node's clock run fast by `drift_ppm` parts per million, until its next restart or
    /// pause.
    pub fn set_pace(&mut self, node: NodeId, drift_ppm: i32) {
        if let Some(node) = self.world.index(node) {
            self.driver().set_pace_now(node, drift_ppm);
        }
    }

    /// Draws new message and disk faults from `mix`. A recurring fault continues only if it was
    /// already active.
    pub fn remix(&mut self, mix: &Mix) {
        self.world.faults = mix.draw(&mut self.world.rng.setup);
    }

    /// Stops all faults, heals the network and all disks, and restarts stopped nodes. The
    /// protocol's liveness guarantees must hold from now on.
    pub fn calm(&mut self) {
        self.driver().calm();
    }

    /// [Stops all faults](Self::calm) among the `core` nodes. The other nodes stay down, or up and partitioned, until the next `calm`.
    pub fn calm_core(&mut self, core: &[NodeId], others_are_up: bool) {
        self.driver().calm_core(core, others_are_up);
    }
}

impl Driver<'_> {
    fn calm(&mut self) {
        self.world.faults.stop();
        self.world.trace.narrate(self.world.now, None, format_args!("All faults stopped"));
        self.heal();
        for node in 0..self.nodes.len() as u32 {
            let state = &mut self.nodes[node as usize];
            state.is_gone = false;
            state.disk.lie_ppm = 0;
            state.disk.stalled_until = 0;
            state.disk.full_until = 0;
            state.disk.never_syncs = false;
            let due = Due::Synced { node, sync: state.disk.sync };
            self.world.queue.push(self.world.now + state.disk.latency, due);
            state.busy_until = state.busy_until.min(self.world.now);
            self.world.queue.push(self.world.now + 1, Due::Start(node));
            self.arm(node);
        }
    }

    fn calm_core(&mut self, core: &[NodeId], others_are_up: bool) {
        self.calm();
        let others = self.world.ids.iter().copied().filter(|node| !core.contains(node));
        let others: Vec<NodeId> = others.collect();
        if others_are_up {
            return self.part_sides(&others, false);
        }
        for id in others {
            let node = self.world.index(id).expect("its own id");
            self.crash_now(node, "gone");
            self.nodes[node as usize].is_gone = true;
        }
    }

    /// Counts a fault's coverage point, and also `of_the_leader` if the node leads.
    fn reach(&mut self, node: u32, point: &'static str, of_the_leader: &'static str) {
        self.world.sometimes.reached(point);
        if self.subject.leads(node) {
            self.world.sometimes.reached(of_the_leader);
        }
    }

    fn pause_now(&mut self, node: u32, length: u64) {
        let state = &mut self.nodes[node as usize];
        if !state.is_up {
            return;
        }
        state.busy_until = state.busy_until.max(self.world.now + length);
        let id = state.id;
        self.world.counts.pauses += 1;
        self.reach(node, "pause", "pause of the leader");
        self.world.event(node, length);
        self.world.trace.log(
            self.world.now,
            Some(id),
            format_args!("pause for {:?}", Duration::from_nanos(length)),
        );
        let length = in_millis(length);
        self.world.trace.narrate(self.world.now, Some(id), format_args!("paused for {length:?}"));
        self.arm(node);
    }

    fn stall_now(&mut self, node: u32, length: u64) {
        self.reach(node, "disk stall", "disk stall of the leader");
        let state = &mut self.nodes[node as usize];
        state.disk.stalled_until = state.disk.stalled_until.max(self.world.now + length);
        self.world.counts.stalls += 1;
        self.world.event(node, length);
        self.world.trace.log(
            self.world.now,
            Some(state.id),
            format_args!("disk stalls for {:?}", Duration::from_nanos(length)),
        );
        let what = format_args!("could not write to disk for {:?}", in_millis(length));
        self.world.trace.narrate(self.world.now, Some(state.id), what);
    }

    fn fill_now(&mut self, node: u32, length: u64) {
        self.reach(node, "disk full", "disk of the leader full");
        let state = &mut self.nodes[node as usize];
        state.disk.full_until = state.disk.full_until.max(self.world.now + length);
        self.world.counts.full_disks += 1;
        self.world.event(node, length);
        self.world.trace.log(
            self.world.now,
            Some(state.id),
            format_args!("disk is full for {:?}", Duration::from_nanos(length)),
        );
        let what = format_args!("had a full disk for {:?}", in_millis(length));
        self.world.trace.narrate(self.world.now, Some(state.id), what);
    }

    /// Draws a clock drift within the bound. Half of the draws are at the bound.
    pub(crate) fn draw_pace(&mut self) -> i32 {
        let (most, rng) = (self.world.faults.drift_ppm, &mut self.world.rng.process);
        let drift = match rng.below(4) {
            0 | 1 => rng.below(u64::from(most) + 1) as i32,
            _ => most as i32,
        };
        if rng.chance(500_000) { -drift } else { drift }
    }

    fn set_pace_now(&mut self, node: u32, drift_ppm: i32) {
        let (now, state) = (self.world.now, &mut self.nodes[node as usize]);
        let old = state.clock;
        state.clock.set_pace(now, drift_ppm);
        let new = state.clock;
        state.timers.reset(|at| new.after(now, old.shows(at).since(old.shows(now))));
        self.arm(node);
    }

    /// Injects a random pause, which may also change the clock's drift or stop the clock.
    fn pause_by_chance(&mut self, node: u32, length: u64) {
        if !self.nodes[node as usize].is_up {
            return;
        }
        let pace = self.draw_pace();
        self.set_pace_now(node, pace);
        if self.world.rng.process.chance(self.world.faults.suspend_ppm) {
            self.world.sometimes.reached("clock stands still");
            let (now, state) = (self.world.now, &mut self.nodes[node as usize]);
            let old = state.clock;
            state.clock.stand_still(now, length);
            let new = state.clock;
            state.timers.reset(|at| new.after(now, old.shows(at).since(old.shows(now))));
        }
        self.pause_now(node, length);
    }

    /// The clock of a node jumps ahead.
    fn step_clock(&mut self, node: u32, by: u64) {
        if !self.nodes[node as usize].is_up {
            return;
        }
        let (now, state) = (self.world.now, &mut self.nodes[node as usize]);
        let old = state.clock;
        state.clock.jump(by);
        let new = state.clock;
        let left =
            |at| old.shows(at).since(old.shows(now)).saturating_sub(Duration::from_nanos(by));
        state.timers.reset(|at| new.after(now, left(at)));
        self.world.counts.clock_steps += 1;
        self.world.sometimes.reached("clock jumps ahead");
        self.world.event(node, by);
        let (id, by) = (state.id, Duration::from_nanos(by));
        self.world.trace.log(now, Some(id), format_args!("clock jumps ahead by {by:?}"));
        self.arm(node);
    }

    /// Clogs random links one by one in the first half of `length`, and releases them in another
    /// order in the second half.
    fn swizzle(&mut self, length: u64) {
        let (count, now, half) = (self.nodes.len() as u32, self.world.now, length / 2);
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            let rng = &mut self.world.rng.network;
            if from != to && rng.chance(500_000) {
                let since = now + rng.below(half + 1);
                let until = now + half + rng.below(half + 1);
                self.world.network.clog(now, from, to, since..until);
            }
        }
        self.world.counts.swizzles += 1;
        self.world.sometimes.reached("swizzled clogging");
    }

    /// Sometimes restarts a random node when a partition heals. That node has then forgotten its
    /// recent contacts when the reconnected nodes query it.
    pub(crate) fn restart_by_chance(&mut self) {
        const OF_PARTITIONS_PPM: u32 = 250_000;
        const DOWN: Span = Span::millis(0, 50);
        let (crashes, rng) = (self.world.faults.crash.is_some(), &mut self.world.rng.process);
        if crashes && rng.chance(OF_PARTITIONS_PPM) {
            let (node, length) = (rng.below(self.nodes.len() as u64) as u32, DOWN.draw(rng));
            self.crash_now(node, "crash");
            self.world.queue.push(self.world.now + length, Due::Start(node));
        }
    }

    /// Schedules the first fault of every kind that this run has.
    pub(crate) fn schedule_faults(&mut self) {
        use FaultKind::{Clog, Crash, Full, Partition, Pause, Stall, Step, Swizzle};
        for kind in [Crash, Pause, Partition, Clog, Swizzle, Stall, Full, Step] {
            self.schedule_fault(kind);
        }
    }

    /// Schedules the next fault of this kind. Returns the duration of the current one, in
    /// nanoseconds.
    pub(crate) fn schedule_fault(&mut self, kind: FaultKind) -> Option<u64> {
        let (faults, rng) = (&self.world.faults, &mut self.world.rng);
        let (fault, rng) = match kind {
            FaultKind::Crash => (faults.crash, &mut rng.process),
            FaultKind::Pause => (faults.pause, &mut rng.process),
            FaultKind::Step => (faults.step, &mut rng.process),
            FaultKind::Partition => (faults.partition, &mut rng.network),
            FaultKind::Clog => (faults.clog, &mut rng.network),
            FaultKind::Swizzle => (faults.swizzle, &mut rng.network),
            FaultKind::SlowLink => (faults.slow_link, &mut rng.network),
            FaultKind::Stall => (faults.stall, &mut rng.disk),
            FaultKind::Full => (faults.full, &mut rng.disk),
        };
        let fault = fault?;
        let gap = fault.gap.as_nanos() as u64;
        let at = self.world.now + gap / 4 + rng.below(gap * 3 / 2 + 1);
        let length = fault.length.draw(rng);
        self.world.queue.push(at, Due::FaultKind(kind));
        Some(length)
    }

    pub(crate) fn inject(&mut self, kind: FaultKind) {
        let Some(length) = self.schedule_fault(kind) else { return };
        let count = self.nodes.len() as u64;
        let leader = self.leaders().next();
        let rng = &mut self.world.rng;
        let rng = match kind {
            FaultKind::Crash | FaultKind::Pause | FaultKind::Step => &mut rng.process,
            FaultKind::Partition | FaultKind::Clog | FaultKind::Swizzle | FaultKind::SlowLink => {
                &mut rng.network
            }
            FaultKind::Stall | FaultKind::Full => &mut rng.disk,
        };
        let anyone = rng.below(count) as u32;
        let victim = leader.filter(|_| rng.chance(300_000)).unwrap_or(anyone);
        match kind {
            FaultKind::Crash => {
                let all = rng.chance(50_000);
                // Some nodes restart before their peers notice the crash.
                let length = if rng.chance(300_000) { length / 32 } else { length };
                for node in (0..count as u32).filter(|node| all || *node == victim) {
                    self.crash_now(node, "crash");
                    self.world.queue.push(self.world.now + length, Due::Start(node));
                }
            }
            FaultKind::Pause => self.pause_by_chance(victim, length),
            FaultKind::Stall => self.stall_now(victim, length),
            FaultKind::Full => self.fill_now(victim, length),
            FaultKind::Clog => {
                let to = rng.below(count) as u32;
                let now = self.world.now;
                self.world.network.clog(now, victim, to, now..now + length);
                self.world.counts.clogs += 1;
                self.world.sometimes.reached("clogged link");
            }
            FaultKind::Swizzle => self.swizzle(length),
            FaultKind::SlowLink => self.limit_by_chance(victim, length),
            FaultKind::Step => self.step_clock(victim, length),
            FaultKind::Partition => self.part_by_chance(victim, length),
        }
    }
}

/// Rounds down to whole milliseconds, for display.
fn in_millis(nanos: u64) -> Duration {
    Duration::from_millis(nanos / 1_000_000)
}
