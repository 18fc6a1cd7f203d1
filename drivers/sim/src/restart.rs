//! Node starts, crashes and wipes.

use synod_engine::{Engine, Input, Invariants, Random, Violation};

use crate::app::{App, AppContext};
use crate::clock::Clock;
use crate::journal::Entry;
use crate::queue::Due;
use crate::report::Verdict;
use crate::rng::mix;
use crate::sim::Sim;
use crate::workload::Workload;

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

impl<E, A, I, W> Sim<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    /// Starts a node that is down.
    pub(crate) fn start(&mut self, node: u32) {
        self.boot(node);
        self.relink();
    }

    /// Rebuilds the engine of a node that is down from its disk, and gives it its first input.
    pub(crate) fn boot(&mut self, node: u32) {
        if self.nodes[node as usize].engine.is_some() || self.nodes[node as usize].body.is_gone {
            return;
        }
        let drift_ppm = self.draw_pace();
        let it = &mut self.nodes[node as usize];
        let (body, world) = (&mut it.body, &mut self.world);
        body.start_count += 1;
        let start_count = u64::from(body.start_count);
        body.random = Random::new(mix(mix(self.seed, 1 + body.id.0), start_count));
        let offset = world.rng.process.below(1 << 40);
        body.clock = Clock { born: world.now, offset, drift_ppm };
        if world.manual.is_some() {
            // The expected output of script files depends on these draws, with the seed 0.
            body.random = Random::new(mix(self.seed, 0) ^ (body.id.0 << 32 | start_count));
            body.clock = Clock::default();
        }
        let mut engine = E::new(it.config.clone());
        body.disk.count();
        for record in body.disk.records() {
            if let Err(corrupt) = engine.replay(record.clone()) {
                let detail = format!("{} cannot start: {corrupt}", body.id);
                match world.manual {
                    Some(_) => world.violated(Violation { invariant: "Records Replay", detail }),
                    None => self.verdict = Verdict::Corrupt(body.id, corrupt),
                }
                return;
            }
        }
        if let (Some(marks), Some(mark)) = (&self.marks, body.mark) {
            (marks.recall)(&mut engine, mark);
        }
        body.blobs.keep(body.disk.records().iter().filter_map(synod_engine::Record::blob));
        world.event(node, start_count);
        world.trace.log(
            world.now,
            Some(body.id),
            format_args!("life {start_count} begins with {} records", body.disk.records().len()),
        );
        world.journal.add(|| Entry::Started { node: body.id });
        if let Err(violation) = self.invariants.recovered(body.id, &engine)
            && self.ends_with(violation)
        {
            return;
        }
        let it = &mut self.nodes[node as usize];
        let (body, world) = (&mut it.body, &mut self.world);
        it.engine = Some(engine);
        it.app = Some(A::start(&self.app, &mut AppContext { index: node, body, world }));
        it.body.inbox.push_front(Input::Start);
        self.pump(node);
    }

    pub(crate) fn crash_now(&mut self, node: u32, why: &str) {
        self.crash_with(node, why, self.world.manual.as_ref().map(|_| 0));
    }

    /// Crashes a node. Of its records that are not durable, `survivors` or a random number remain.
    pub(crate) fn crash_with(&mut self, node: u32, why: &str, survivors: Option<u64>) {
        self.node_changed(node);
        let it = &mut self.nodes[node as usize];
        let Some(engine) = it.engine.take() else { return };
        let mark = self.marks.as_ref().map(|marks| (marks.of)(&engine));
        let leads = it.app.take().is_some_and(|app| app.leads());
        it.body.forget();
        let at_risk = it.body.disk.at_risk();
        let survivors = survivors.unwrap_or_else(|| match self.world.rng.disk.chance(500_000) {
            true => self.world.rng.disk.below(at_risk + 1),
            false => 0,
        });
        self.made_durable(node, Some(survivors));
        let (body, world) = (&mut self.nodes[node as usize].body, &mut self.world);
        let loss = body.disk.crash(survivors);
        if loss.lost > 0 {
            body.mark = None;
        } else if mark.is_some() && world.rng.disk.chance(750_000) {
            // Otherwise the node keeps an older mark, or none.
            body.mark = mark;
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
        let kept = body.disk.records().len();
        world.journal.add(|| Entry::Crashed { node: body.id, lost: loss.lost });
        world.trace.with_narrative(world.now, &mut |narrative| match loss.lost {
            0 => narrative.action(body.id, "crashed"),
            1 => narrative.action(body.id, "crashed and lost 1 record that was not yet on disk"),
            lost => narrative.action(
                body.id,
                format!("crashed and lost {lost} records that were not yet on disk"),
            ),
        });
        world.trace.log(
            world.now,
            Some(body.id),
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
    pub(crate) fn wipe_now(&mut self, node: u32, wipe: Wipe, config: E::Config) {
        self.crash_now(node, "wiped");
        let it = &mut self.nodes[node as usize];
        it.config = config;
        it.body.lose_all();
        self.invariants.wiped(it.body.id);
        let world = &mut self.world;
        world.network.incarnations().wipe(node, wipe);
        world.counts.wipes += 1;
        world.sometimes.reached("node wiped");
        world.event(node, world.counts.wipes);
        world.trace.log(world.now, Some(it.body.id), format_args!("lost all that it had"));
        world.trace.narrate(world.now, Some(it.body.id), format_args!("lost all data"));
    }

    /// Wipes a node at the workload's request, and schedules its restart.
    pub(crate) fn wipe_by_order(&mut self, node: u32, wipe: Wipe) {
        if let Some(newborn) = self.newborn {
            let incarnation = self.world.network.incarnations().next(node, wipe);
            let config = newborn(&self.nodes[node as usize].config, wipe, incarnation);
            self.wipe_now(node, wipe, config);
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
