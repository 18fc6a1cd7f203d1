//! This node's fitness to lead, from its check, its network link and the failures of its command.

use std::time::{Duration, Instant};

use tracing::warn;

use crate::check::{Check, Verdict};
use crate::config::Config;
use crate::group::Health;
use crate::options::Options;
use crate::{address, backoff};

/// Minimum interval between looks at the network link.
const LINK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Fitness {
    pub(super) check: Option<Check>,
    /// The interface of the floating address.
    pub(super) interface: Option<String>,
    /// Whether the interface had a link, and when that was read.
    link: Option<(bool, Instant)>,
    /// The reason why the node is sick, as last logged.
    pub(super) sickness: Option<String>,
    /// Number of consecutive runs that failed soon after their start.
    failures: u64,
    /// The time of the last failure, and the end of the recovery from it.
    recovery: Option<(Instant, Instant)>,
}

impl Fitness {
    pub(super) fn start(config: &Config, options: &Options, interface: Option<String>) -> Self {
        let start = |script| Check::start(script, &options.checks, config.id, Duration::ZERO);
        let check = options.checks.node.as_deref().map(start);
        Self { check, interface, link: None, sickness: None, failures: 0, recovery: None }
    }

    /// Determines the node's health, and logs a change of it.
    pub(super) fn health(&mut self) -> Health {
        let verdict = self.check.as_ref().map_or(Verdict::Passing, Check::verdict);
        let sickness = match verdict {
            Verdict::Pending => return Health::Sick,
            Verdict::Failing(why) => Some(format!("--check-node fails: {why}")),
            Verdict::Passing => self.lost_link().map(|name| format!("{name} has no link")),
        };
        if sickness != self.sickness {
            match &sickness {
                Some(why) => warn!("this node is sick and will not work as the leader: {why}"),
                None => warn!("this node is healthy again"),
            }
            self.sickness = sickness;
        }

        if self.sickness.is_some() {
            Health::Sick
        } else if self.recovery.is_some_and(|(_, end)| Instant::now() < end) {
            Health::Recovering
        } else {
            Health::Healthy
        }
    }

    /// The name of the floating address's interface, if clients cannot reach it.
    fn lost_link(&mut self) -> Option<&str> {
        let name = self.interface.as_deref()?;
        let fresh = self.link.filter(|(_, read)| read.elapsed() < LINK_INTERVAL);
        let link = fresh.unwrap_or_else(|| (address::has_link(name), Instant::now()));
        self.link = Some(link);
        (!link.0).then_some(name)
    }

    /// Records that the command failed after it `ran` for some time.
    pub(super) fn record_failure(&mut self, config: &Config, ran: Duration) {
        self.failures = if backoff::is_early(config, ran) { self.failures + 1 } else { 1 };
        let now = Instant::now();
        self.recovery = Some((now, now + backoff::recovery(config, self.failures)));
    }

    /// Whether the command failed within the last `period`.
    pub(super) fn failed_within(&self, period: Duration) -> bool {
        self.recovery.is_some_and(|(failed, _)| failed.elapsed() < period)
    }
}
