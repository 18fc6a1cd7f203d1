//! Shrinks a failed run to fewer events and fewer random draws that still break the same property.

use std::time::{Duration, Instant};

use synod_sim::{Attempt, Decisions, Plan, Run, Verdict};

use super::{Runs, Subject};

#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// Maximum number of runs.
    pub runs: usize,
    /// Time after which no run starts. Results under a time limit vary between machines.
    pub time: Duration,
}

#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The run that is left, with its decisions.
    pub run: Run,
    /// Number of runs tried.
    pub tried: usize,
}

/// The smallest run found that has the [verdict](Decisions::ended) of `log`; `None` if not even that
/// run does, or if it is of none of `subjects`.
pub fn shrink(log: &Decisions, subjects: &[Subject], budget: Budget) -> Option<Shrunk> {
    shrink_while(log, subjects, budget, &|| true)
}

/// Like `shrink`, but returns the best run so far when `goes_on` returns `false`.
pub fn shrink_while(
    log: &Decisions,
    subjects: &[Subject],
    budget: Budget,
    goes_on: &dyn Fn() -> bool,
) -> Option<Shrunk> {
    let (mut runs, seed) = Runs::from_words(&log.config, subjects)?;
    let until = Instant::now() + budget.time;
    let (mut best, mut tried) = (runs.replay(seed, log, u64::MAX)?, 0);
    let most = best.report.events;
    let mut attempt = |runs: &Runs, log: &Decisions| {
        if tried == budget.runs || Instant::now() > until || !goes_on() {
            return Attempt::Stop;
        }
        tried += 1;
        let Some(run) = runs.replay(seed, log, most) else { return Attempt::Passes };
        let used = run.decisions.clone();
        best = run;
        used.map_or(Attempt::Passes, Attempt::Fails)
    };
    let mut log = log.clone();
    // A failure that shows only at the end may need fewer events before it.
    let mut less = runs.max_events / 2;
    while less > 0 {
        let shorter = Runs { max_events: runs.max_events - less, ..runs.clone() };
        match attempt(&shorter, &log) {
            Attempt::Fails(used) => (runs, log) = (shorter, used),
            Attempt::Passes => less /= 2,
            Attempt::Stop => break,
        }
        less = less.min(runs.max_events - 1);
    }
    synod_sim::shrink(log, |log| attempt(&runs, log));
    Some(Shrunk { run: best, tried })
}

impl Runs {
    /// The run of these decisions, if it ends as they [ended](Decisions::ended) before, with no more events
    /// than `most`.
    fn replay(&self, seed: u64, log: &Decisions, most: u64) -> Option<Run> {
        // Most scheduled items are events. Abort replays that continue without producing any.
        let give_up_after = most.saturating_mul(4).saturating_add(10_000);
        let plan = Plan { give_up_after, ..self.plan(seed).replaying(log.clone()) };

        // Changed draws can be impossible ones, such as one id for two blobs, and cause a panic.
        let run = Verdict::guard(|| self.make(plan)).ok()?;
        let fits = run.report.events <= most && run.report.verdict.name() == log.ended;
        fits.then_some(run)
    }
}
