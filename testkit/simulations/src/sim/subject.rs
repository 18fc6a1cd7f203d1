//! The subjects of a simulation: the store on a replicated log, another service, or a protocol
//! alone.

use std::fmt;
use std::sync::LazyLock;

use clap::ValueEnum;
use clap::builder::PossibleValue;
use synod_sim::{Mix, Transport};
use synod_trials::Trial;

use super::{leases, services};
use crate::engines::EngineName;

/// The system that a run simulates.
#[derive(Clone, Copy, Debug)]
pub enum Subject {
    /// The key-value store on this replicated log.
    Store(EngineName),
    /// This protocol, with no service on it; or another service.
    Alone(Trial),
}

/// Coverage points that a batch on any log must reach at least once.
const POINTS: &[&str] = &[
    "leader elected",
    "snapshot installed",
    "crash between write and sync",
    "torn tail",
    "partition of the leader",
    "one-way partition",
    "chained partition",
    "quorum-loss partition",
    "constrained partition",
    "pause of the leader",
    "swizzled clogging",
    "clock jumps ahead",
    "disk of the leader full",
    "write refused by a full disk",
    "message dropped by a full disk",
    "duplicate client command",
    "session expired",
    "write of unknown fate",
    "read answered by a follower",
    "read answered by a learner",
    "stale read answered",
    "forwarded write committed",
    "transaction over several keys",
    "watch told of events",
    "watch resumed at another node",
    "watch told compacted",
    "partition follows the leaders",
    "members changed",
    "change is pending",
    "change of unknown fate",
    "learner has not caught up",
    "learner promoted",
    "removed leader steps down",
    "leadership moved",
    "promise of a stranger dropped",
    "voter wiped",
    "founder emptied",
    "emptied founder refused",
    "wiped node votes again",
    "a core works alone",
];

/// The distinct fault mixes that a correct log tolerates.
pub(super) const MIXES: &[Mix] =
    &[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS, Mix::DRIFTING, Mix::STEPPING];

pub(super) const TRANSPORTS: &[Transport] = &[Transport::Sessions, Transport::Datagrams];

impl Subject {
    /// The subject's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Store(engine) => engine.name(),
            Self::Alone(trial) => trial.name,
        }
    }

    /// Looks up a subject by name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::value_variants().iter().copied().find(|subject| subject.name() == name)
    }

    /// The safety rules of the protocol.
    #[must_use]
    pub fn rules(self) -> &'static [&'static str] {
        match self {
            Self::Store(engine) => engine.rules(),
            Self::Alone(trial) => trial.rules,
        }
    }

    /// A description of each protocol rule.
    #[must_use]
    pub fn meanings(self) -> &'static [&'static str] {
        match self {
            Self::Store(engine) => engine.meanings(),
            Self::Alone(trial) => trial.meanings,
        }
    }

    /// The safety rules of the service that runs on the log.
    #[must_use]
    pub fn service_rules(self) -> &'static [&'static str] {
        match self {
            Self::Store(_) => synod_kv_core::rules::RULES,
            Self::Alone(_) => &[],
        }
    }

    /// A description of each safety rule of the service that runs on the log. Empty for a protocol
    /// that runs alone.
    #[must_use]
    pub fn service_meanings(self) -> &'static [&'static str] {
        match self {
            Self::Store(_) => synod_kv_core::rules::MEANINGS,
            Self::Alone(_) => &[],
        }
    }

    /// Coverage points that a large batch must reach at least once.
    #[must_use]
    pub fn points(self) -> Vec<&'static str> {
        match self {
            Self::Store(engine) => [POINTS, leases::POINTS, engine.points()].concat(),
            Self::Alone(trial) => trial.points.to_vec(),
        }
    }

    /// Looks up a fault mix by name, among the subject's own mixes and the shared ones.
    #[must_use]
    pub fn mix(self, name: &str) -> Option<Mix> {
        let own = self.mixes().iter().find(|mix| mix.name == name).cloned();
        let has_leases = matches!(self, Self::Store(_)) && name == leases::MIX.name;
        own.or(has_leases.then_some(leases::MIX)).or_else(|| Mix::named(name))
    }

    /// The fault mixes that this subject's runs cycle through.
    #[must_use]
    pub fn mixes(self) -> &'static [Mix] {
        match self {
            Self::Store(_) => MIXES,
            Self::Alone(trial) => trial.mixes,
        }
    }

    /// The transports that the subject's runs use in turn.
    pub(super) fn transports(self) -> &'static [Transport] {
        match self {
            Self::Store(_) => TRANSPORTS,
            Self::Alone(trial) => trial.transports,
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
        static ALL: LazyLock<Vec<Subject>> = LazyLock::new(|| {
            let stores = EngineName::value_variants().iter().copied().map(Subject::Store);
            let services = services::TRIALS.iter().copied().chain(Trial::all());
            stores.chain(services.map(Subject::Alone)).collect()
        });
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        match self {
            Self::Store(engine) => {
                let help = engine.to_possible_value()?.get_help()?.to_string();
                Some(
                    PossibleValue::new(engine.name())
                        .help(format!("The key-value store on {help}")),
                )
            }
            Self::Alone(trial) => Some(PossibleValue::new(trial.name).help(trial.about)),
        }
    }
}
