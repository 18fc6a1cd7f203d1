//! The subjects of a simulation: a replicated log, a service, or a protocol alone.

use std::fmt;

use clap::ValueEnum;
use clap::builder::PossibleValue;
use synod_engine::Without;
use synod_engines::EngineName;
use synod_sim::{Mix, Plan, Run, Transport};
use synod_trials::Trial;

/// The system that a run simulates.
#[derive(Clone, Copy, Debug)]
pub enum Subject {
    /// A replicated log, with the service that tests it.
    Log(EngineName, &'static LogService),
    /// This protocol, with no service on it; or another service.
    Alone(Trial),
}

/// The service that tests the replicated logs themselves. Its subjects are named after the logs, so
/// a program has only one.
#[derive(Debug)]
pub struct LogService {
    /// The service's name in `--help`, at the start of a sentence.
    pub title: &'static str,
    /// The names of the service's own safety rules.
    pub rules: &'static [&'static str],
    /// A description of each rule.
    pub meanings: &'static [&'static str],
    /// Groups of coverage points that a batch on any log must reach.
    pub points: &'static [&'static [&'static str]],
    /// A further mix, which selects other clients.
    pub own_mix: Mix,
    /// Whether a seed uses `own_mix` if no mix is given.
    pub uses_own_mix: fn(seed: u64) -> bool,
    /// Makes a run with these rules of the log and of the service.
    pub run: fn(EngineName, Plan, log: Without, service: Without) -> Run,
}

/// The distinct fault mixes that a correct log tolerates.
pub const MIXES: &[Mix] =
    &[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS, Mix::DRIFTING, Mix::STEPPING];

pub(super) const TRANSPORTS: &[Transport] = &[Transport::Sessions, Transport::Datagrams];

impl Subject {
    pub fn name(self) -> &'static str {
        match self {
            Self::Log(engine, _) => engine.name(),
            Self::Alone(trial) => trial.name,
        }
    }

    /// The subject's name and description, for the command line.
    pub fn possible_value(self) -> Option<PossibleValue> {
        let about = match self {
            Self::Log(engine, service) => {
                format!("{} on {}", service.title, engine.to_possible_value()?.get_help()?)
            }
            Self::Alone(trial) => trial.about.to_owned(),
        };
        Some(PossibleValue::new(self.name()).help(about))
    }

    /// The safety rules of the protocol.
    pub fn rules(self) -> &'static [&'static str] {
        match self {
            Self::Log(engine, _) => engine.rules(),
            Self::Alone(trial) => trial.rules,
        }
    }

    /// A description of each protocol rule.
    pub fn meanings(self) -> &'static [&'static str] {
        match self {
            Self::Log(engine, _) => engine.meanings(),
            Self::Alone(trial) => trial.meanings,
        }
    }

    /// The safety rules of the service that runs on the log.
    pub fn service_rules(self) -> &'static [&'static str] {
        match self {
            Self::Log(_, service) => service.rules,
            Self::Alone(_) => &[],
        }
    }

    /// A description of each safety rule of the service that runs on the log. Empty for a protocol
    /// that runs alone.
    pub(crate) fn service_meanings(self) -> &'static [&'static str] {
        match self {
            Self::Log(_, service) => service.meanings,
            Self::Alone(_) => &[],
        }
    }

    /// Coverage points that a large batch must reach at least once.
    pub fn points(self) -> Vec<&'static str> {
        match self {
            Self::Log(engine, service) => [&service.points.concat()[..], engine.points()].concat(),
            Self::Alone(trial) => trial.points.to_vec(),
        }
    }

    /// Looks up a fault mix by name, among the subject's own mixes and the shared ones.
    pub fn mix(self, name: &str) -> Option<Mix> {
        let further = match self {
            Self::Log(_, service) => Some(&service.own_mix),
            Self::Alone(_) => None,
        };
        let own = self.mixes().iter().chain(further).find(|mix| mix.name == name);
        own.cloned().or_else(|| Mix::named(name))
    }

    /// The fault mixes that this subject's runs cycle through.
    pub fn mixes(self) -> &'static [Mix] {
        match self {
            Self::Log(..) => MIXES,
            Self::Alone(trial) => trial.mixes,
        }
    }

    /// The transports that the subject's runs use in turn.
    pub(super) fn transports(self) -> &'static [Transport] {
        match self {
            Self::Log(..) => TRANSPORTS,
            Self::Alone(trial) => trial.transports,
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
