//! Runs the directed schedules and many seeds in virtual time, on all processors.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::{slice, thread};

use synod_io::sync::lock;

use crate::arguments::TestArgs;
use crate::exercises::Exercise;
use crate::figures::Figures;
use crate::options::{Nemesis, Options, US_PER_MS};
use crate::plan::Plan;
use crate::problem::Stop;
use crate::run::{Finished, Pool, Purpose, Subject, run};
use crate::schedules::{self, Schedule};
use crate::shape::{self, Variation};
use crate::{Verdict, workloads};

const DEFAULT_SEEDS: u64 = 100;
/// A program that takes more steps than this in one pace, as one that counts short ticks does, gets
/// fewer of an exercise's seeds. Its check would otherwise take many minutes.
const USUAL_STEPS_PER_PACE: u64 = 150;
const MIN_SEEDS: u64 = 12;
/// The sizes of cluster for which `lab test` has directed schedules.
const DIRECTED_SIZES: RangeInclusive<usize> = 3..=9;
/// Each thread runs a process for every node, so more threads would need much memory.
const MAX_PROCESSES: usize = 100;
/// A directed run that misses its situation is tried with this many seeds.
const MAX_TRIES: u64 = 4;
/// The pace of a program without timeouts, or with very short ones.
const MIN_PACE_MS: u64 = 200;
const MAX_PACE_MS: u64 = 10_000;
/// Without a leader, a long timer is rarely a timeout that faults have to outlast.
const MAX_PACE_WITHOUT_LEADER_MS: u64 = 1_000;
const SEARCH: Purpose = Purpose::Search { max_steps: usize::MAX };

/// The runs of a test.
pub(crate) struct Campaign {
    pub(crate) variation: Variation,
    /// Each directed run: its schedule, its number of nodes, and its round.
    pub(crate) directed: Vec<(&'static Schedule, usize, u64)>,
    pub(crate) seeds: RangeInclusive<u64>,
}

impl Campaign {
    pub(crate) fn new(
        args: &TestArgs,
        options: &Options,
        exercise: Option<&Exercise>,
        steps_per_pace: u64,
    ) -> Self {
        let default = exercise.map_or(DEFAULT_SEEDS, |exercise| {
            let affordable = exercise.seeds * USUAL_STEPS_PER_PACE / steps_per_pace.max(1);
            affordable.max(MIN_SEEDS).min(exercise.seeds)
        });
        let last = args.seeds.or(args.test_count).unwrap_or(default);

        // Outside an exercise, only a user who asks for partitions expects a majority to go on.
        let is_directed = args.seed.is_none()
            && options.nemeses.contains(&Nemesis::Partition)
            && DIRECTED_SIZES.contains(&options.nodes)
            && workloads::new(options).has_leader();
        let schedules = match exercise {
            Some(exercise) => exercise.rules.schedules.concat(),
            None if is_directed => schedules::PROGRESS.to_vec(),
            None => Vec::new(),
        };
        let mut directed = Vec::new();
        for schedule in schedules {
            let has_sizes = exercise.is_some() && !schedule.sizes.is_empty();
            for nodes in if has_sizes { schedule.sizes } else { slice::from_ref(&options.nodes) } {
                directed.extend((0..schedule.rounds).map(|round| (schedule, *nodes, round)));
            }
        }
        Self {
            variation: args.variation(exercise.map_or(&[], |exercise| exercise.rules.sizes)),
            directed,
            seeds: args.seed.map_or(1..=last, |seed| seed..=seed),
        }
    }
}

pub(crate) struct Searched {
    /// The figures of the runs that passed.
    pub(crate) figures: Figures,
    /// The first failing run, or else the run of the first seed.
    pub(crate) run: Finished,
}

/// A program's timing, as measured in a first run.
pub(crate) struct Timing {
    pub(crate) pace_ms: u64,
    /// The steps that the program takes in one pace. Runs cost time in proportion.
    pub(crate) steps_per_pace: u64,
    /// The run, if the program broke the protocol in it.
    pub(crate) broken: Option<Finished>,
}

struct Shared {
    /// The number of runs that have begun.
    begun: u64,
    figures: Figures,
    /// The best run to report so far, and its rank.
    run: Option<(Rank, Finished)>,
    stop: Option<Stop>,
}

/// Whether a run passed, whether it is a passing directed run, and its number. The lowest is reported.
type Rank = (bool, bool, u64);

/// Measures the program's timeouts.
pub(crate) fn measure(subject: Subject<'_>) -> Result<Timing, Stop> {
    let base = Options { pace_ms: MIN_PACE_MS, ..subject.options.clone() };
    let options = &shape::directed(&base, base.nodes);
    let plan = Plan::directed(options, &schedules::TIMEOUTS, 0);
    let run = run(Subject { options, ..subject }, plan, SEARCH, &mut Pool::default())?;

    // Timers alone would mislead: a program may count short ticks, or clean up once a minute. The
    // time that an election took shows which timer is the election timeout.
    let pace_ms = if workloads::new(options).has_leader() {
        run.longest_timer_ms.clamp(run.longest_wait_ms * 5 / 4, run.longest_wait_ms * 2)
    } else {
        run.longest_timer_ms.min(MAX_PACE_WITHOUT_LEADER_MS)
    };
    let pace_ms = pace_ms.clamp(MIN_PACE_MS, MAX_PACE_MS);
    let steps_per_pace = run.trace.count as u64 * pace_ms / (run.end_us / US_PER_MS).max(pace_ms);

    // Other problems come again in runs whose faults fit the program.
    let verdict = run.problem.as_ref().map(|problem| problem.verdict);
    let broken = (verdict == Some(Verdict::BrokenProgram)).then_some(run);
    Ok(Timing { pace_ms, steps_per_pace, broken })
}

/// Runs the campaign until a run fails. The result does not depend on the number of threads.
pub(crate) fn search(subject: Subject<'_>, campaign: &Campaign) -> Result<Searched, Stop> {
    let directed_sizes = campaign.directed.iter().map(|(_, nodes, _)| nodes);
    let sizes = directed_sizes.chain(campaign.variation.sizes).chain([&subject.options.nodes]);
    let processes: usize = sizes.collect::<BTreeSet<_>>().into_iter().sum();
    let processors = thread::available_parallelism().map_or(1, usize::from);
    let threads = processors.min(MAX_PROCESSES / processes).max(1);
    let shared =
        Mutex::new(Shared { begun: 0, figures: Figures::default(), run: None, stop: None });
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| work(subject, campaign, &shared));
        }
    });

    let mut shared = lock(&shared);
    if let Some(stop) = shared.stop.take() {
        return Err(stop);
    }
    let (_, run) = shared.run.take().expect("there is at least one seed");
    Ok(Searched { figures: std::mem::take(&mut shared.figures), run })
}

