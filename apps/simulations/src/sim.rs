//! Seeded runs of services and protocols.

use std::fmt;
use std::sync::LazyLock;
use std::time::Duration;

use clap::ValueEnum;
use clap::builder::PossibleValue;
use synod_engines::{EngineName, Without};
use synod_harness::sim::{self as current, Trial};
use synod_lab::Spec;
use synod_sim::{Decisions, Mix, Plan, Report, Run, Swarm, Transport};

pub use current::{Budget, Found, Shrunk, Simulated, narrated, newborn};
pub use synod_kv_sim::{Clients, Cluster, cluster};

pub(crate) static SUBJECTS: LazyLock<Vec<current::Subject>> = LazyLock::new(|| {
    let kits = [
        &synod_kv_cli::kit::KIT,
        &synod_queue_cli::kit::KIT,
        &synod_store_cli::kit::KIT,
        &synod_cache_cli::kit::KIT,
        &synod_fs_cli::kit::KIT,
        &synod_tasks_cli::kit::KIT,
        &synod_mapreduce_cli::kit::KIT,
        &synod_vm_cli::kit::KIT,
    ];
    let services =
        kits.into_iter().flat_map(|kit| kit.simulations).flat_map(|(_, subjects)| *subjects);
    services.copied().chain(Trial::all().map(current::Subject::Alone)).collect()
});

/// The system that a run simulates.
#[derive(Clone, Copy, Debug)]
pub enum Subject {
    /// The key-value store on this replicated log.
    Store(EngineName),
    /// This protocol, with no service on it; or another service.
    Alone(Trial),
}

impl Subject {
    /// Looks up a subject by name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::value_variants().iter().copied().find(|subject| subject.name() == name)
    }

    /// The subject's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.current().name()
    }

    /// The safety rules of the protocol.
    #[must_use]
    pub fn rules(self) -> &'static [&'static str] {
        self.current().rules()
    }

    /// A description of each protocol rule.
    #[must_use]
    pub fn meanings(self) -> &'static [&'static str] {
        self.current().meanings()
    }

    /// The safety rules of the service that runs on the log.
    #[must_use]
    pub fn service_rules(self) -> &'static [&'static str] {
        self.current().service_rules()
    }

    /// A description of each safety rule of the service that runs on the log. Empty for a protocol
    /// that runs alone.
    #[must_use]
    pub fn service_meanings(self) -> &'static [&'static str] {
        self.current().service_meanings()
    }

    /// Coverage points that a large batch must reach at least once.
    #[must_use]
    pub fn points(self) -> Vec<&'static str> {
        self.current().points()
    }

    /// The fault mixes that this subject's runs cycle through.
    #[must_use]
    pub fn mixes(self) -> &'static [Mix] {
        self.current().mixes()
    }

    /// Looks up a fault mix by name, among the subject's own mixes and the shared ones.
    #[must_use]
    pub fn mix(self, name: &str) -> Option<Mix> {
        self.current().mix(name)
    }

    fn current(self) -> current::Subject {
        match self {
            Self::Store(engine) => synod_kv_sim::subject(engine),
            Self::Alone(trial) => current::Subject::Alone(trial),
        }
    }

    fn from_current(current: current::Subject) -> Self {
        match current {
            current::Subject::Log(engine, _) => Self::Store(engine),
            current::Subject::Alone(trial) => Self::Alone(trial),
        }
    }
}

impl Default for Subject {
    fn default() -> Self {
        Self::Store(EngineName::default())
    }
}

