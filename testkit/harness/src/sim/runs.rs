//! Maps seeds to runs.

use std::time::Duration;

use synod_engine::Sometimes;
use synod_sim::{Counts, Mix, Plan, Report, Run, Transport, Verdict};

use super::{Injected, Subject};

/// The settings shared by the runs of a batch.
#[derive(Clone, Debug)]
pub struct Runs {
    pub of: Subject,
    /// The faults; `None` takes those that the subject survives in turn.
    pub mix: Option<Mix>,
    /// The transport. `None` uses all that the subject supports, in turn.
    pub transport: Option<Transport>,
    /// Length of each run.
    pub max_events: u64,
    pub injected: Injected,
}

impl Runs {
    /// The runs of `subject`, with all its rules enabled.
    pub fn of(subject: Subject) -> Self {
        let max_events = Plan::default().max_events;
        Self { of: subject, mix: None, transport: None, max_events, injected: Injected::Nothing }
    }

    pub fn plan(&self, seed: u64) -> Plan {
        let (mixes, transports) = (self.of.mixes(), self.of.transports());
        let turn = (seed % (mixes.len() * transports.len()) as u64) as usize;
        let in_turn = match self.of {
            Subject::Log(_, service) if (service.uses_own_mix)(seed) => &service.own_mix,
            Subject::Log(..) | Subject::Alone(_) => &mixes[turn / transports.len()],
        };
        let mix = self.mix.clone().unwrap_or_else(|| in_turn.clone());
        let transport = self.transport.unwrap_or(transports[turn % transports.len()]);
        Plan { seed, mix, transport, max_events: self.max_events, ..Plan::default() }
    }

    pub fn make(&self, plan: Plan) -> Run {
        let seed = plan.seed;
        let mut run = self.injected.run(self.of, plan);
        if let Some(decisions) = &mut run.decisions {
            decisions.config = self.words(seed);
        }
        run
    }

    /// Like `make`, with a narration in place of the trace.
    pub fn narrate(&self, plan: Plan) -> Run {
        let (run, narration) = narrated(plan, |plan| self.make(plan));
        Run { trace: Some(narration), ..run }
    }

    pub fn run(&self, seed: u64) -> Report {
        self.report(self.plan(seed))
    }

    pub(super) fn report(&self, plan: Plan) -> Report {
        self.guarded(plan.seed, || self.make(plan).report)
    }

    /// Runs one seed twice. Any divergence becomes the verdict.
    pub fn run_twice(&self, seed: u64) -> Report {
        let run = || self.make(Plan { keep_steps: true, ..self.plan(seed) });
        self.guarded(seed, || run().and_again(&run()))
    }

    /// Turns a panic between the simulator's events, as in a restart, into the report of `seed`.
    fn guarded(&self, seed: u64, run: impl FnOnce() -> Report) -> Report {
        Verdict::guard(run).unwrap_or_else(|verdict| Report {
            seed,
            mix: self.plan(seed).mix.name,
            verdict,
            events: 0,
            elapsed: Duration::ZERO,
            trace_hash: 0,
            sometimes: Sometimes::default(),
            counts: Counts::default(),
        })
    }

    /// The command that makes the run of `seed` again.
    pub fn command(&self, seed: u64) -> String {
        let Plan { mix, transport, max_events, .. } = self.plan(seed);
        let (of, mix, transport) = (self.of, mix.name, name_of(transport));
        let mut command = format!(
            "synod sim run {of} --seed {seed} --mix {mix} --transport {transport} --events {max_events}"
        );
        if self.injected != Injected::Nothing {
            command += &format!(" --without {}", self.injected.name(of));
        }
        command
    }

    /// The lab's command that opens the run of `seed`.
    pub fn link(&self, seed: u64) -> String {
        let Plan { mix, transport, max_events, .. } = self.plan(seed);
        let (of, mix, transport, bug) =
            (self.of, mix.name, name_of(transport), self.injected.name(self.of));
        format!(
            "open {of} from=swarm seed={seed} mix={mix} transport={transport} events={max_events} bug={bug}"
        )
    }

    /// The run of `seed` in one line, which [`from_words`](Self::from_words) understands.
    pub fn words(&self, seed: u64) -> String {
        let Plan { mix, transport, max_events, .. } = self.plan(seed);
        let (of, transport, injected) = (self.of, name_of(transport), self.injected.name(self.of));
        format!("{of} {seed} {} {transport} {max_events} {injected}", mix.name)
    }

    /// The run, and its seed, that were put into [`words`](Self::words). `None` unless it is a run
    /// of one of `subjects`.
    pub fn from_words(words: &str, subjects: &[Subject]) -> Option<(Self, u64)> {
        let words: Vec<_> = words.split(' ').collect();
        let [of, seed, mix, transport, max_events, injected] = words[..] else { return None };
        let of = *subjects.iter().find(|subject| subject.name() == of)?;
        let transports = [Transport::Sessions, Transport::Datagrams];
        let runs = Self {
            of,
            mix: Some(of.mix(mix)?),
            transport: Some(transports.into_iter().find(|known| name_of(*known) == transport)?),
            max_events: max_events.parse().ok()?,
            injected: Injected::named(of, injected)?,
        };
        Some((runs, seed.parse().ok()?))
    }
}

/// Calls `run` with the plan, and returns the narration of its simulation. A long one omits the details.
pub fn narrated<T>(plan: Plan, run: impl FnOnce(Plan) -> T) -> (T, String) {
    const MAX_DETAILED_LINES: usize = 100;
    let (result, mut narrative) = synod_sim::narrated(plan, run);
    (result, narrative.outline(MAX_DETAILED_LINES).join("\n"))
}

fn name_of(transport: Transport) -> &'static str {
    match transport {
        Transport::Sessions => "sessions",
        Transport::Datagrams => "datagrams",
    }
}

#[cfg(test)]
mod tests {
    use synod_sim::Decisions;
    use synod_trials::Trial;

    use super::*;
    use crate::sim::{Budget, shrink};

    const PANICS: Subject = Subject::Alone(Trial {
        name: "panics",
        about: "",
        rules: &[],
        meanings: &[],
        mixes: &[Mix::DEFAULT],
        transports: &[Transport::Sessions],
        points: &[],
        without: |_, _| panic!("in a restart"),
    });

    #[test]
    fn a_panic_outside_an_event_is_the_verdict_of_its_seed() {
        let runs = Runs::of(PANICS);
        for report in [runs.run(7), runs.run_twice(7)] {
            assert_eq!(report.seed, 7);
            assert_eq!(report.verdict, Verdict::Panicked("in a restart".into()));
        }
    }

    #[test]
    fn a_replay_that_panics_does_not_end_the_program() {
        let log = Decisions { config: Runs::of(PANICS).words(7), ..Decisions::default() };
        assert!(Runs::from_words(&log.config, &[PANICS]).is_some());

        let budget = Budget { runs: 1, time: Duration::from_secs(60) };
        assert!(shrink(&log, &[PANICS], budget).is_none());
    }
}
