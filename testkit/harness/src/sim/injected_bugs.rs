//! Measures how soon random runs find injected bugs. Each bug is a disabled safety rule.
//!
//! If no run fails without a rule, the rule is unnecessary or the simulator never reaches the case
//! that needs it. All injected bugs are therefore searched for with the same runs that look for
//! real bugs.

use std::time::Duration;

use synod_sim::{Chance, Kind, Plan, Report, Swarm, Verdict};

use super::{Budget, Injected, Runs, Shrunk, Subject, shrink_while};

#[derive(Clone, Copy, Debug)]
pub struct InjectedBug {
    pub of: Subject,
    /// The disabled rule.
    pub injected: Injected,
}

#[derive(Clone, Debug)]
pub struct Found {
    /// The first run that broke something.
    pub report: Report,
    /// The shrunk run, if shrinking was requested and succeeded.
    pub small: Option<Shrunk>,
}

impl InjectedBug {
    /// All injected bugs of `subjects`. The rules of the service on the logs are tried on the first
    /// log only.
    pub fn all(subjects: &[Subject]) -> Vec<Self> {
        let first_log = subjects.iter().find(|subject| matches!(subject, Subject::Log(..)));
        let is_new = |bug: &Self| {
            matches!(bug.injected, Injected::Protocol(_))
                || first_log.is_some_and(|log| log.name() == bug.of.name())
        };
        let bugs_of = |of: Subject| Injected::all(of).map(move |injected| Self { of, injected });
        subjects.iter().copied().flat_map(bugs_of).filter(is_new).collect()
    }

    /// The name of the rule that is disabled.
    pub fn rule(&self) -> &'static str {
        self.injected.name(self.of)
    }

    /// A description of the rule.
    pub fn meaning(&self) -> &'static str {
        self.injected.meaning(self.of)
    }

    /// Finds the first failing run of `swarm`, and shrinks it for up to `shrinking`. Stops when
    /// `should_continue` returns `false`.
    pub fn find(
        &self,
        swarm: &Swarm,
        shrinking: Duration,
        should_continue: &(dyn Fn() -> bool + Sync),
    ) -> Option<Found> {
        let runs = Runs { injected: self.injected, ..Runs::of(self.of) };
        let swarm = Swarm { max_failures: 1, ..swarm.clone() };
        let summary = swarm.run_while(should_continue, |seed| {
            let report = runs.run(seed);
            match report.verdict.kind() {
                // An undecided run does not count as finding the bug.
                Kind::Undecided => Report { verdict: Verdict::Sound, ..report },
                _ => report,
            }
        });
        let report = summary.failures.into_iter().next()?;
        let small = (!shrinking.is_zero())
            .then(|| runs.made_small(report.seed, shrinking, should_continue));
        Some(Found { report, small: small.flatten() })
    }
}

impl Runs {
    /// The run of this seed, made small; `None` if it ends otherwise when it is made again.
    fn made_small(
        &self,
        seed: u64,
        time: Duration,
        should_continue: &dyn Fn() -> bool,
    ) -> Option<Shrunk> {
        let plan = Plan { chance: Chance::Recorded, ..self.plan(seed) };
        let run = self.make(plan);
        let log = run.decisions.expect("it was recorded");
        shrink_while(&log, &[self.of], Budget { runs: usize::MAX, time }, should_continue)
    }
}
