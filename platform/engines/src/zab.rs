//! `Wired` for ZAB.

use std::time::Duration;

use synod_engine::ConfigError;
use synod_log::Part;
use synod_zab::{Config, Rules, Zab};

use super::Wired;
use super::settings::{LogSettings, apply_settings};

impl<R: Rules> Wired for Zab<R> {
    const RULES: &'static [&'static str] = synod_zab::RULES;
    const MEANINGS: &'static [&'static str] = synod_zab::MEANINGS;

    const POINTS: &'static [&'static str] = &[
        "election under load",
        "DIFF",
        "TRUNC",
        "SNAP",
        "an observer is informed",
        "uncommitted entries replaced",
        "joint change left",
    ];

    const ARBITERS: bool = false;

    const LACKS: &'static [&'static str] = &[
        "election_timeout_min_ms",
        "election_timeout_max_ms",
        "hibernate_after_heartbeats",
        "lease_max_drift_percent",
    ];

    fn config(part: Part, settings: &LogSettings, rules: R) -> Config<R> {
        let mut config = Config::of(part, rules);
        config.bounds = settings.bounds();
        if let Some(timeout_ms) = settings.election_timeout_min_ms {
            // Only simulations set this. Both settings are the timeout for a silent leader.
            config.sync_limit_ms = timeout_ms;
            config.init_limit_ms = config.init_limit_ms.max(2 * timeout_ms);
        }
        apply_settings!(
            config,
            settings,
            heartbeat_ms,
            sync_limit_ms,
            init_limit_ms,
            forward_proposals
        );
        config.priority_takeover_ms = settings.takeover_ms(config.priority_takeover_ms);
        config
    }

    fn patience(config: &Config<R>) -> Duration {
        Duration::from_millis(config.sync_limit_ms)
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
