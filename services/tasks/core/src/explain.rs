//! Decides which resources of an agent a framework or app may get, and explains refusals. The
//! allocator uses the same functions, so explanations match its decisions.

mod apps;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use crate::{
    AgentId, AppName, AppSpec, Cluster, FrameworkId, Resource, Resources, Role, Slot, Text,
};

/// Maximum tasks per agent.
pub(crate) const MAX_TASKS: usize = 1_000;
/// Minimum offer, in thousandths of a core and of a MiB. Resources below both are not offered.
const LEAST: [(&str, u64); 2] = [("cpus", 10), ("mem", 32_000)];
/// Number of agents named for each obstacle.
const NAMED: usize = 3;

/// The reason why an agent's resources are not granted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    NoScheduler,
    Suppressed,
    TooManyOffers,
    Sluggish,
    Declined,
    Disconnected,
    Trouble(Text),
    Crowded,
    Attribute(Text, Text),
    NoVolumes,
    NoAppUsers,
    Recovering,
    Quota(Text),
    TooSmall(Resources),
    Reserved,
    Offered,
    Used,
    Draining,
    Deactivated,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoScheduler => "the framework has no scheduler",
            Self::Suppressed => "the framework has suppressed offers",
            Self::TooManyOffers => "the framework has reached its limit of offers",
            Self::Sluggish => "the framework let an offer expire, and gets one at a time",
            Self::Declined => "the framework has declined or ignored the free resources recently",
            Self::Disconnected => "the agent is not connected",
            Self::Draining => "the agent is draining",
            Self::Deactivated => "the agent is deactivated",
            Self::Trouble(what) => what,
            Self::Crowded => "the agent has reached its limit of tasks",
            Self::Attribute(key, value) => return write!(f, "the agent lacks {key}={value}"),
            Self::NoVolumes => "the agent has no folder of volumes",
            Self::NoAppUsers => {
                "the agent cannot give the app a user of its own: run `synod join` there as root, \
                 or name the agent's user in the app's `user`"
            }
            Self::Recovering => "the role has a quota, and the new master still waits for agents",
            Self::Quota(name) => return write!(f, "the role is at its quota of {name}"),
            Self::TooSmall(lack) => return write!(f, "the agent is too small, by {lack}"),
            Self::Reserved => "the required resources are reserved for another role",
            Self::Offered => "the required resources are offered to a framework",
            Self::Used => "the required resources are used by tasks",
        })
    }
}

impl Cluster {
    /// The resources of `agent` that would be offered to `id` for `role`.
    pub(crate) fn offerable(
        &self,
        id: &FrameworkId,
        role: &Role,
        agent: &AgentId,
    ) -> Result<Resources, Obstacle> {
        self.wants_offers(id, role)?;
        let is_enough =
            |free: &Resources| LEAST.iter().any(|(name, least)| free.scalar(name) >= *least);
        let resources =
            self.available(role, None, agent, |free| is_enough(free).then(|| free.clone()))?;
        if self.frameworks[id].offers.is_filtered(agent, role, &resources, self.now_ms) {
            return Err(Obstacle::Declined);
        }
        Ok(resources)
    }

    pub(crate) fn wants_offers(&self, id: &FrameworkId, role: &Role) -> Result<(), Obstacle> {
        let view = &self.frameworks[id];
        view.link.ok_or(Obstacle::NoScheduler)?;
        view.offers.check_open(role)
    }

    /// The resources of `agent` that an instance of `app` would get.
    pub(crate) fn placeable(&self, app: &AppSpec, agent: &AgentId) -> Result<Resources, Obstacle> {
        self.check_suitable(app, agent)?;
        let penalty = self.penalty(&app.name, agent);
        self.available(&app.role, Some(&app.name), agent, |free| match penalty {
            Some(penalty) => penalty.pick(free, app),
            None => free.pick(&app.resources, app.ports),
        })
    }

    /// Whether an instance of `app` would fit on the agent of a task once that task has ended.
    pub(crate) fn fits_instead_of(&self, app: &AppSpec, slot: &Slot) -> bool {
        let Some(agent) = self.agents.get(&slot.agent) else { return false };
        let mut free = agent.free.clone();
        free.add(&slot.task.resources);
        matches!(self.placeable(app, &slot.agent), Ok(_) | Err(Obstacle::Used | Obstacle::Reserved))
            && free.usable_by(&app.role).pick(&app.resources, app.ports).is_some()
    }

    /// Checks that `agent` could run `app` if it were empty.
    pub(crate) fn check_suitable(&self, app: &AppSpec, agent: &AgentId) -> Result<(), Obstacle> {
        let info = &self.admission(agent).info;
        let lacked =
            app.attributes.iter().find(|(key, value)| info.attributes.get(key) != Some(value));
        if let Some((key, value)) = lacked {
            return Err(Obstacle::Attribute(key.clone(), value.clone()));
        }
        if app.has_own_user() && !info.has_app_users() {
            return Err(Obstacle::NoAppUsers);
        }
        if app.has_volume() && info.home().is_none() {
            return Err(Obstacle::NoVolumes);
        }
        if info.resources.pick(&app.resources, app.ports).is_none() {
            let mut lack = app.resources.without(&info.resources);
            let ports =
                app.ports as usize - info.resources.ports().take(app.ports as usize).count();
            lack.add(&[Resource::scalar("ports", 1_000 * ports as u64)].into_iter().collect());
            return Err(Obstacle::TooSmall(lack));
        }
        Ok(())
    }

