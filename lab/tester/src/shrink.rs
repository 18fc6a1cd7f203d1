//! Turns a failing run into a short one with the same problem.
//!
//! Requests and faults are removed by delta debugging (Zeller and Hildebrandt, 2002). That cannot
//! remove the idle time before a late failure, so other seeds are tried too, each only for fewer
//! steps than the best run has. Effort is counted in steps and not in seconds, so that the result
//! is the same on every machine.

use synod_engine::Random;

use crate::Verdict;
use crate::options::{Options, US_PER_MS};
use crate::plan::Plan;
use crate::problem::Stop;
use crate::process::EXITS;
use crate::run::{Finished, Pool, Purpose, Subject, run};
use crate::shape::Variation;

/// The steps that each of the three phases may spend.
const STEPS_PER_PHASE: usize = 15_000;
/// A long run gets more, up to this limit.
const MAX_STEPS_PER_PHASE: usize = 40_000;
/// Starting the processes again takes about as long as this many steps.
const STEPS_PER_RESTART: usize = 500;
/// A run of this many steps is short enough to step through.
const SHORT_STEPS: usize = 60;

struct Shrinker<'a> {
    subject: Subject<'a>,
    pool: Pool,
    best: Finished,
    /// The steps that the current phase may still spend.
    budget: usize,
}

/// Whether a run has a problem that a shorter run would show better.
pub(crate) fn is_worthwhile(run: &Finished) -> bool {
    run.problem.as_ref().is_some_and(|problem| match problem.verdict {
        Verdict::Violation => true,
        // Only its schedule makes the demand that a directed run has missed.
        Verdict::Stalled => run.plan.schedule.is_none(),
        // Each attempt needs new processes, and a hang or a flood would also take seconds.
        Verdict::BrokenProgram => problem.name == EXITS && run.trace.count > SHORT_STEPS,
        _ => false,
    })
}

/// `subject` has the settings that `variation` varies.
pub(crate) fn shrink(
    subject: Subject<'_>,
    variation: Variation,
    failing: Finished,
) -> Result<Finished, Stop> {
    let mut shrinker = Shrinker { subject, pool: Pool::default(), best: failing, budget: 0 };
    // A schedule would make all requests and faults again, so its plan has to fail without it.
    let best = &shrinker.best;
    if best.plan.schedule.is_some() {
        let plan = Plan { schedule: None, ..best.plan.clone() };
        let purpose = Purpose::Shrink { max_steps: best.trace.count };
        if !shrinker.attempt(&best.options.clone(), plan, purpose)? {
            return Ok(shrinker.best);
        }
    }
    shrinker.reduce()?;
    if shrinker.try_other_seeds(variation)? {
        shrinker.reduce()?;
    }
    Ok(shrinker.best)
}

impl Shrinker<'_> {
    /// Runs a plan, and keeps it if it has the same problem.
    fn attempt(&mut self, options: &Options, plan: Plan, purpose: Purpose) -> Result<bool, Stop> {
        let name = |run: &Finished| run.problem.as_ref().map(|problem| problem.name);
        let (steps, result) =
            match run(Subject { options, ..self.subject }, plan, purpose, &mut self.pool) {
                Ok(finished) => (finished.trace.count, Some(finished)),
                Err(Stop::StepLimit) => (self.best.trace.count, None),
                Err(stop) => return Err(stop),
            };
        let verdict = result.as_ref().and_then(|run| Some(run.problem.as_ref()?.verdict));
        let restart = if verdict == Some(Verdict::BrokenProgram) { STEPS_PER_RESTART } else { 0 };
        self.budget = self.budget.saturating_sub(steps + restart);
        let is_better =
            |run: &Finished| name(run) == name(&self.best) && steps <= self.best.trace.count;
        let Some(better) = result.filter(is_better) else { return Ok(false) };
        self.best = better;
        self.drop_future();
        Ok(true)
    }

    /// Removes what the plan has after the end of its run. The run stays the same.
    fn drop_future(&mut self) {
        let end_ms = self.best.end_us / US_PER_MS;
        self.best.plan.requests.retain(|request| request.at_ms <= end_ms);
        self.best.plan.faults.retain(|fault| fault.at_ms <= end_ms);
    }

    fn try_plan(&mut self, plan: Plan) -> Result<bool, Stop> {
        let max_steps = self.best.trace.count;
        Ok(self.budget > 0
            && self.attempt(&self.best.options.clone(), plan, Purpose::Shrink { max_steps })?)
    }

    fn try_other_seeds(&mut self, variation: Variation) -> Result<bool, Stop> {
        self.budget = STEPS_PER_PHASE;
        let mut rng = Random::new(self.best.plan.seed);
        let mut has_improved = false;
        while self.budget > 0 && self.best.trace.count > SHORT_STEPS {
            let max_steps = self.best.trace.count;
            let seed = rng.bits() >> 32;
            let options = variation.apply(self.subject.options, seed);
            has_improved |=
                self.attempt(&options, Plan::new(&options, seed), Purpose::Search { max_steps })?;
        }
        Ok(has_improved)
    }

    fn reduce(&mut self) -> Result<(), Stop> {
        // A long run gets enough attempts to become a short one.
        self.budget = (10 * self.best.trace.count).clamp(STEPS_PER_PHASE, MAX_STEPS_PER_PHASE);
        self.drop_future();
        loop {
            let size = |best: &Finished| {
                (best.plan.requests.len(), best.plan.faults.len(), best.plan.end_ms)
            };
            let before = size(&self.best);
            self.end_earlier()?;
            self.remove(|plan| &mut plan.requests)?;
            self.remove(|plan| &mut plan.faults)?;
            if self.budget == 0 || size(&self.best) == before {
                return Ok(());
            }
        }
    }

    /// Shortens a run whose problem is found only at its end, by the check of its history.
    fn end_earlier(&mut self) -> Result<(), Stop> {
        let mut cut_ms = self.best.plan.end_ms / 2;
        while cut_ms >= 20 && self.best.end_us / US_PER_MS >= self.best.plan.end_ms {
            let mut plan = self.best.plan.clone();
            let end_ms = plan.end_ms.saturating_sub(cut_ms).max(1);
            plan.end_ms = end_ms;
            plan.requests.retain(|request| request.at_ms < end_ms);
            plan.faults.retain(|fault| fault.at_ms < end_ms);
            plan.faults.iter_mut().for_each(|fault| fault.until_ms = fault.until_ms.min(end_ms));
            self.try_plan(plan)?;
            cut_ms /= 2;
        }
        Ok(())
    }

    /// Removes ever smaller parts of a list of the plan.
    fn remove<T>(&mut self, list: fn(&mut Plan) -> &mut Vec<T>) -> Result<(), Stop> {
        let mut part = list(&mut self.best.plan).len();
        while part > 0 && self.budget > 0 {
            // Later items go first, because removing them leaves the run's beginning unchanged.
            let mut end = list(&mut self.best.plan).len();
            while end > 0 && self.budget > 0 {
                let start = end.saturating_sub(part);
                let mut plan = self.best.plan.clone();
                list(&mut plan).drain(start..end);
                self.try_plan(plan)?;
                end = start.min(list(&mut self.best.plan).len());
            }
            part = if part == 1 { 0 } else { part.div_ceil(2) };
        }
        Ok(())
    }
}
