//! This node's fitness to lead, from its check, its program, its network links and the failures of its command.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use synod_io::process::is_executable;
use tracing::warn;

use crate::check::{Check, CheckState};
use crate::config::Config;
use crate::group::Health;
use crate::options::Options;
use crate::{address, backoff};

/// Minimum interval between looks at the network link.
const LINK_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum interval between searches for the program.
const PROGRAM_INTERVAL: Duration = Duration::from_secs(1);

/// The number of consecutive early failures after which time alone no longer ends the recovery.
const MAX_FAILURES: u64 = 2;

/// The way in which the leader's work failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The command ran, but failed its check.
    Check,
    /// The command exited, or an address was lost.
    Ended,
}

pub(super) struct Fitness {
    pub(super) check: Option<Check>,
    /// The floating addresses, and their interfaces.
    pub(super) addresses: Vec<(IpAddr, String)>,
    /// An interface that had no link, and when that was read.
    link: Option<(Option<String>, Instant)>,
    /// The command's program, if it could not be started at the last search, and the time of that search.
    missing_program: (Option<OsString>, Instant),
    /// Whether the last verdict of the node's check was a failure.
    has_check_failed: bool,
    /// Whether the recovery lasts until there is evidence that the command works.
    needs_evidence: bool,
    /// Whether the node has left its standby since the last failure, because it was alone.
    pub(super) is_last_resort: bool,
    /// The start of the last run that failed.
    failed_run: Option<Instant>,
    /// The reason why the node is sick, as last logged.
    pub(super) sickness: Option<String>,
    /// Number of consecutive runs that failed soon after their start.
    pub(super) failures: u64,
    /// The time of the last failure, and the end of the recovery from it.
    recovery: Option<(Instant, Instant)>,
}

impl Fitness {
    /// The caller must hold the lock of the directory.
    pub(super) fn start(
        config: &Config,
        options: &Options,
        addresses: Vec<(IpAddr, String)>,
    ) -> Self {
        let start = |script| Check::start(script, &options.checks, config.id, Duration::ZERO);
        let mut fitness = Self {
            check: options.checks.node.as_deref().map(start),
            addresses,
            link: None,
            missing_program: (None, Instant::now()),
            has_check_failed: false,
            needs_evidence: false,
            is_last_resort: false,
            failed_run: None,
            sickness: None,
            failures: backoff::take_failures(config),
            recovery: None,
        };

        // A supervisor's restart is no evidence that the command works again.
        if fitness.failures > 0 {
            fitness.begin_recovery(config, Failure::Ended);
        }
        fitness
    }

    /// Looks for the program that a takeover would start. A command that runs no longer needs its
    /// file, so an upgrade of that file must not stop it.
    pub(super) fn check_program(&mut self, config: &Config, is_running: bool) {
        if is_running {
            self.missing_program.0 = None;
        } else if self.missing_program.1.elapsed() >= PROGRAM_INTERVAL {
            let program = config.command.as_ref().and_then(|command| command.words.first());
            let missing = program.filter(|program| !is_executable(program));
            self.missing_program = (missing.cloned(), Instant::now());
        }
    }

    /// Determines the node's health, and logs a change of it.
    pub(super) fn health(&mut self) -> Health {
        let verdict = self.check.as_ref().map_or(CheckState::Passing, Check::verdict);
        self.record_verdict(&verdict);
        let sickness = match verdict {
            CheckState::Pending => return Health::Sick,
            CheckState::Failing(why) => Some(format!("--check-node fails: {why}")),
            CheckState::Passing => match &self.missing_program.0 {
                Some(program) => Some(format!(
                    "the program {} was not found or is not executable",
                    program.display()
                )),
                None => self.lost_link().map(|name| format!("{name} has no link")),
            },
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
        } else if self.needs_evidence || self.is_resting() {
            Health::Recovering
        } else {
            Health::Healthy
        }
    }

    fn is_resting(&self) -> bool {
        self.recovery.is_some_and(|(_, end)| Instant::now() < end)
    }

    /// Whether the node would be healthy if there were evidence that its command works.
    pub(super) fn lacks_only_evidence(&self) -> bool {
        self.needs_evidence && self.sickness.is_none() && !self.is_resting()
    }

    /// Takes the node's check as evidence once it passes again. A check that has passed all along
    /// does not see the command's fault.
    fn record_verdict(&mut self, verdict: &CheckState) {
        match verdict {
            CheckState::Failing(_) => self.has_check_failed = true,
            CheckState::Passing if self.has_check_failed => {
                self.has_check_failed = false;
                self.record_evidence();
            }
            CheckState::Passing | CheckState::Pending => {}
        }
    }

