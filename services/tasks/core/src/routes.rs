//! The addresses of ready instances, for fixed ports and DNS. They follow from the registry alone, so
//! every node knows them, also while there is no master.
//!
//! An address is no identity: a copy of the registry may be of any age, and the port may have gone to
//! another app. The user of a [`Target`] therefore asks the agent there to confirm its [`Claim`], and
//! uses the answer for [`LEASE_MS`]. That agent gives the port to no other app for [`REST_MS`] after the
//! task has ended. Neither step needs a master, or clocks that agree.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{AgentId, AgentInfo, App, AppName, BUILT_IN, Cluster, Registry, Standing, Task, Text};

/// The attribute with the port at which an agent confirms claims. Agents of earlier releases lack it.
pub const CONFIRM_ATTRIBUTE: &str = "synod.confirm_port";
/// Age from which a confirmation is renewed.
const RENEW_MS: u64 = 1_000;
/// Time for which a confirmation is used, from the start of the request. It covers a restart of the agent.
pub const LEASE_MS: u64 = 10_000;
/// Time for which no other app gets the port of a task that has ended. It exceeds the lease by the
/// lifetimes of a probe and of a DNS answer, and by a margin for clocks and slow clients.
pub const REST_MS: u64 = 15_000;

/// The statement that a port of a machine belongs to an app.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Claim {
    cluster: Option<u64>,
    /// The app.
    pub app: AppName,
    /// The port of the task.
    pub port: u16,
    /// The fixed port from which connections are forwarded. That may have changed its app too.
    fixed_port: Option<u16>,
}

/// The address of an instance.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Target {
    /// The task's machine.
    pub host: Text,
    /// The port at which the agent confirms the claim. With `None`, the address is used unconfirmed.
    pub confirm_port: Option<u16>,
    /// The app and the task's port.
    pub claim: Claim,
}

impl Target {
    /// An address that nobody confirms, as below feature level 6.
    #[must_use]
    pub fn unconfirmed(host: Text, port: u16) -> Self {
        let claim = Claim { cluster: None, app: "".into(), port, fixed_port: None };
        Self { host, confirm_port: None, claim }
    }
}

/// The app and the ready instances behind each fixed port.
pub type Table = BTreeMap<u16, (AppName, Vec<Target>)>;

/// The use that may be made of a confirmation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Validity {
    /// The address may be used.
    Fresh,
    /// The address may be used, and the agent should be asked again.
    Aging,
    /// The port may belong to another app.
    Expired,
}

impl Validity {
    /// The validity of a confirmation that was requested `age_ms` ago.
    #[must_use]
    pub fn at(age_ms: u64) -> Self {
        match age_ms {
            ..RENEW_MS => Self::Fresh,
            RENEW_MS..LEASE_MS => Self::Aging,
            LEASE_MS.. => Self::Expired,
        }
    }
}

/// The apps whose healthy tasks hold the ports of one agent.
#[derive(Clone, Default, Debug)]
pub struct Holders {
    pub(crate) cluster: Option<u64>,
    pub(crate) apps: BTreeMap<u32, AppName>,
    /// Set only by an injected bug.
    pub(crate) confirms_all: bool,
}

impl Holders {
    /// Whether the agent confirms a claim. `table` has the agent's own routes.
    #[must_use]
    pub fn confirms(&self, claim: &Claim, table: &Table) -> bool {
        let is_routed = |port| table.get(&port).is_some_and(|(app, _)| *app == claim.app);
        self.confirms_all
            || claim.cluster == self.cluster
                && self.apps.get(&claim.port.into()) == Some(&claim.app)
                && claim.fixed_port.is_none_or(is_routed)
    }
}

impl AgentInfo {
    /// The port at which the agent confirms claims.
    #[doc(hidden)]
    #[must_use]
    pub fn confirm_port(&self) -> Option<u16> {
        self.attributes.get(CONFIRM_ATTRIBUTE)?.parse().ok()
    }
}

impl Task {
    /// The app of a task of the built-in scheduler.
    pub(crate) fn app(&self) -> Option<AppName> {
        (&*self.key.0 == BUILT_IN).then(|| (*self.name).into())
    }
}

impl Registry {
    /// The host and first port of each ready task of an app.
    #[must_use]
    pub fn ready_addresses(&self, app: &App) -> Vec<(Text, u16)> {
        self.ready_targets(app).map(|target| (target.host, target.claim.port)).collect()
    }

    /// The first port of each ready task of an app.
    #[doc(hidden)]
    pub fn ready_targets(&self, app: &App) -> impl Iterator<Item = Target> {
        // A task that is being stopped is not ready. It is killed only `unlist_ms` after the log
        // has that change, which leaves time for the new list to reach the agents.
        let slots = (0..app.instances).flat_map(|instance| app.tasks_of(instance));
        slots.filter(|slot| slot.is_ready()).filter_map(|slot| self.target(&slot.agent, &slot.task))
    }

    fn target(&self, agent: &AgentId, task: &Task) -> Option<Target> {
        let agent = self.agents.get(agent).filter(|agent| agent.standing == Standing::Admitted)?;
        let port = task.resources.ports().next()?.try_into().ok()?;
        let claim = Claim { cluster: self.cluster, app: task.app()?, port, fixed_port: None };
        Some(Target {
            host: agent.info.hostname.clone(),
            confirm_port: agent.info.confirm_port(),
            claim,
        })
    }

    /// The routes of all fixed ports.
    #[doc(hidden)]
    #[must_use]
    pub fn routes(&self) -> Table {
        let route = |app: &App| {
            let port = app.options().port.filter(|_| app.instances > 0)?;
            let mut targets: Vec<_> = self.ready_targets(app).collect();
            targets.iter_mut().for_each(|target| target.claim.fixed_port = Some(port));
            Some((port, (app.spec.name.clone(), targets)))
        };
        self.apps.values().filter_map(|app| route(app)).collect()
    }
}

impl Cluster {
    /// The tasks in the address list of an app.
    #[doc(hidden)]
    pub fn listed_targets(&self, app: &str) -> impl Iterator<Item = Target> {
        let tasks = self.tasks().filter(move |(_, report)| *report.task.name == *app);
        let listed = tasks.filter(|(agent, report)| self.is_listed(agent, report));
        listed.filter_map(|(agent, report)| self.registry.target(agent, &report.task))
    }
}
