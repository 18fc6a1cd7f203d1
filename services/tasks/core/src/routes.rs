//! The addresses of ready instances, for fixed ports and DNS. They follow from the registry alone, so
//! every node knows them, also while there is no master.
//!
//! An address is no identity: a copy of the registry may be of any age, and the port may have gone to
//! another app. The user of a [`Target`] therefore asks the agent there to confirm its [`PortBinding`], and
//! uses the answer for [`LEASE_MS`]. That agent gives the port to no other app for [`REST_MS`] after the
//! task has ended. Neither step needs a master, or clocks that agree.
//!
//! Only the holder of the target's [`Key`] can read the agent's answer.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{
    AgentId, AgentInfo, App, AppName, AppSpec, AppTaskId, BUILT_IN, Cluster, Registry, Resources,
    Standing, State, Task, Text,
};

/// The attribute with the port at which an agent confirms claims.
pub const CONFIRM_ATTRIBUTE: &str = "synod.confirm_port";
/// The attribute with the secret from which an agent derives the keys of its claims.
pub const SECRET_ATTRIBUTE: &str = "synod.confirm_secret";
/// Age from which a confirmation is renewed.
const RENEW_MS: u64 = 1_000;
/// Time for which a confirmation is used, from the start of the request. It covers a restart of the agent.
pub const LEASE_MS: u64 = 10_000;
/// Time for which no other app gets the port of a task that has ended. It exceeds the lease by the
/// lifetimes of a probe and of a DNS answer, and by a margin for clocks and slow clients.
pub const REST_MS: u64 = 15_000;

/// The statement that a port of a machine belongs to an app.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct PortBinding {
    cluster: Option<u64>,
    pub app: AppName,
    /// The port of the task.
    pub port: u16,
    /// The fixed port from which connections are forwarded. That may have changed its app too.
    pub fixed_port: Option<u16>,
}

/// The secret with which an agent signs its answers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Key {
    /// The secret of the agent, which covers all its apps. Only nodes and agents get it.
    Agent(Text),
    /// The key of one claim, which is derived from that secret. `/tasks/watch` shows this name.
    Claim([u8; 32]),
}

/// The address of an instance.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Target {
    /// The task's machine.
    pub host: Text,
    /// The port at which the agent confirms the claim. With `None`, the address is used unconfirmed.
    pub confirm_port: Option<u16>,
    /// The app and the task's port.
    pub claim: PortBinding,
    /// The key to the agent's answers.
    pub key: Key,
    /// Whether each connection must begin with the header of the PROXY protocol.
    #[serde(default)]
    pub proxy_protocol: bool,
}

impl Target {
    /// An address that nobody confirms.
    pub fn unconfirmed(host: Text, port: u16) -> Self {
        let claim = PortBinding { cluster: None, app: "".into(), port, fixed_port: None };
        Self { host, confirm_port: None, claim, key: Key::Agent("".into()), proxy_protocol: false }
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
    /// The true claim about these ports, if there is one. `table` has the agent's own routes.
    pub fn claim(&self, port: u16, fixed_port: Option<u16>, table: &Table) -> Option<PortBinding> {
        let app = self.apps.get(&port.into())?;
        let is_routed = |port| table.get(&port).is_some_and(|(routed, _)| routed == app);
        let claim = PortBinding { cluster: self.cluster, app: app.clone(), port, fixed_port };
        fixed_port.is_none_or(is_routed).then_some(claim)
    }

    /// Whether the agent confirms a claim.
    pub fn confirms(&self, claim: &PortBinding, table: &Table) -> bool {
        self.confirms_all || self.claim(claim.port, claim.fixed_port, table).as_ref() == Some(claim)
    }
}

impl AgentInfo {
    /// The port at which the agent confirms claims.
    pub fn confirm_port(&self) -> Option<u16> {
        self.attributes.get(CONFIRM_ATTRIBUTE)?.parse().ok()
    }