impl From<EngineName> for Subject {
    fn from(engine: EngineName) -> Self {
        Self::Store(engine)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ValueEnum for Subject {
    fn value_variants<'a>() -> &'a [Self] {
        static ALL: LazyLock<Vec<Subject>> =
            LazyLock::new(|| SUBJECTS.iter().copied().map(Subject::from_current).collect());
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        self.current().possible_value()
    }
}

/// The safety rule that a simulation disables, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Injected {
    /// No rule is disabled. Servers run this way.
    #[default]
    Nothing,
    /// A rule of the protocol, by its number in [`Subject::rules`].
    Protocol(usize),
    /// A rule of the service on it, by its number in [`Subject::service_rules`].
    Service(usize),
}

impl Injected {
    /// All faults that can be injected in this.
    pub fn all(of: impl Into<Subject>) -> impl Iterator<Item = Self> {
        current::Injected::all(of.into().current()).map(Self::from_current)
    }

    /// The fault of not keeping the rule called `name`, or none for `nothing`; `None` if there is no
    /// such rule.
    #[must_use]
    pub fn named(of: impl Into<Subject>, name: &str) -> Option<Self> {
        current::Injected::named(of.into().current(), name).map(Self::from_current)
    }

    /// The name of the disabled rule.
    #[must_use]
    pub fn name(self, of: impl Into<Subject>) -> &'static str {
        self.current().name(of.into().current())
    }

    /// A description of the disabled rule.
    #[must_use]
    pub fn meaning(self, of: impl Into<Subject>) -> &'static str {
        self.current().meaning(of.into().current())
    }

    /// The rules that the protocol keeps, and those that the service on it keeps.
    #[must_use]
    pub fn rules(self, of: impl Into<Subject>) -> (Without, Without) {
        self.current().rules(of.into().current())
    }

    pub(crate) fn current(self) -> current::Injected {
        match self {
            Self::Nothing => current::Injected::Nothing,
            Self::Protocol(rule) => current::Injected::Protocol(rule),
            Self::Service(rule) => current::Injected::Service(rule),
        }
    }

    fn from_current(current: current::Injected) -> Self {
        match current {
            current::Injected::Nothing => Self::Nothing,
            current::Injected::Protocol(rule) => Self::Protocol(rule),
            current::Injected::Service(rule) => Self::Service(rule),
        }
    }
}

/// The settings shared by the runs of a batch.
#[derive(Clone, Debug)]
pub struct Runs {
    /// The simulated subject.
    pub of: Subject,
    /// The faults; `None` takes those that the subject survives in turn.
    pub mix: Option<Mix>,
    /// The transport. `None` uses all that the subject supports, in turn.
    pub transport: Option<Transport>,
    /// Length of each run.
    pub max_events: u64,
    /// The injected bug, if any.
    pub injected: Injected,
}

impl Default for Runs {
    fn default() -> Self {
        Self::of(Subject::default())
    }
}

impl Runs {
    /// The runs of `subject`, with all its rules enabled.
    #[must_use]
    pub fn of(subject: impl Into<Subject>) -> Self {
        Self::from_current(current::Runs::of(subject.into().current()))
    }

    /// The plan of one seed.
    #[must_use]
    pub fn plan(&self, seed: u64) -> Plan {
        self.current().plan(seed)
    }

    /// The run of one seed.
    #[must_use]
    pub fn run(&self, seed: u64) -> Report {
        self.current().run(seed)
    }

    /// Runs one seed twice. Any divergence becomes the verdict.
    #[must_use]
    pub fn run_twice(&self, seed: u64) -> Report {
        self.current().run_twice(seed)
    }

    /// The command that makes the run of `seed` again.
    #[must_use]
    pub fn command(&self, seed: u64) -> String {
        self.current().command(seed)
    }

    /// The lab's command that opens the run of `seed`.
    #[must_use]
    pub fn link(&self, seed: u64) -> String {
        self.current().link(seed)
    }

    /// The run of `seed` in one line, which [`from_words`](Self::from_words) understands.
    #[must_use]
    pub fn words(&self, seed: u64) -> String {
        self.current().words(seed)
    }

    /// The run of one of these plans.
    #[must_use]
    pub fn make(&self, plan: Plan) -> Run {
        self.current().make(plan)
    }

