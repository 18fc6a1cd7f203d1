//! Canaries: planted faults, each a rule taken out, and how soon random runs find them.
//!
//! A rule that no run misses would be one that nobody needs, or a situation that the simulator never draws. So all
//! of them are looked for, one after the other, by the runs that are to find true faults.

use std::time::Duration;

use clap::ValueEnum as _;
use synod_sim::{Chance, Kind, Plan, Report, Swarm, Verdict};

use super::{Budget, Planted, Runs, Shrunk, Subject, shrink_while};

/// One planted fault.
#[derive(Clone, Copy, Debug)]
pub struct Canary {
    /// What has it.
    pub of: Subject,
    /// The fault.
    pub planted: Planted,
}

/// A canary that was found.
#[derive(Clone, Debug)]
pub struct Found {
    /// The first run that broke something.
    pub report: Report,
    /// That run, made small, if there was time for it.
    pub small: Option<Shrunk>,
}

impl Canary {
    /// All that can be planted in this; or in everything, and in the store on one log only.
    #[must_use]
    pub fn all(of: Option<Subject>) -> Vec<Self> {
        let canaries = |of: Subject| Planted::all(of).map(move |planted| Self { of, planted });
        if let Some(of) = of {
            return canaries(of).collect();
        }
        let all = Subject::value_variants().iter().copied().flat_map(canaries);
        let first = Subject::default().name();
        let is_new =
            |it: &Self| matches!(it.planted, Planted::Protocol(_)) || it.of.name() == first;
        all.filter(is_new).collect()
    }

    /// The name of the rule that is out.
    #[must_use]
    pub fn rule(&self) -> &'static str {
        self.planted.name(self.of)
    }

    /// What the rule says.
    #[must_use]
    pub fn meaning(&self) -> &'static str {
        self.planted.meaning(self.of)
    }

    /// Looks for the first run among these that ends badly, and makes it small for as long as `shrinking` says.
    #[must_use]
    pub fn find(&self, swarm: &Swarm, shrinking: Duration) -> Option<Found> {
        self.find_while(swarm, shrinking, &|| true)
    }

    /// The same, until `goes_on` says no.
    #[must_use]
    pub fn find_while(
        &self,
        swarm: &Swarm,
        shrinking: Duration,
        goes_on: &(dyn Fn() -> bool + Sync),
    ) -> Option<Found> {
        let runs = Runs { planted: self.planted, ..Runs::of(self.of) };
        let swarm = Swarm { max_failures: 1, ..swarm.clone() };
        let summary = swarm.run_while(goes_on, |seed| {
            let report = runs.run(seed);
            match report.verdict.kind() {
                // Nobody can say whether it is found.
                Kind::Undecided => Report { verdict: Verdict::Sound, ..report },
                _ => report,
            }
        });
        let report = summary.failures.into_iter().next()?;
        let small =
            (!shrinking.is_zero()).then(|| runs.made_small(report.seed, shrinking, goes_on));
        Some(Found { report, small: small.flatten() })
    }
}

impl Runs {
    /// The run of this seed, made small; `None` if it ends otherwise when it is made again.
    fn made_small(&self, seed: u64, time: Duration, goes_on: &dyn Fn() -> bool) -> Option<Shrunk> {
        let plan = Plan { chance: Chance::Recorded, ..self.plan(seed) };
        let run = self.make(plan);
        let log = run.decisions.expect("it was recorded");
        shrink_while(&log, Budget { runs: usize::MAX, time }, goes_on)
    }
}