    /// The attributes that users and frameworks may see.
    pub fn shown_attributes(&self) -> BTreeMap<&Text, &Text> {
        self.attributes.iter().filter(|(name, _)| &***name != SECRET_ATTRIBUTE).collect()
    }
}

impl AppSpec {
    /// Whether the tasks expect the header of the PROXY protocol.
    pub fn has_proxy_protocol(&self) -> bool {
        // Inside a string of the compact JSON, these quotes would be escaped.
        self.json.contains(r#""proxy_protocol":true"#)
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
    pub fn ready_addresses(&self, app: &App) -> Vec<(Text, u16)> {
        self.ready_targets(app).map(|target| (target.host, target.claim.port)).collect()
    }

    /// The first port of each ready task of an app.
    pub fn ready_targets(&self, app: &App) -> impl Iterator<Item = Target> {
        // A task that is being stopped is not ready. It is killed only `unlist_ms` after the log
        // has that change, which leaves time for the new list to reach the agents.
        let slots = (0..app.instances).flat_map(|instance| app.tasks_of(instance));
        slots.filter(|slot| slot.is_ready()).filter_map(|slot| self.target(&slot.agent, &slot.task))
    }

    fn target(&self, agent: &AgentId, task: &Task) -> Option<Target> {
        let agent = self.agents.get(agent).filter(|agent| agent.standing == Standing::Admitted)?;
        let port = task.resources.ports().next()?.try_into().ok()?;
        let claim = PortBinding { cluster: self.cluster, app: task.app()?, port, fixed_port: None };
        let secret = agent.info.attributes.get(SECRET_ATTRIBUTE).cloned().unwrap_or_default();
        Some(Target {
            host: agent.info.hostname.clone(),
            confirm_port: agent.info.confirm_port(),
            claim,
            key: Key::Agent(secret),
            proxy_protocol: AppTaskId::parse(&task.key.1).is_some_and(|id| id.has_proxy_protocol),
        })
    }

    /// The routes of all fixed ports.
    pub fn routes(&self) -> Table {
        let row = |app: &App| {
            let (port, targets) = self.route(app)?;
            Some((port, (app.spec.name.clone(), targets)))
        };
        self.apps.values().filter_map(|app| row(app)).collect()
    }

    /// The fixed port of an app, and the instances behind it.
    fn route(&self, app: &App) -> Option<(u16, Vec<Target>)> {
        let port = app.options().port.filter(|_| app.instances > 0)?;
        let mut targets: Vec<_> = self.ready_targets(app).collect();
        targets.iter_mut().for_each(|target| target.claim.fixed_port = Some(port));
        Some((port, targets))
    }

    /// The hosts and claims of an app that the master confirms in place of a silent agent.
    pub fn vouched_claims(&self, app: &App) -> Vec<(Text, PortBinding)> {
        let mut hosts = BTreeMap::<_, Vec<_>>::new();
        for agent in self.agents.values().filter(|agent| agent.standing == Standing::Admitted) {
            hosts.entry(&agent.info.hostname).or_default().push(&agent.info.resources);
        }

        // An agent that has lost its directory returns under a new id, and gives its ports out again.
        // The tasks of the old id stay ready until that id is unreachable.
        let has_one_agent = |target: &Target| {
            let has_port = |owned: &&&Resources| {
                owned.ports().any(|port| port == u32::from(target.claim.port))
            };
            let agents = &hosts[&target.host];
            agents.len() == 1 || agents.iter().filter(has_port).count() == 1
        };
        let forwarded = self.route(app).into_iter().flat_map(|(_, targets)| targets);
        let targets = self.ready_targets(app).chain(forwarded).filter(has_one_agent);
        targets.map(|target| (target.host, target.claim)).collect()
    }
}

impl Cluster {
    /// Whether another agent of the same host has given the first port of `task` to another app, as
    /// one does that has replaced `agent` after the loss of its directory.
    pub fn is_port_reused(&self, agent: &AgentId, task: &Task) -> bool {
        let Some(port) = task.resources.ports().next() else { return false };
        let host = &self.admission(agent).info.hostname;
        let admissions = self.registry.agents.iter();
        let neighbours =
            admissions.filter(|(id, other)| other.info.hostname == *host && *id != agent);
        let views = neighbours.filter_map(|(id, _)| self.agents.get(id));
        views.flat_map(|view| view.tasks.values()).any(|other| {
            other.is_live()
                && other.status.state != State::Unreachable
                && other.task.name != task.name
                && other.task.resources.ports().any(|taken| taken == port)
        })
    }

    /// The tasks in the address list of an app.
    pub fn listed_targets(&self, app: &str) -> impl Iterator<Item = Target> {
        let tasks = self.tasks().filter(move |(_, report)| *report.task.name == *app);
        let listed = tasks.filter(|(agent, report)| self.is_listed(agent, report));
        listed.filter_map(|(agent, report)| self.registry.target(agent, &report.task))
    }
}
