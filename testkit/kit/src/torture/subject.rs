//! A service's entry for `synod torture`: its faults, defaults and flags, and its part in a run.

use std::future::ready;
use std::ops::RangeInclusive;
use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use synod_cluster::config::Node;

use super::Kind::{
    self, Bitflip, Churn, Damage, Disk, Errors, Hang, Kill, Lead, Partition, Power, Restart, Slow,
    Stop, Torn,
};
use super::tenant::Tenant;
use super::{Cluster, FileKind, NextRound, Outcome, Plan, Program, Report, Result, Target};

/// The faults that apply to any service whose nodes store data.
pub(super) const NODE_FAULTS: &[Kind] = &[
    Kill, Stop, Partition, Slow, Torn, Damage, Restart, Churn, Lead, Disk, Bitflip, Hang, Errors,
    Power,
];

/// A step of a [`Driver`] in progress.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A service that can be tortured.
#[derive(Debug)]
pub struct Subject {
    /// The name on the command line, in reports and in a node's configuration.
    pub name: &'static str,
    /// The description in `--help`.
    pub about: &'static str,
    /// Creates the state of a run.
    pub driver: fn() -> Box<dyn Driver>,
    /// Whether the service runs on a cluster of nodes with a replicated log.
    pub runs_on_nodes: bool,
    /// Whether an external cluster can be used.
    pub can_attach: bool,
    /// The faults that can be injected.
    pub faults: &'static [Kind],
    /// The faults that are injected only on request, because they are slow or need more than synod.
    pub optional_faults: &'static [Kind],
    /// The default time limit for recovery.
    pub recovery_time: Duration,
    /// The default number of clients.
    pub clients: u64,
    /// The default number of calls per second. `None` if each call follows the last without a pause.
    pub rate: Option<u64>,
    /// Whether the clients choose among a configurable number of keys or files.
    pub has_keys: bool,
    /// The service's own flags.
    pub flags: &'static [Flag],
    /// The service's part in `synod torture all`, if it has one.
    pub tenant: Option<&'static Tenant>,
}

impl Subject {
    /// A service that stores keys on nodes, with the usual faults and defaults.
    pub const fn new(
        name: &'static str,
        about: &'static str,
        driver: fn() -> Box<dyn Driver>,
    ) -> Self {
        Self {
            name,
            about,
            driver,
            runs_on_nodes: true,
            can_attach: true,
            faults: NODE_FAULTS,
            optional_faults: &[Disk, Bitflip, Hang, Errors, Power],
            recovery_time: Duration::from_secs(60),
            clients: 12,
            rate: Some(300),
            has_keys: true,
            flags: &[],
            tenant: None,
        }
    }

    /// The faults that are injected by default.
    pub fn default_faults(&self) -> Vec<Kind> {
        self.faults.iter().copied().filter(|kind| !self.optional_faults.contains(kind)).collect()
    }
}

/// A numeric flag of one service. It applies to new local clusters, so it excludes `--attach` and
/// `--resume`.
#[derive(Debug)]
pub struct Flag {
    /// The name without dashes in front. It is unique among all services.
    pub name: &'static str,
    /// The description in `--help`.
    pub help: &'static str,
    pub range: RangeInclusive<u64>,
    /// The default faults if the flag is given. `None` keeps those of the service.
    pub default_faults: Option<&'static [Kind]>,
}

/// A service for the length of a run. The methods are in the order in which a run calls them. An
/// error ends the run.
pub trait Driver: Send + Sync {
    /// Checks the service's own flags, and records them in the report. Nothing has been written yet.
    fn check_plan(&self, _plan: &Plan, _report: &mut Report) -> Result<()> {
        Ok(())
    }

    /// Checks that this build of the program can run the service.
    fn check_program<'a>(&'a self, _executable: &'a Path) -> Pending<'a, Result<()>> {
        Box::pin(ready(Ok(())))
    }

    /// Adds the service's settings to the configuration of a new node.
    fn configure(&self, _node: &mut Node) {}

    /// The files that the service keeps beside the log and the snapshots.
    fn file_kinds(&self) -> Vec<&'static FileKind> {
        Vec::new()
    }

    /// Runs before the nodes of a local cluster start.
    fn prepare(&mut self, _plan: &Plan, _program: &Program, _cluster: &Cluster) -> Result<()> {
        Ok(())
    }

    /// Runs once the nodes are healthy, for example to start further processes.
    fn begin<'a>(&'a self, _plan: &'a Plan, _target: &'a Target) -> Pending<'a, Result<()>> {
        Box::pin(ready(Ok(())))
    }

    /// Creates the [`Service`](super::Service) of a round, and passes it to [`NextRound::run`].
    fn round<'a>(&self, round: &'a NextRound<'a>) -> Pending<'a, Result<Outcome>>;

    /// Stops the processes that `begin` started.
    fn end(&self) -> Pending<'_, ()> {
        Box::pin(ready(()))
    }
}
