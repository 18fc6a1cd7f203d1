//! Node starts, crashes and wipes.

use synod_engine::{Random, Violation};

use crate::clock::Clock;
use crate::driver::{AnyInput, Driver, ToApp};
use crate::journal::Note;
use crate::queue::Due;
use crate::report::Verdict;
use crate::rng::mix;

/// The cause of a node's loss of all its data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wipe {
    /// An operator repaired the node. Its new incarnation is marked as a newcomer and founds no
    /// group.
    Repaired,
    /// The data directory was emptied without a trace. The node still assumes that it is a founding
    /// member.
    Emptied,
}

impl Driver<'_> {
    /// Starts a node that is down.
    pub(crate) fn start(&mut self, node: u32) {
        self.boot(node);
        self.relink();
    }

    /// Rebuilds the engine of a node that is down from its disk, and gives it its first input.
    pub(crate) fn boot(&mut self, node: u32) {
        if self.nodes[node as usize].is_up || self.nodes[node as usize].is_gone {
            return;
        }
        let drift_ppm = self.draw_pace();
        let state = &mut self.nodes[node as usize];
        let world = &mut *self.world;
        state.start_count += 1;
        let start_count = u64::from(state.start_count);
        state.random = Random::new(mix(mix(world.seed, 1 + state.id.0), start_count));
        let offset = world.rng.process.below(1 << 40);
        state.clock = Clock { born: world.now, offset, drift_ppm };
        if world.manual.is_some() {
            // The expected output of script files depends on these draws, with the seed 0.
            state.random = Random::new(mix(world.seed, 0) ^ (state.id.0 << 32 | start_count));
            state.clock = Clock::default();
        }

        state.disk.count();
        if let Err(corrupt) = self.subject.rebuild(node, state.mark) {
            let detail = format!("{} cannot start: {corrupt}", state.id);
            match world.manual {
                Some(_) => world.violated(Violation { invariant: "Records Replay", detail }),
                None => world.verdict = Verdict::Corrupt(state.id, corrupt),
            }
            return;
        }
        state.blobs.keep(state.disk.records().iter().filter_map(|record| record.blob));
        world.event(node, start_count);
        world.trace.log(
            world.now,
            Some(state.id),
            format_args!("life {start_count} begins with {} records", state.disk.records().len()),
        );
        world.journal.add(|| Note::Started { node: state.id });
        if let Err(violation) = self.subject.check_recovered(node)
            && world.ends_with(violation)
        {
            self.subject.stop(node);
            return;
        }

        state.is_up = true;
        self.call_app(node, ToApp::Start);
        self.nodes[node as usize].inbox.push_front(AnyInput::Start);
        self.pump(node);
    }

    pub(crate) fn crash_now(&mut self, node: u32, why: &str) {
        self.crash_with(node, why, self.world.manual.as_ref().map(|_| 0));
    }

    /// Crashes a node. Of its records that are not durable, `survivors` or a random number remain.
    pub(crate) fn crash_with(&mut self, node: u32, why: &str, survivors: Option<u64>) {
        self.node_changed(node);
        let state = &mut self.nodes[node as usize];
        if !state.is_up {
            return;
        }
        let leads = self.subject.leads(node);
        let mark = self.subject.stop(node);
        state.slots().for_each(|slot| self.subject.discard(slot));
        state.forget();

        let at_risk = state.disk.at_risk();
        let survivors = survivors.unwrap_or_else(|| match self.world.rng.disk.chance(500_000) {
            true => self.world.rng.disk.below(at_risk + 1),
            false => 0,
        });
        self.made_durable(node, Some(survivors));
        let state = &mut self.nodes[node as usize];
        let world = &mut *self.world;
        let written = state.disk.records().len();
        let loss = state.disk.crash(survivors);

        // The crash cuts off the end, and a surviving checkpoint may replace the beginning.
        let kept = state.disk.records().len();
        let end = written - loss.lost as usize;
        self.subject.keep_records(node, end - kept..end);
        if loss.lost > 0 {
            state.mark = None;
        } else if mark.is_some() && world.rng.disk.chance(750_000) {
            // Otherwise the node keeps an older mark, or none.
            state.mark = mark;
        }

        world.counts.crashes += 1;
        world.counts.records_lost += loss.lost;
        for (reached, point) in [
            (leads, "crash of the leader"),
            (loss.unsynced > 0, "crash between write and sync"),
            (survivors > 0 && loss.lost > 0, "torn tail"),
        ] {
            if reached {
                world.sometimes.reached(point);
            }
        }
        world.event(node, loss.lost);
        world.journal.add(|| Note::Crashed { node: state.id, lost: loss.lost });
        world.trace.with_narrative(world.now, &mut |narrative| match loss.lost {
            0 => narrative.action(state.id, "crashed"),
            1 => narrative.action(state.id, "crashed and lost 1 record that was not yet on disk"),
            lost => narrative.action(
                state.id,
                format!("crashed and lost {lost} records that were not yet on disk"),
            ),
        });
        world.trace.log(
            world.now,
            Some(state.id),
            format_args!("{why}: {} records lost, {kept} left", loss.lost),
        );

        if world.links.len() > 0 {
            world.links.close_all_of(node);
            for peer in (0..world.ids.len() as u32).filter(|peer| *peer != node) {
                let link = world.links.number(node, peer);
                world.end_session(link);
            }
        }
        if world.manual.is_some() {
            self.went_down(node);
        }
    }

    /// Crashes a node and erases its data. The node restarts as a new incarnation.
    pub(crate) fn wipe_now(&mut self, node: u32, wipe: Wipe) {
        self.crash_now(node, "wiped");
        let state = &mut self.nodes[node as usize];
        self.subject.keep_records(node, 0..0);
        state.lose_all();
        self.subject.report_wipe(state.id);
        let world = &mut *self.world;
        world.network.incarnations().wipe(node, wipe);
        world.counts.wipes += 1;
        world.sometimes.reached("node wiped");
        world.event(node, world.counts.wipes);
        world.trace.log(world.now, Some(state.id), format_args!("lost all that it had"));
        world.trace.narrate(world.now, Some(state.id), format_args!("lost all data"));
    }

    /// Wipes a node at the workload's request, and schedules its restart.
    pub(crate) fn wipe_by_order(&mut self, node: u32, wipe: Wipe) {
        let incarnation = self.world.network.incarnations().next(node, wipe);
        if self.subject.renew(node, wipe, incarnation) {
            self.wipe_now(node, wipe);
            self.restart_later(node);
        }
    }

    pub(crate) fn restart_later(&mut self, node: u32) {
        let down = match self.world.faults.crash {
            Some(crash) => crash.length.draw(&mut self.world.rng.process),
            None => self.world.rng.process.below(2_000_000_000),
        };
        self.world.queue.push(self.world.now + down, Due::Start(node));
    }
}
