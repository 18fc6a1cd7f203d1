//! The simulated workload: maps that distribute records to partitions, reduces that gather them,
//! and shared storage that records each attempt's output.

#![allow(unreachable_pub, reason = "a module of a test")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{Input, NodeId, Random, Sound, TaskId, Token, Violation, Without};
use synod_jobs::invariants::Safety;
use synod_jobs::rules::Rules;
use synod_jobs::{
    Attempt, Config, Counters, End, Event, Failure, Node, Output, Phase, Request, Storage, Work,
};
use synod_sim::{
    App, Caller, ClientId, Desk, Mix, Outside, Plan, Report, Sim, Transport, Verdict, Workload,
};

/// A record of the input: which map reads it, and its number there.
type Item = (u32, u64);

const COORDINATOR: NodeId = NodeId(1);
const ITEMS: u64 = 7;

/// The simulated storage, and the behavior of tasks.
#[derive(Debug)]
pub struct Place {
    reduces: u32,
    storage: Storage,
    /// Whether maps are nondeterministic, and partition their records differently on each attempt.
    is_moody: bool,
    /// Tasks per million that fail. `slow_ppm` is the share that takes many times as long.
    fail_ppm: u32,
    slow_ppm: u32,
    /// The outputs of maps: where each is, and its partitions.
    mapped: BTreeMap<Attempt, (NodeId, Vec<Vec<Item>>)>,
    reduced: BTreeMap<Attempt, Vec<Item>>,
}

/// A simulated machine. Its map outputs are lost with it, unless storage is shared.
pub struct Machine {
    node: NodeId,
    place: Rc<RefCell<Place>>,
    work: BTreeMap<u64, Work>,
}

impl Drop for Machine {
    fn drop(&mut self) {
        let mut place = self.place.borrow_mut();
        if place.storage == Storage::Own {
            place.mapped.retain(|_, (node, _)| *node != self.node);
        }
    }
}

impl Machine {
    /// Does the work, all at once.
    fn make(&self, random: &mut Random, work: &Work) -> Result<Output, Failure> {
        let mut place = self.place.borrow_mut();
        let (attempt, task) = (work.attempt, work.attempt.task);
        if random.chance(place.fail_ppm) {
            return Err(Failure::Task("bad luck".into()));
        }
        let counters = |count: usize| Counters::from([("items".to_owned(), count as u64)]);
        if task.phase == Phase::Map {
            let mut partitions = vec![Vec::new(); place.reduces as usize];
            for number in 0..ITEMS {
                let chosen = if place.is_moody { random.bits() } else { number };
                partitions[(chosen % u64::from(place.reduces)) as usize]
                    .push((task.number, number));
            }
            let sizes = partitions.iter().map(|part| part.len() as u64).collect();
            place.mapped.insert(attempt, (self.node, partitions));
            return Ok(Output { sizes, counters: counters(ITEMS as usize) });
        }
        let mut items = Vec::new();
        for source in &*work.sources {
            let made = place.mapped.get(&source.attempt);
            let (_, partitions) = made.ok_or(Failure::Missing(source.attempt))?;
            items.extend(&partitions[task.number as usize]);
        }
        let output = Output { sizes: vec![items.len() as u64], counters: counters(items.len()) };
        place.reduced.insert(attempt, items);
        Ok(output)
    }
}

impl<R: Rules> App<Node<R>> for Machine {
    type Config = Rc<RefCell<Place>>;
    type Call = ();
    type Answer = ();

    fn start(place: &Self::Config, desk: &mut Desk<'_, Node<R>, Self>) -> Self {
        Self { node: desk.node(), place: place.clone(), work: BTreeMap::new() }
    }