    /// The name of a floating address's interface that clients cannot reach.
    fn lost_link(&mut self) -> Option<&str> {
        if self.link.as_ref().is_none_or(|(_, read)| read.elapsed() >= LINK_INTERVAL) {
            let names: BTreeSet<_> = self.addresses.iter().map(|(_, name)| name).collect();
            let lost = names.into_iter().find(|name| !address::has_link(name));
            self.link = Some((lost.cloned(), Instant::now()));
        }
        self.link.as_ref()?.0.as_deref()
    }

    /// Records that the work which `started` at some time has failed.
    pub(super) fn record_failure(&mut self, config: &Config, failure: Failure, started: Instant) {
        // One fault can show twice: a watchdog that stalls loses its addresses, and is killed.
        if self.failed_run.replace(started) == Some(started) {
            return;
        }
        self.is_last_resort = false;
        let is_early = backoff::is_early(config, started.elapsed());
        self.failures = if is_early { self.failures + 1 } else { 1 };
        self.begin_recovery(config, failure);
    }

    fn begin_recovery(&mut self, config: &Config, failure: Failure) {
        let now = Instant::now();
        self.recovery = Some((now, now + backoff::recovery(config, self.failures)));

        // Each further attempt would stop a healthy leader. A single exit is often an accident.
        let is_lasting = failure == Failure::Check || self.failures >= MAX_FAILURES;
        if is_lasting && config.peers.len() > 1 && !self.needs_evidence {
            self.needs_evidence = true;
            let handover = format!(" or run `synod elect handover --to {}`", config.id);
            warn!(
                "this node will not take over from a healthy leader; once it is repaired, restart it{}",
                if config.algorithm.has_log() { handover.as_str() } else { "" }
            );
        }
    }

    /// Records evidence that the command works on this node.
    pub(super) fn record_evidence(&mut self) {
        self.needs_evidence = false;
    }

    /// Whether the command failed within the last `period`.
    pub(super) fn failed_within(&self, period: Duration) -> bool {
        self.recovery.is_some_and(|(failed, _)| failed.elapsed() < period)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Algorithm;

    fn start(algorithm: Algorithm) -> (Config, Fitness) {
        let config =
            Config { algorithm, ..Config::new(2, [(1, "a:1"), (2, "b:1")], "unused".into()) };
        let fitness = Fitness::start(&config, &Options::default(), Vec::new());
        (config, fitness)
    }

    fn health_long_after(failure: Failure, config: &Config, fitness: &mut Fitness) -> Health {
        fitness.record_failure(config, failure, Instant::now());
        fitness.recovery = None;
        fitness.health()
    }

    #[test]
    fn after_a_failed_check_only_evidence_ends_the_recovery() {
        let (config, mut fitness) = start(Algorithm::Raft);
        assert_eq!(health_long_after(Failure::Check, &config, &mut fitness), Health::Recovering);
        fitness.record_verdict(&CheckState::Passing);
        assert_eq!(fitness.health(), Health::Recovering, "the node's check has never failed");

        fitness.record_verdict(&CheckState::Failing("".into()));
        fitness.record_verdict(&CheckState::Passing);
        assert_eq!(fitness.health(), Health::Healthy);
    }

    #[test]
    fn a_command_that_exits_gets_one_more_attempt() {
        let (config, mut fitness) = start(Algorithm::Paxos);
        assert_eq!(health_long_after(Failure::Ended, &config, &mut fitness), Health::Healthy);
        assert_eq!(health_long_after(Failure::Ended, &config, &mut fitness), Health::Recovering);
    }

    #[test]
    fn two_signs_of_one_fault_count_once() {
        let (config, mut fitness) = start(Algorithm::Raft);
        let started = Instant::now();
        fitness.record_failure(&config, Failure::Ended, started);
        fitness.record_failure(&config, Failure::Ended, started);
        fitness.recovery = None;
        assert_eq!(fitness.health(), Health::Healthy);
    }

    #[test]
    fn without_a_log_each_failed_check_puts_a_node_on_standby() {
        let (config, mut fitness) = start(Algorithm::Bully);
        fitness.is_last_resort = true;
        assert_eq!(health_long_after(Failure::Check, &config, &mut fitness), Health::Recovering);
        assert!(fitness.lacks_only_evidence() && !fitness.is_last_resort);
    }
}
