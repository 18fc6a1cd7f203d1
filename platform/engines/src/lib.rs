//! Selects a replicated log by name.
//!
//! Services, drivers and servers name no log; this crate binds them. [`Wired`] extends [`Scripted`]
//! with what programs need to know about a log, with one file per engine. [`settings`] holds the
//! settings of all engines. To add an engine, add a name, an arm in `with_engine!`, and a file.

mod paxos;
mod raft;
mod restored;
pub mod settings;
mod zab;

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use synod_consensus::Scripted;
use synod_engine::ConfigError;
use synod_log::Part;

pub use restored::Restorable;
use settings::LogSettings;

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

pub trait Wired: Scripted {
    /// The names of its safety rules.
    const RULES: &'static [&'static str];

    /// The description of each safety rule.
    const MEANINGS: &'static [&'static str];

    /// The engine's own coverage points, which a thousand simulations must reach.
    const POINTS: &'static [&'static str];

    /// Whether the engine supports arbiters: voters that store no log.
    const ARBITERS: bool;

    /// The settings that the engine lacks. A file that sets one is refused.
    const LACKS: &'static [&'static str];

    /// Builds the configuration of a node with this part in its group.
    fn config(part: Part, settings: &LogSettings, rules: Self::Rules) -> Self::Config;

    /// The leader timeout: the minimum time for which a node waits for a silent leader.
    fn patience(config: &Self::Config) -> Duration;

    /// Checks the settings against each other.
    /// Fails with [`ConfigError`], naming the setting.
    fn check(config: &Self::Config) -> Result<(), ConfigError>;

    fn part(config: &Self::Config) -> &Part;

    fn with_part(config: &Self::Config, part: Part) -> Self::Config;
}

impl EngineName {
    /// Whether the engine lacks this setting.
    pub fn lacks(self, setting: &str) -> bool {
        with_engine!(self, Log => Log::LACKS.contains(&setting))
    }

    pub fn rules(self) -> &'static [&'static str] {
        with_engine!(self, Log => Log::RULES)
    }

    /// The description of each safety rule.
    pub fn meanings(self) -> &'static [&'static str] {
        with_engine!(self, Log => Log::MEANINGS)
    }

    /// The engine's own coverage points, which a thousand simulations must reach.
    pub fn points(self) -> &'static [&'static str] {
        with_engine!(self, Log => Log::POINTS)
    }

    /// The engine's name, as users write it.
    pub fn name(self) -> &'static str {
        with_engine!(self, Log => Log::NAME)
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::value_variants().iter().copied().find(|engine| engine.name() == name)
    }

    /// The name stored in directories and sent in handshakes. Raft has none, for compatibility with
    /// releases before engines had names.
    pub fn written(self) -> Option<&'static str> {
        Some(self.name()).filter(|_| !self.is_default())
    }

    /// The engine for a name that [`EngineName::written`] returned.
    pub fn read(name: Option<&str>) -> Option<Self> {
        name.map_or(Some(Self::default()), Self::named)
    }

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

    /// The command line, files and handshakes use the same name.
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