    fn event(&mut self, _: &mut Desk<'_, Node<R>, Self>, _: Event) {}

    fn task(&mut self, desk: &mut Desk<'_, Node<R>, Self>, id: TaskId, work: Work) {
        let takes = desk.dice().below(2_000) + 1;
        let is_slow = desk.dice().chance(self.place.borrow().slow_ppm);
        let takes = if is_slow { takes * 50 } else { takes };
        if desk.dice().chance(500_000) {
            for part in 1..10 {
                let request = Request::Progress(part as u32 * 100_000);
                let input = Input::Request { token: Token(part), request };
                desk.submit_after(Duration::from_millis(takes * part / 10), input);
            }
        }
        self.work.insert(id.0, work);
        desk.alarm(Duration::from_millis(takes), id.0);
    }

    fn abort(&mut self, _: &mut Desk<'_, Node<R>, Self>, id: TaskId) {
        self.work.remove(&id.0);
    }

    fn alarm(&mut self, desk: &mut Desk<'_, Node<R>, Self>, id: u64) {
        if let Some(work) = self.work.remove(&id) {
            let mut random = Random::new(desk.dice().bits());
            let output = self.make(&mut random, &work);
            desk.submit(Input::TaskDone { id: TaskId(id), output });
        }
    }

    fn call(&mut self, _: &mut Desk<'_, Node<R>, Self>, _: Caller, (): ()) {}
}

/// The checker of a job's result.
pub struct Judge {
    place: Rc<RefCell<Place>>,
    maps: u32,
    /// The attempts that produced the final results, and the job's counters.
    results: Option<(Vec<Attempt>, Counters)>,
}

impl<R: Rules> Workload<Node<R>, Machine> for Judge {
    fn begin(&mut self, _: &mut Outside<'_, Node<R>, Machine>) {}
    fn woken(&mut self, _: &mut Outside<'_, Node<R>, Machine>, _: ClientId) {}
    fn answered(&mut self, _: &mut Outside<'_, Node<R>, Machine>, _: ClientId, _: u64, (): ()) {}

    fn finish(&mut self) -> Verdict {
        let Some((results, counters)) = &self.results else { return Verdict::Sound };
        let place = self.place.borrow();
        let mut items: Vec<_> = results.iter().flat_map(|it| &place.reduced[it]).copied().collect();
        items.sort_unstable();
        let all: Vec<_> =
            (0..self.maps).flat_map(|map| (0..ITEMS).map(move |i| (map, i))).collect();
        let violated = |invariant, detail| Verdict::Violated(Violation { invariant, detail });
        if items != all {
            let detail = format!("{} items of {}: {items:?}", items.len(), all.len());
            return violated("Each record is in the output once", detail);
        }
        if counters.get("items").copied().unwrap_or(0) != 2 * all.len() as u64 {
            return violated("Counters count each task once", format!("{counters:?}"));
        }
        Verdict::Sound
    }
}

pub fn run(seed: u64) -> Report {
    try_out(seed, Sound)
}

pub fn run_without(seed: u64, rules: Without) -> Report {
    try_out(seed, rules)
}

fn try_out<R: Rules>(seed: u64, rules: R) -> Report {
    let mut random = Random::new(seed);
    let mixes = [Mix::CALM, Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS];
    let mix = mixes[random.below(5) as usize].clone();
    let transport = [Transport::Sessions, Transport::Datagrams][random.below(2) as usize];
    let plan = Plan { seed, mix, transport, max_events: 200_000, ..Plan::default() };
    let (maps, reduces) = (random.between(0, 12) as u32, random.between(1, 5) as u32);
    let storage = [Storage::Shared, Storage::Own][random.below(2) as usize];
    let place = Rc::new(RefCell::new(Place {
        reduces,
        storage,
        is_moody: storage == Storage::Shared,
        fail_ppm: random.between(0, 100_000) as u32,
        slow_ppm: random.between(0, 200_000) as u32,
        mapped: BTreeMap::new(),
        reduced: BTreeMap::new(),
    }));
    let sizes: Vec<_> = (0..maps).map(|_| random.between(1, 1_000)).collect();
    let nodes = (1..=1 + random.between(1, 6)).map(NodeId);
    let engines = nodes.map(|node| {
        let mut config = Config::with_rules(node, COORDINATOR, sizes.clone(), reduces, rules);
        (config.storage, config.silence_ms) = (storage, 3_000);
        (config.max_failures, config.max_deaths) = (1_000, 1_000);
        config.check().expect("a configuration that fits");
        (node, config)
    });
    let judge = Judge { place: place.clone(), maps, results: None };
    let mut sim = Sim::<Node<R>, Machine, _, _>::new(
        plan,
        engines.collect::<Vec<_>>(),
        place,
        Safety::default(),
        judge,
    );
    sim.run_for(random.duration(Duration::ZERO, Duration::from_secs(40)));
    sim.recover(Duration::from_secs(600), |sim| {
        let tasks = sim.engine(COORDINATOR).and_then(Node::tasks);
        let end = tasks.and_then(|tasks| tasks.end());
        (end != Some(&End::Done)).then(|| format!("the end of the job; so far it is {end:?}"))
    });
    let tasks = sim.engine(COORDINATOR).and_then(Node::tasks);
    let results = tasks.filter(|tasks| tasks.end().is_some()).map(|tasks| {
        let results = tasks.results(Phase::Reduce).map(|(source, _)| source.attempt);
        (results.collect(), tasks.counters())
    });
    sim.workload_mut().results = results;
    sim.judge();
    sim.report()
}
