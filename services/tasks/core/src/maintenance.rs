//! Planned downtime: deactivated and draining agents, and the maintenance schedule of Mesos.
//!
//! ```text
//!  agent    active ──Deactivate──▶ deactivated ──Drain──▶ draining ──▶ drained    Reactivate undoes each
//!  machine  up ──Schedule──▶ scheduled ──Start──▶ down ──Stop──▶ up
//! ```
//!
//! A scheduled machine works as before, but its offers announce the downtime and its frameworks get
//! inverse offers. The agents of a machine that is down are drained.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{AgentId, Cluster, FrameworkId, OfferId, Text};

/// A machine, which may run any number of agents. At least one field is set.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct MachineId {
    /// The host name, in lower case.
    pub hostname: Option<Text>,
    /// The IP address. It matches agents that use it as their host name.
    pub ip: Option<Text>,
}

impl MachineId {
    /// The host name, or else the IP address. It is unique within a schedule.
    pub(crate) fn name(&self) -> &str {
        self.hostname.as_deref().or(self.ip.as_deref()).unwrap_or_default()
    }
}

impl fmt::Display for MachineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.hostname, &self.ip) {
            (Some(hostname), Some(ip)) => write!(f, "{hostname} ({ip})"),
            _ => f.write_str(self.name()),
        }
    }
}

/// The expected time of a downtime. It is only announced: nothing starts or ends by the clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Unavailability {
    /// The start, in nanoseconds since 1970.
    pub start_ns: u64,
    /// The duration; `None` means indefinitely.
    pub duration_ns: Option<u64>,
}

/// Machines that share a downtime.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Window {
    /// At least one machine.
    pub machines: Vec<MachineId>,
    pub unavailability: Unavailability,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DrainConfig {
    /// Upper bound for the time from TERM to KILL of each task.
    pub max_grace_ms: Option<u64>,
    /// Whether to declare the agent gone once it is drained.
    pub marks_gone: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DrainState {
    /// The agent has tasks or executors, or the end of a task is not acknowledged.
    Draining,
    /// The agent may be switched off.
    Drained,
}

/// A drain that an operator has requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Drain {
    /// The options of the latest request.
    pub config: DrainConfig,
    pub state: DrainState,
}

/// An operator's request about maintenance.
#[derive(Clone, Debug)]
pub enum MaintenanceOrder {
    /// Stops offers and placements on an agent. Its tasks keep running.
    Deactivate(AgentId),
    /// Deactivates an agent and moves its tasks.
    Drain(AgentId, DrainConfig),
    /// Undoes a deactivation or a drain, even an unfinished one.
    Reactivate(AgentId),
    /// Replaces the schedule.
    Schedule(Vec<Window>),
    /// Takes scheduled machines down.
    Start(Vec<MachineId>),
    /// Brings machines up again, and removes them from the schedule.
    Stop(Vec<MachineId>),
}

/// The replicated state of maintenance.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Maintenance {
    /// The deactivated agents, each with its drain if it has one.
    pub(crate) deactivated: BTreeMap<AgentId, Option<Drain>>,
    pub(crate) schedule: Vec<Window>,
    /// The scheduled machines that are down.
    pub(crate) down: BTreeSet<MachineId>,
    /// An index of `schedule` by host name and by IP address.
    hosts: BTreeMap<Text, (MachineId, Unavailability)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum MaintenanceChange {
    Deactivate(AgentId, Option<Drain>),
    Reactivate(AgentId),
    /// Replaces the schedule. Machines that it omits are up.
    Schedule(Vec<Window>),
    Down(Vec<MachineId>),
}

impl Maintenance {
    pub(crate) fn apply(&mut self, change: MaintenanceChange) {
        match change {
            MaintenanceChange::Deactivate(id, drain) => drop(self.deactivated.insert(id, drain)),
            MaintenanceChange::Reactivate(id) => drop(self.deactivated.remove(&id)),
            MaintenanceChange::Schedule(schedule) => self.set_schedule(schedule),
            MaintenanceChange::Down(machines) => self.down.extend(machines),
        }
    }

    fn set_schedule(&mut self, schedule: Vec<Window>) {
        self.hosts.clear();
        for window in &schedule {
            for machine in &window.machines {
                let entry = (machine.clone(), window.unavailability);
                if let Some(ip) = &machine.ip {
                    self.hosts.entry(ip.clone()).or_insert_with(|| entry.clone());
                }
                self.hosts.insert(machine.name().into(), entry);
            }
        }
        self.schedule = schedule;
        let down = core::mem::take(&mut self.down);
        self.down = down.into_iter().filter(|machine| self.is_scheduled(machine)).collect();
    }

