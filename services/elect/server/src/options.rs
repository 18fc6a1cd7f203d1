//! The optional features of a node, beyond its [`Config`].

use std::net::IpAddr;
use std::path::PathBuf;

use synod_key::KeyFile;

use crate::config::{Algorithm, Config, Error};

/// The priority of a node that sets none. It is also the default of VRRP.
pub(crate) const DEFAULT_PRIORITY: u8 = 100;

/// The longest interval or timeout of an option: one day.
const MAX_MS: u64 = 86_400_000;

/// Maximum number of floating addresses. The watchdog must remove them within a few milliseconds.
const MAX_ADDRESSES: usize = 32;

#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CampaignOptions {
    /// Whether an empty directory replaces a lost one in a running group. The node takes no part
    /// until [`control::replace`](crate::control::replace) admits it. Needs a replicated log.
    pub joins: bool,
    /// The group's key. With it, traffic is encrypted, and only nodes that have it take part.
    pub key: Option<KeyFile>,
    /// Whether all nodes share one local network. Their election timers can then lie close
    /// together, which shortens a failover.
    pub(crate) is_local: bool,
    /// Whether the node only receives the messages of an election without a log.
    pub(crate) is_standby: bool,
}

/// The options of [`run`](crate::run).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The options of the node's part in the election.
    pub campaign: CampaignOptions,
    /// The health checks.
    pub checks: Checks,
    /// The healthy node with the highest priority leads. The default is 100. A node with priority 0
    /// only votes. Needs a replicated log.
    pub priority: Option<u8>,
    /// Whether this node leaves a working leader of lower priority in place.
    pub never_preempts: bool,
    /// Whether the node stays in the election when its command exits.
    pub stays: bool,
    /// Time that the command may take to stop in a planned handover. The node keeps its lease
    /// meanwhile. Needs Raft or Paxos. The default is [`Config::stop_ms`].
    pub planned_stop_ms: Option<u64>,
    /// The addresses that the leader holds. Needs Raft or Paxos, on Linux.
    pub addresses: Option<FloatingAddresses>,
}

/// Health checks: shell commands that exit with 0 while all is well.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Checks {
    /// Runs all the time. A node does not work as the leader while this check fails.
    pub node: Option<String>,
    /// Runs while the command runs. If this check fails, the command is stopped and another node
    /// takes over.
    pub command: Option<String>,
    /// Interval between the starts of a check. A check that takes longer has failed.
    pub interval_ms: u64,
    /// Number of consecutive results that change the verdict.
    pub count: u32,
    /// Time in which a new command must pass its check for the first time.
    pub start_ms: u64,
}

impl Default for Checks {
    fn default() -> Self {
        Self { node: None, command: None, interval_ms: 1_000, count: 3, start_ms: 30_000 }
    }
}

/// IPv4 and IPv6 addresses that move together with the leadership.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FloatingAddresses {
    /// The addresses: at least one, and at most 32.
    pub ips: Vec<IpAddr>,
    /// The Ethernet interface on which all are announced. The default for each address is the one
    /// whose subnet contains it.
    pub interface: Option<String>,
    /// The path of the `synod` binary, whose `watchdog` subcommand holds the addresses.
    pub synod: PathBuf,
}

impl Algorithm {
    /// Whether the nodes share a replicated log. In the other algorithms, the highest id wins.
    pub(crate) fn has_log(self) -> bool {
        match self {
            Self::Raft | Self::Paxos | Self::Zab => true,
            Self::Bully | Self::Ring | Self::Lelann | Self::Maximum => false,
        }
    }

    /// Whether a majority grants the leader a lease.
    fn has_lease(self) -> bool {
        self.has_log() && self != Self::Zab
    }

    /// The name on the command line.
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The message that refuses a `feature` which needs a replicated log.
    pub(crate) fn lacks_log(self, feature: &str) -> String {
        format!("{feature} needs --algorithm raft, paxos or zab, not {}", self.name())
    }
}

impl CampaignOptions {
    pub(crate) fn check(&self, config: &Config) -> Result<(), Error> {
        if self.joins && !config.algorithm.has_log() {
            return Err(Error::Senseless(config.algorithm.lacks_log("--join")));
        }
        if self.joins && config.peers.len() < 3 {
            let what = "--join needs three or more nodes: a majority must remain to admit this one";
            return Err(Error::Senseless(what.into()));
        }
        Ok(())
    }
}

impl Options {
    /// Rejects options that the algorithm cannot support, or that would have no effect.
    pub(crate) fn check(&self, config: &Config) -> Result<(), Error> {
        self.campaign.check(config)?;
        let refusal = self.unsupported(config.algorithm).or_else(|| self.invalid(config));
        refusal.map_or(Ok(()), |what| Err(Error::Senseless(what)))
    }

    fn unsupported(&self, algorithm: Algorithm) -> Option<String> {
        let with_log =
            [(self.priority.is_some(), "--priority"), (self.never_preempts, "--no-preempt")];
        if let Some(flag) = first(with_log).filter(|_| !algorithm.has_log()) {
            return Some(algorithm.lacks_log(flag));
        }

        let with_lease = [
            (self.addresses.is_some(), "--address"),
            (self.planned_stop_ms.is_some(), "--planned-stop-ms"),
        ];
        let flag = first(with_lease).filter(|_| !algorithm.has_lease())?;
        Some(format!(
            "{flag} needs the lease of --algorithm raft or paxos; with {}, two nodes may lead at once",
            algorithm.name()
        ))
    }

    fn invalid(&self, config: &Config) -> Option<String> {
        let Checks { node, command, interval_ms, count, start_ms } = &self.checks;
        let with_command = [
            (command.is_some(), "--check-command"),
            (self.stays, "--stay"),
            (self.planned_stop_ms.is_some(), "--planned-stop-ms"),
        ];
        if let Some(flag) = first(with_command).filter(|_| config.command.is_none()) {
            return Some(format!("{flag} needs a command after --exec"));
        }

        let is_blank = |check: &String| check.trim().is_empty();
        let planned_stop_ms = self.planned_stop_ms.unwrap_or(config.stop_ms);
        let ips = self.addresses.as_ref().map(|addresses| &addresses.ips);
        let repeats = |ips: &Vec<IpAddr>| (1..ips.len()).any(|at| ips[..at].contains(&ips[at]));
        let faults = [
            (
                ips.is_some_and(|ips| !(1..=MAX_ADDRESSES).contains(&ips.len())),
                "--address takes from 1 to 32 addresses",
            ),
            (ips.is_some_and(repeats), "--address names an address twice"),
            (node.iter().chain(command).any(is_blank), "a health check must not be empty"),
            (!(10..=MAX_MS).contains(interval_ms), "--check-ms must be from 10 ms to one day"),
            (*count == 0, "--check-count must be at least 1"),
            (*start_ms > MAX_MS, "--start-ms must be at most one day"),
            (planned_stop_ms < config.stop_ms, "--planned-stop-ms must be at least --stop-ms"),
            (self.planned_stop_ms > Some(MAX_MS), "--planned-stop-ms must be at most one day"),
        ];
        first(faults).map(str::to_owned)
    }
}

/// The text of the first condition that holds.
fn first<const N: usize>(conditions: [(bool, &'static str); N]) -> Option<&'static str> {
    conditions.into_iter().find_map(|(holds, text)| holds.then_some(text))
}