    /// Checks that no operator keeps new tasks off `agent`.
    pub(crate) fn check_open(&self, agent: &AgentId) -> Result<(), Obstacle> {
        match (self.is_draining(agent), self.is_deactivated(agent)) {
            (true, _) => Err(Obstacle::Draining),
            (false, true) => Err(Obstacle::Deactivated),
            (false, false) => Ok(()),
        }
    }

    /// Applies `pick` to the resources that `role`, and `app` if it asks, may use on this agent.
    fn available(
        &self,
        role: &Role,
        app: Option<&AppName>,
        agent: &AgentId,
        pick: impl Fn(&Resources) -> Option<Resources>,
    ) -> Result<Resources, Obstacle> {
        self.check_open(agent)?;
        let agent = &self.agents[agent];
        agent.link.ok_or(Obstacle::Disconnected)?;
        if let Some(trouble) = &agent.trouble {
            return Err(Obstacle::Trouble(trouble.clone()));
        }
        if agent.tasks.len() >= MAX_TASKS
            && agent.tasks.values().filter(|report| report.is_live()).count() >= MAX_TASKS
        {
            return Err(Obstacle::Crowded);
        }
        let mut usable = agent.free_for(role, app);
        let Some(mut picked) = pick(&usable) else {
            if !agent.resting.is_empty() && pick(&agent.free.usable_by(role)).is_some() {
                let why = "the free ports still rest after tasks of other apps";
                return Err(Obstacle::Trouble(why.into()));
            }
            agent.offers.values().for_each(|offer| usable.add(&offer.resources.usable_by(role)));
            return Err(match (pick(&usable), pick(&agent.free)) {
                (Some(_), _) => Obstacle::Offered,
                (None, Some(_)) => Obstacle::Reserved,
                (None, None) => Obstacle::Used,
            });
        };
        let Some(limits) = self.registry.quotas.get(role) else { return Ok(picked) };
        if self.awaited > 0 {
            return Err(Obstacle::Recovering);
        }
        let held = self.held_by(role);
        for (name, limit) in limits {
            usable.cap(name, limit.saturating_sub(held.scalar(name)));
            picked = pick(&usable).ok_or_else(|| Obstacle::Quota(name.clone()))?;
        }
        Ok(picked)
    }

    /// Explains the state of the app, framework or task with this name, in sentences; `None` if
    /// there is none.
    pub fn explain(&self, name: &str) -> Option<Vec<String>> {
        if let Some(app) = self.registry.apps.get(&name.into()) {
            return Some(self.explain_app(app));
        }
        let mut frameworks = self.registry.frameworks.iter();
        if let Some((id, _)) = frameworks.find(|(id, info)| &***id == name || &*info.name == name) {
            return Some(self.explain_framework(id));
        }
        let mut tasks =
            self.tasks().chain(self.ended.iter().map(|(agent, report)| (agent, report)));
        let (agent, report) =
            tasks.find(|(_, report)| &*report.task.key.1 == name || &*report.task.name == name)?;
        let why = report.status.message.as_ref().map_or_else(String::new, |why| format!(": {why}"));
        let state = format!("{:?}", report.status.state).to_lowercase();
        let agent = self.agent_name(agent);
        Some([format!("task {} on agent {agent} is {state}{why}", report.task.key.1)].into())
    }

    fn explain_framework(&self, id: &FrameworkId) -> Vec<String> {
        let (info, offers) = (self.info(id), self.frameworks[id].offers.len());
        let mut lines =
            Vec::from([format!("framework {} ({id}) holds {offers} offers", info.name)]);
        for role in &info.roles {
            let percent = self.weighted_share(role) / 10_000_000;
            let held = self.held_by(role);
            lines.push(format!("role {role} holds {held}, a weighted share of {percent} %"));
            lines.extend(self.obstacles(|agent| self.offerable(id, role, agent)));
        }
        lines
    }

    /// A line for each obstacle, with the agents at which it stands.
    fn obstacles(&self, ask: impl Fn(&AgentId) -> Result<Resources, Obstacle>) -> Vec<String> {
        if self.agents.is_empty() {
            return ["  the cluster has no agents".into()].into();
        }
        let (names, mut found) = (self.agent_names(), BTreeMap::<String, Vec<&str>>::new());
        for agent in self.agents.keys() {
            let why =
                ask(agent).map_or_else(|obstacle| obstacle.to_string(), |_| "there is room".into());
            found.entry(why).or_default().push(&names[agent]);
        }
        let line = |(why, agents): (String, Vec<&str>)| {
            let more = if agents.len() > NAMED { ", …" } else { "" };
            let (named, all) = (agents[..agents.len().min(NAMED)].join(", "), self.agents.len());
            format!("  {} of {all} agents: {why} ({named}{more})", agents.len())
        };
        found.into_iter().map(line).collect()
    }
}
