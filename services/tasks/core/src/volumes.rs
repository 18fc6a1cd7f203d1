//! Volumes: folders that outlive the tasks of an instance. An instance with a volume stays with the
//! agent that has the folder, and has one task at a time.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_lifecycle::Problem;

use crate::{AgentId, AgentInfo, App, AppSpec, Cluster, Obstacle, RolloutState, Text};

/// The attribute with the random id of an agent's folder of volumes. Unlike the agent's id, it stays
/// when the agent is declared gone.
pub const VOLUMES_ATTRIBUTE: &str = "synod.volumes";

/// The place of a volume.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Home {
    volumes: Text,
    /// The machine's name, for messages.
    host: Text,
}

impl AgentInfo {
    /// The place of the volumes that this agent makes.
    pub(crate) fn home(&self) -> Option<Home> {
        let volumes = self.attributes.get(VOLUMES_ATTRIBUTE)?.clone();
        Some(Home { volumes, host: self.hostname.clone() })
    }

    fn has(&self, home: &Home) -> bool {
        self.attributes.get(VOLUMES_ATTRIBUTE) == Some(&home.volumes)
    }
}

impl AppSpec {
    pub(crate) fn has_volume(&self) -> bool {
        self.has_key("volume")
    }
}

impl App {
    /// The place to which an instance is bound. Volumes of earlier versions are remembered for a
    /// rollback, but bind nothing.
    pub(crate) fn home(&self, instance: u32) -> Option<&Home> {
        self.extras.homes.get(&instance).filter(|_| self.spec.has_volume())
    }

    /// Whether an instance gets no new task, because a failed version could convert its volume too.
    /// This ends with the next update or rollback, or when all tasks of that version are ready.
    pub(crate) fn is_held_back(&self, instance: u32) -> bool {
        let mut slots = self.slots.range(..self.instances).map(|(_, slot)| slot);
        self.is_in(RolloutState::Failed)
            && self.home(instance).is_some()
            && self.slots.get(&instance).is_some_and(|slot| slot.version != self.version())
            && slots.any(|slot| slot.version == self.version() && !slot.is_ready())
    }
}

impl Cluster {
    /// The connected agent that has a volume.
    pub(crate) fn agent_at(&self, home: &Home) -> Option<&AgentId> {
        let connected = self.agents.iter().filter(|(_, agent)| agent.link.is_some());
        connected.map(|(id, _)| id).find(|id| self.admission(id).info.has(home))
    }

    /// The instances whose volume is on a machine that is away, or takes no tasks.
    pub(crate) fn stranded_instances(&self, app: &App) -> Vec<u32> {
        let is_usable = |home| self.agent_at(home).is_some_and(|id| self.check_open(id).is_ok());
        let homes = app.extras.homes.iter().filter(|(_, home)| !is_usable(home));
        homes.map(|(instance, _)| *instance).collect()
    }

    /// The agent at which a bound instance can get a new task, once its old one has ended.
    pub(crate) fn agent_for(&self, app: &App, instance: u32) -> Result<&AgentId, Obstacle> {
        let agent = app
            .home(instance)
            .and_then(|home| self.agent_at(home))
            .ok_or(Obstacle::Disconnected)?;
        let old = app.replaceable(instance);
        match self.placeable(&app.spec, agent) {
            // Offers can be taken back.
            Ok(_) | Err(Obstacle::Offered) => Ok(agent),
            Err(Obstacle::Quota(_)) if old.is_some() => Ok(agent),
            Err(_) if old.is_some_and(|old| self.fits_instead_of(&app.spec, old)) => Ok(agent),
            Err(obstacle) => Err(obstacle),
        }
    }

    /// The reason why an instance with a volume can get no new task.
    pub(crate) fn explain_home(&self, app: &App, instance: u32) -> Option<String> {
        let (host, obstacle) = (&app.home(instance)?.host, self.agent_for(app, instance).err()?);
        let advice = match obstacle {
            Obstacle::Disconnected | Obstacle::Draining | Obstacle::Deactivated => {
                format!(
                    "; `synod tasks restart {} --abandon-volumes` moves it without its data",
                    app.spec.name
                )
            }
            _ => String::new(),
        };
        Some(format!("instance {instance} stays with its volume on {host}: {obstacle}{advice}"))
    }

    /// The volumes that the cluster loses with these agents.
    pub(crate) fn volumes_of(&self, agents: &[&AgentInfo]) -> Problem {
        let volumes = self.registry.apps.values().flat_map(|app| {
            let homes = app.extras.homes.iter();
            let homes = homes.filter(|(_, home)| agents.iter().any(|agent| agent.has(home)));
            homes.map(|(instance, _)| format!("{}.{instance}", app.spec.name))
        });
        let volumes: Vec<_> = volumes.collect();
        let advice = "copy them from agent/volumes; `synod tasks restart APP --abandon-volumes` \
                      continues with empty ones";
        Problem::warning("volumes", "volumes of apps are only on this node", advice)
            .affecting(volumes.len() as u64, volumes)
    }
}
