//! `Wired` for Multi-Paxos.

use std::time::Duration;

use synod_engine::ConfigError;
use synod_log::Part;
use synod_paxos::multi::{Config, MultiPaxos, Rules};

use super::Wired;
use super::settings::{LogSettings, apply_settings};

impl<R: Rules> Wired for MultiPaxos<R> {
    const RULES: &'static [&'static str] = synod_paxos::multi::RULES;
    const MEANINGS: &'static [&'static str] = synod_paxos::multi::MEANINGS;

    const POINTS: &'static [&'static str] = &[
        "chosen values learned",
        "chosen out of order",
        "values adopted",
        "members changed behind a closed window",
        "leadership goes to a higher priority",
        "read answered by lease",
    ];

    const ARBITERS: bool = false;

    const LACKS: &'static [&'static str] =
        &["hibernate_after_heartbeats", "sync_limit_ms", "init_limit_ms"];

    fn config(part: Part, settings: &LogSettings, rules: R) -> Config<R> {
        let mut config = Config::of(part, rules);
        (config.timing, config.bounds) = (settings.timing(), settings.bounds());
        apply_settings!(config, settings, forward_proposals);
        config.priority_takeover_ms = settings.takeover_ms(config.priority_takeover_ms);
        config
    }

    fn patience(config: &Config<R>) -> Duration {
        config.timing.election_timeout_min()
    }

    fn check(config: &Config<R>) -> Result<(), ConfigError> {
        config.check()
    }

    fn part(config: &Config<R>) -> &Part {
        &config.part
    }

    fn with_part(config: &Config<R>, part: Part) -> Config<R> {
        Config { part, ..config.clone() }
    }
}