fn work(subject: Subject<'_>, campaign: &Campaign, shared: &Mutex<Shared>) {
    let mut pool = Pool::default();
    loop {
        // Runs are taken in order, and a run that has begun is finished. No run before a failing
        // one is therefore left out.
        let mut state = lock(shared);
        if state.stop.is_some() || state.run.as_ref().is_some_and(|(_, run)| run.problem.is_some())
        {
            return;
        }
        let number = state.begun;
        state.begun += 1;
        drop(state);

        let result = if let Some(directed) = campaign.directed.get(number as usize) {
            run_directed(subject, *directed, &mut pool)
        } else {
            let offset = number as usize - campaign.directed.len();
            let Some(seed) = campaign.seeds.clone().nth(offset) else { return };
            let options = &campaign.variation.apply(subject.options, seed);
            run(Subject { options, ..subject }, Plan::new(options, seed), SEARCH, &mut pool)
        };
        let mut state = lock(shared);
        match result {
            Ok(finished) => {
                let has_passed = finished.problem.is_none();
                if has_passed {
                    state.figures.add(&finished);
                }
                let rank = (has_passed, has_passed && finished.plan.schedule.is_some(), number);
                if state.run.as_ref().is_none_or(|(best, _)| rank < *best) {
                    state.run = Some((rank, finished));
                }
            }
            Err(stop) => state.stop = Some(stop),
        }
    }
}

fn run_directed(
    subject: Subject<'_>,
    directed: (&Schedule, usize, u64),
    pool: &mut Pool,
) -> Result<Finished, Stop> {
    let (schedule, nodes, round) = directed;
    let options = &shape::directed(subject.options, nodes);
    let mut tries = 0;
    loop {
        // A schedule chooses its variant by the seed's remainder, which further tries keep.
        let plan = Plan::directed(options, schedule, round + 120 * tries);
        let finished = run(Subject { options, ..subject }, plan, SEARCH, pool)?;
        tries += 1;
        if !finished.has_missed || finished.problem.is_some() || tries == MAX_TRIES {
            return Ok(finished);
        }
    }
}
