//! The names by which people know agents. An agent's id is random, and changes after it was declared gone.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::{AgentId, AgentInfo, Cluster, Refusal};

/// Number of characters of an id that distinguish the agents of one host.
const ID_PREFIX: usize = 8;
/// Maximum number of agents that a refusal names.
const NAMED: usize = 5;

fn name(id: &AgentId, info: &AgentInfo, shares_host: bool) -> String {
    match info.node() {
        _ if !shares_host => info.hostname.to_string(),
        Some(node) => format!("node{}", node.0),
        None => format!("{}/{id:.ID_PREFIX$}", info.hostname),
    }
}

impl Cluster {
    /// The agent's host name. If the host has another agent, `nodeN` for the agent of a node, and
    /// otherwise the host name with the start of the id.
    ///
    /// This looks at every agent. Use [`agent_names`](Self::agent_names) for a list.
    pub fn agent_name(&self, id: &AgentId) -> String {
        let Some(admission) = self.registry.agents.get(id) else { return id.to_string() };
        let is_neighbor = |other: &AgentId| {
            other != id && self.admission(other).info.hostname == admission.info.hostname
        };
        name(id, &admission.info, self.agents.keys().any(is_neighbor))
    }

    /// The [`agent_name`](Self::agent_name) of every agent in the registry.
    pub fn agent_names(&self) -> BTreeMap<&AgentId, String> {
        let mut per_host = BTreeMap::<&str, usize>::new();
        for id in self.agents.keys() {
            *per_host.entry(&self.admission(id).info.hostname).or_default() += 1;
        }
        let names = self.registry.agents.iter().map(|(id, admission)| {
            let on_host = per_host.get(&*admission.info.hostname).copied().unwrap_or(0);
            (id, name(id, &admission.info, on_host > usize::from(self.agents.contains_key(id))))
        });
        names.collect()
    }

    /// Finds an agent that is not gone by its name, id, host name or node (`2` or `node2`).
    ///
    /// # Errors
    /// If no agent matches, or several do.
    pub fn find_agent(&self, wanted: &str) -> Result<AgentId, Refusal> {
        let names = self.agent_names();
        let node = wanted.strip_prefix("node").unwrap_or(wanted).parse::<u64>().ok();
        let matching = |is_match: &dyn Fn(&AgentId, &AgentInfo) -> bool| -> Vec<&AgentId> {
            self.agents.keys().filter(|id| is_match(id, &self.admission(id).info)).collect()
        };
        // A host may be called `node2` and run node 1, so names take precedence.
        let mut found = matching(&|id, _| &**id == wanted || names[id] == wanted);
        if found.is_empty() {
            found = matching(&|_, info| {
                &*info.hostname == wanted || info.node().is_some_and(|own| Some(own.0) == node)
            });
        }
        match found[..] {
            [id] => Ok(id.clone()),
            [] => Err(Refusal::Unknown(format!(
                "there is no agent {wanted}; `synod tasks agents` lists them"
            ))),
            _ => {
                let some: Vec<_> = found.iter().take(NAMED).map(|id| &*names[id]).collect();
                let (count, some) = (found.len(), some.join(", "));
                Err(Refusal::Invalid(format!("{wanted} has {count} agents; name one: {some}")))
            }
        }
    }
}
