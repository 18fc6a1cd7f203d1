//! The replicated logs, each by its name.
//!
//! Services, drivers and servers name none of them; here they are bound. What must be known of one besides
//! what it shows itself ([`Scripted`]) is [`Wired`], with a file for each engine; [`knobs`] are what all of them
//! are configured by. To add one: a name, an arm in `with_engine!`, a file.

pub mod knobs;
mod paxos;
mod raft;
mod restored;
mod zab;

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use synod_consensus::Scripted;
use synod_engine::ConfigError;
use synod_log::Part;

use knobs::LogKnobs;
pub use restored::Restorable;

/// The name of a replicated log.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Debug,
    Default,
    ValueEnum,
    Serialize,
    Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum EngineName {
    /// Raft (Ongaro and Ousterhout, 2014)
    #[default]
    Raft,
    /// Multi-Paxos (Lamport, 2001)
    Paxos,
    /// ZAB, the atomic broadcast of ZooKeeper (Junqueira, Reed and Serafini, 2011)
    Zab,
}

pub use {
    synod_engine::{Sound, Without},
    synod_paxos::multi::MultiPaxos,
    synod_raft::Raft,
    synod_zab::Zab,
};

/// Runs `$body` with `$Log` as the engine of this name: with all of its rules, or `without` some.
#[macro_export]
macro_rules! with_engine {
    ($name:expr, $Log:ident => $body:expr) => {
        $crate::with_engine!(@ $crate::Sound, $name, $Log => $body)
    };
    ($name:expr, without $Log:ident => $body:expr) => {
        $crate::with_engine!(@ $crate::Without, $name, $Log => $body)
    };
    (@ $Rules:ty, $name:expr, $Log:ident => $body:expr) => {
        match $name {
            $crate::EngineName::Raft => {
                type $Log = $crate::Raft<$Rules>;
                $body
            }
            $crate::EngineName::Paxos => {
                type $Log = $crate::MultiPaxos<$Rules>;
                $body
            }
            $crate::EngineName::Zab => {
                type $Log = $crate::Zab<$Rules>;
                $body
            }
        }
    };
}

/// A replicated log, and what this program must know of it besides its face.
pub trait Wired: Scripted {
    /// The names of its safety rules.
    const RULES: &'static [&'static str];

    /// What each of them says.
    const MEANINGS: &'static [&'static str];

    /// What a thousand simulations must have met of what is its own.
    const POINTS: &'static [&'static str];

    /// Whether a voter may be without the log.
    const ARBITERS: bool;

    /// The knobs that it does not have: a file that sets one is refused.
    const LACKS: &'static [&'static str];

    /// A node that takes part like this.
    fn config(part: Part, knobs: &LogKnobs, rules: Self::Rules) -> Self::Config;

    /// How long it waits for a silent leader, at least.
    fn patience(config: &Self::Config) -> Duration;

    /// Checks the knobs against each other.
    ///
    /// # Errors
    /// [`ConfigError`], naming the knob.
    fn check(config: &Self::Config) -> Result<(), ConfigError>;

    /// How a node takes part.
    fn part(config: &Self::Config) -> &Part;

    /// The same node, if it takes part like this.
    fn with_part(config: &Self::Config, part: Part) -> Self::Config;
}

impl EngineName {
    /// Whether it does not have this knob.
    #[must_use]
    pub fn lacks(self, knob: &str) -> bool {
        with_engine!(self, Log => Log::LACKS.contains(&knob))
    }

    /// The names of its safety rules.
    #[must_use]
    pub fn rules(self) -> &'static [&'static str] {
        with_engine!(self, Log => Log::RULES)
    }

    /// What each of them says.
    #[must_use]
    pub fn meanings(self) -> &'static [&'static str] {
        with_engine!(self, Log => Log::MEANINGS)
    }

    /// What a thousand simulations must have met of what is its own.
    #[must_use]
    pub fn points(self) -> &'static [&'static str] {
        with_engine!(self, Log => Log::POINTS)
    }

    /// Its name.
    #[must_use]
    pub fn name(self) -> &'static str {
        with_engine!(self, Log => Log::NAME)
    }

    /// The engine of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::value_variants().iter().copied().find(|engine| engine.name() == name)
    }

    /// What directories and hellos call it. Raft was there before engines had names: it has none there, so
    /// that programs of that time understand it.
    #[must_use]
    pub fn written(self) -> Option<&'static str> {
        Some(self.name()).filter(|_| !self.is_default())
    }

    /// The engine that a directory names so.
    #[must_use]
    pub fn read(name: Option<&str>) -> Option<Self> {
        name.map_or(Some(Self::default()), Self::named)
    }

    /// Whether it is the one that is meant where none is named.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for EngineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is typed, what is written in files and what nodes tell each other is one name.
    #[test]
    fn an_engine_has_one_name() {
        for engine in EngineName::value_variants() {
            let typed = engine.to_possible_value().expect("it can be typed");
            let written = serde_json::to_value(engine).expect("it can be written");
            assert_eq!((typed.get_name(), &written), (engine.name(), &engine.name().into()));
            assert_eq!(EngineName::named(engine.name()), Some(*engine));
        }
    }
}
