//! `Wired` for Raft.

use std::time::Duration;

use synod_engine::ConfigError;
use synod_log::Part;
use synod_raft::{Config, Raft, Rules};

use super::Wired;
use super::settings::{LogSettings, apply_settings};

impl<R: Rules> Wired for Raft<R> {
    const RULES: &'static [&'static str] = synod_raft::RULES;
    const MEANINGS: &'static [&'static str] = synod_raft::MEANINGS;

    const POINTS: &'static [&'static str] = &[
        "election under load",
        "conflict back-up",
        "uncommitted entries replaced",
        "idle group falls quiet",
        "quiet group wakes",
        "leadership goes to a higher priority",
        "joint change left",
        "an arbiter's vote counted",
        "read answered by lease",
    ];

    const ARBITERS: bool = true;

    const LACKS: &'static [&'static str] = &["sync_limit_ms", "init_limit_ms"];

    fn config(part: Part, settings: &LogSettings, rules: R) -> Config<R> {
        let mut config = Config::of(part, rules);
        (config.timing, config.bounds) = (settings.timing(), settings.bounds());
        apply_settings!(config, settings, forward_proposals);
        config.hibernate_after_heartbeats = settings.hibernate_after_heartbeats;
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
