//! A finished run and its recorded data.

use std::time::Duration;

use synod_engine::{Engine, Invariants};

use crate::world::World;
use crate::{App, Decisions, Report, Sim, Step, Verdict, Workload, parting};

/// A finished run.
#[derive(Clone, Debug)]
pub struct Run {
    pub report: Report,
    /// The text trace, if the plan asked for it.
    pub trace: Option<String>,
    /// The random draws, if the plan asked for them.
    pub decisions: Option<Decisions>,
    /// All steps, if the plan asked for them.
    pub steps: Vec<Step>,
}

impl Run {
    /// Compares this run with its repetition `again`. Returns the report, with the point of
    /// divergence as the verdict if they differ. Both runs should have kept their steps.
    pub fn and_again(self, again: &Self) -> Report {
        let (one, two) = (self.report, &again.report);
        let parting = parting(&self.steps, &again.steps);
        let parting = parting.or_else(|| (one != *two).then(|| format!("{one} or {two}")));
        let verdict = parting.map_or_else(|| one.verdict.clone(), Verdict::Parted);
        Report { verdict, ..one }
    }
}

impl<E, A, I, W> Sim<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    /// Collects all data recorded about the run so far.
    pub fn made(&self) -> Run {
        self.world.made()
    }
}

impl World {
    pub(crate) fn report(&self) -> Report {
        Report {
            seed: self.seed,
            mix: self.plan.mix.name,
            verdict: self.verdict.clone(),
            events: self.events,
            elapsed: Duration::from_nanos(self.now),
            trace_hash: self.trace.hash(),
            sometimes: self.sometimes.clone(),
            counts: self.counts,
        }
    }

    fn made(&self) -> Run {
        Run {
            report: self.report(),
            trace: self.trace.text().map(str::to_owned),
            decisions: self.rng.decisions(self.seed, self.verdict.name()),
            steps: self.trace.steps(&self.ids),
        }
    }
}