    /// Whether no agent or machine is being drained.
    pub fn is_idle(&self) -> bool {
        let mut drains = self.deactivated.values().flatten();
        self.down.is_empty() && drains.all(|drain| drain.state == DrainState::Drained)
    }

    /// The windows, in the operator's order.
    pub fn schedule(&self) -> &[Window] {
        &self.schedule
    }

    /// Whether maintenance has started on this machine.
    pub fn is_down(&self, machine: &MachineId) -> bool {
        self.down.contains(machine)
    }

    pub(crate) fn is_scheduled(&self, machine: &MachineId) -> bool {
        self.hosts.get(machine.name()).is_some_and(|(scheduled, _)| scheduled == machine)
    }
}

/// A request to a framework to free the resources of an agent before a downtime.
#[derive(Clone, Debug)]
pub struct InverseOffer {
    pub id: OfferId,
    pub framework: FrameworkId,
    pub agent: AgentId,
    pub unavailability: Unavailability,
}

/// The latest inverse offer for one framework and agent. As in Mesos, a new master asks again.
#[derive(Clone, Debug)]
pub struct InverseOfferStatus {
    /// The latest inverse offer.
    pub offer: Arc<InverseOffer>,
    /// Whether the scheduler may still answer `offer`.
    pub is_outstanding: bool,
    /// The framework's latest answer, if it has given one.
    pub is_accepted: Option<bool>,
    /// The time of that answer, or else of the first inverse offer.
    pub at_ms: u64,
    /// The end of the framework's filter.
    pub(crate) refused_until_ms: u64,
}

impl Cluster {
    /// The scheduled machine on which an agent runs, and its downtime.
    pub fn scheduled_machine(&self, agent: &AgentId) -> Option<&(MachineId, Unavailability)> {
        let hosts = Some(&self.registry.maintenance.hosts).filter(|hosts| !hosts.is_empty())?;
        hosts.get(&*self.registry.agents.get(agent)?.info.hostname.to_ascii_lowercase())
    }

    pub(crate) fn unavailability(&self, agent: &AgentId) -> Option<Unavailability> {
        self.scheduled_machine(agent).map(|(_, unavailability)| *unavailability)
    }

    pub(crate) fn is_down(&self, agent: &AgentId) -> bool {
        let maintenance = &self.registry.maintenance;
        self.scheduled_machine(agent).is_some_and(|(machine, _)| maintenance.is_down(machine))
    }

    /// The drain that an operator has requested for this agent itself.
    pub(crate) fn requested_drain(&self, agent: &AgentId) -> Option<Drain> {
        *self.registry.maintenance.deactivated.get(agent)?
    }

    /// Whether the agent gets no new tasks because of maintenance.
    pub fn is_deactivated(&self, agent: &AgentId) -> bool {
        self.registry.maintenance.deactivated.contains_key(agent) || self.is_down(agent)
    }

    /// Whether the agent's tasks must move because of maintenance.
    pub(crate) fn is_evacuated(&self, agent: &AgentId) -> bool {
        self.requested_drain(agent).is_some_and(|drain| drain.state == DrainState::Draining)
            || self.is_down(agent)
    }

    /// Whether a requested drain has finished. Such an agent may stay silent for any time.
    pub(crate) fn is_drained(&self, agent: &AgentId) -> bool {
        self.requested_drain(agent).is_some_and(|drain| drain.state == DrainState::Drained)
    }

    /// Whether the agent was drained and then declared gone on request. It may not register again.
    pub(crate) fn is_retired(&self, agent: &AgentId) -> bool {
        self.requested_drain(agent).is_some_and(|drain| drain.config.marks_gone)
            && !self.agents.contains_key(agent)
    }

    /// Whether the agent is known to have no executor and no task with an unacknowledged end.
    pub(crate) fn is_vacant(&self, agent: &AgentId) -> bool {
        self.agents.get(agent).is_some_and(|view| {
            view.session.is_some() && view.tasks.is_empty() && view.containers.is_empty()
        })
    }

    /// The drain of an agent, whether it was requested for the agent, its machine or its node.
    pub fn drain_of(&self, agent: &AgentId) -> Option<Drain> {
        self.requested_drain(agent).or_else(|| {
            let state = match self.is_vacant(agent) {
                true => DrainState::Drained,
                false => DrainState::Draining,
            };
            self.is_draining(agent).then(|| Drain { config: DrainConfig::default(), state })
        })
    }

    /// The progress of [`drain_of`](Self::drain_of).
    pub fn drain_state(&self, agent: &AgentId) -> Option<DrainState> {
        self.drain_of(agent).map(|drain| drain.state)
    }
}