    /// Like `make`, with a narration in place of the trace. Never `None`.
    #[must_use]
    pub fn narrate(&self, plan: Plan) -> Option<Run> {
        self.current().narrate(plan)
    }

    /// The run, and its seed, that were put into [`words`](Self::words).
    #[must_use]
    pub fn from_words(words: &str) -> Option<(Self, u64)> {
        let (runs, seed) = current::Runs::from_words(words, &SUBJECTS)?;
        Some((Self::from_current(runs), seed))
    }

    pub(crate) fn current(&self) -> current::Runs {
        let Self { of, mix, transport, max_events, injected } = self.clone();
        current::Runs { of: of.current(), mix, transport, max_events, injected: injected.current() }
    }

    fn from_current(current: current::Runs) -> Self {
        let current::Runs { of, mix, transport, max_events, injected } = current;
        Self {
            of: Subject::from_current(of),
            mix,
            transport,
            max_events,
            injected: Injected::from_current(injected),
        }
    }
}

/// An injected bug.
#[derive(Clone, Copy, Debug)]
pub struct InjectedBug {
    /// The subject that contains the bug.
    pub of: Subject,
    /// The disabled rule.
    pub injected: Injected,
}

/// The former name of [`InjectedBug`].
#[deprecated(note = "renamed to `InjectedBug`")]
pub type Canary = InjectedBug;

impl InjectedBug {
    /// All injected bugs of `of`. With `None`, those of all subjects, with the store's own rules on one
    /// log only.
    #[must_use]
    pub fn all(of: Option<Subject>) -> Vec<Self> {
        let subjects = of.map_or_else(|| SUBJECTS.clone(), |of| vec![of.current()]);
        let convert = |bug: current::InjectedBug| Self {
            of: Subject::from_current(bug.of),
            injected: Injected::from_current(bug.injected),
        };
        current::InjectedBug::all(&subjects).into_iter().map(convert).collect()
    }

    /// The name of the rule that is disabled.
    #[must_use]
    pub fn rule(&self) -> &'static str {
        self.injected.name(self.of)
    }

    /// A description of the rule.
    #[must_use]
    pub fn meaning(&self) -> &'static str {
        self.injected.meaning(self.of)
    }

    /// Finds the first failing run of `swarm`, and shrinks it for up to `shrinking`.
    #[must_use]
    pub fn find(&self, swarm: &Swarm, shrinking: Duration) -> Option<Found> {
        self.find_while(swarm, shrinking, &|| true)
    }

    /// Like `find`, but stops when `should_continue` returns `false`.
    #[must_use]
    pub fn find_while(
        &self,
        swarm: &Swarm,
        shrinking: Duration,
        should_continue: &(dyn Fn() -> bool + Sync),
    ) -> Option<Found> {
        self.current().find_while(swarm, shrinking, should_continue)
    }

    pub(crate) fn current(&self) -> current::InjectedBug {
        current::InjectedBug { of: self.of.current(), injected: self.injected.current() }
    }
}

/// The smallest run found that has the [verdict](Decisions::ended) of `log`; `None` if not even that
/// run does.
#[must_use]
pub fn shrink(log: &Decisions, budget: Budget) -> Option<Shrunk> {
    shrink_while(log, budget, &|| true)
}

/// Like `shrink`, but returns the best run so far when `goes_on` returns `false`.
#[must_use]
pub fn shrink_while(log: &Decisions, budget: Budget, goes_on: &dyn Fn() -> bool) -> Option<Shrunk> {
    current::shrink_while(log, &SUBJECTS, budget, goes_on)
}

/// The lab's entries for the runs of all subjects. [`Runs::link`] opens one.
#[must_use]
pub fn lab_specs() -> Vec<Spec> {
    let spec = |subject| current::lab_spec(subject, |setup| current::open_in_lab(setup, &SUBJECTS));
    SUBJECTS.iter().copied().map(spec).collect()
}
