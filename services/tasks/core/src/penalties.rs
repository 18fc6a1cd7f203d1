//! The machines and ports on which an app has recently failed. Only the master remembers them: a
//! new master starts from the ends in the registry, and learns the rest by retrying.
//!
//! Invariant: each app that is listed has a penalty, and each penalty has a failure.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;

use synod_engine::SmallMap;

use crate::{AgentId, Amount, App, AppName, AppSpec, Cluster, Resources, Slot, Standing, Text};

/// Time after its last failure for which a machine is avoided, in addition to the app's deadline.
/// The next attempt therefore ends before the penalty does.
const PENALTY_MS: u64 = 180_000;

/// The recent failures of one app on one machine.
#[derive(Clone, Default, Debug)]
pub(crate) struct Penalty {
    /// The number of failures on each agent of the machine.
    agents: BTreeMap<AgentId, u32>,
    /// The ports of all failed tasks.
    pub(crate) ports: Resources,
    /// The ports of the last failed task.
    last_ports: Resources,
    pub(crate) until_ms: u64,
}

/// The penalties of each app, by host name.
#[derive(Clone, Default, Debug)]
pub(crate) struct Penalties(SmallMap<AppName, Arc<BTreeMap<Text, Penalty>>>);

impl Penalties {
    pub(crate) fn of(&self, app: &AppName) -> Option<&BTreeMap<Text, Penalty>> {
        self.0.get(app).map(|hosts| &**hosts)
    }

    /// Counts the failure of a task at `at_ms`. Returns whether it is the first on its agent.
    pub(crate) fn add(&mut self, app: &App, host: &Text, slot: &Slot, at_ms: u64) -> bool {
        let hosts = Arc::make_mut(self.0.entry(app.spec.name.clone()).or_default());
        hosts.entry(host.clone()).or_default().add(slot, at_ms, app.settings().deadline_ms)
    }

    pub(crate) fn forget(&mut self, app: &AppName) {
        self.0.remove(app);
    }

    pub(crate) fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, hosts| {
            if hosts.values().any(|penalty| penalty.until_ms <= now_ms) {
                Arc::make_mut(hosts).retain(|_, penalty| penalty.until_ms > now_ms);
            }
            !hosts.is_empty()
        });
    }

    pub(crate) fn assert_invariants(&self) {
        for (app, hosts) in &self.0 {
            let has_failed = hosts.values().all(|penalty| penalty.failures() > 0);
            assert!(!hosts.is_empty() && has_failed, "{app} has a penalty without a failure");
        }
    }
}

impl Penalty {
    fn add(&mut self, slot: &Slot, at_ms: u64, deadline_ms: u64) -> bool {
        let resources = slot.task.resources.iter();
        let ports = resources.filter(|part| matches!(part.amount, Amount::Ranges(_)));
        self.last_ports = ports.cloned().collect();
        self.ports.add(&self.last_ports);
        self.until_ms = at_ms + PENALTY_MS + deadline_ms;
        let failures = self.agents.entry(slot.agent.clone()).or_default();
        *failures = failures.saturating_add(1);
        *failures == 1
    }

    pub(crate) fn failures(&self) -> u32 {
        self.agents.values().fold(0, |sum, failures| sum.saturating_add(*failures))
    }

    /// Picks resources from `free` without the ports of failed tasks. If no others are left, only
    /// those of the last failure are avoided, so that retries still alternate.
    pub(crate) fn pick(&self, free: &Resources, spec: &AppSpec) -> Option<Resources> {
        [&self.ports, &self.last_ports, &Resources::default()]
            .into_iter()
            .find_map(|avoided| free.without(avoided).pick(&spec.resources, spec.ports))
    }
}

impl Cluster {
    pub(crate) fn penalty(&self, app: &AppName, agent: &AgentId) -> Option<&Penalty> {
        self.penalties.of(app)?.get(&self.admission(agent).info.hostname)
    }

    /// The recent failures of an app on the agent's machine, and on the agent itself.
    pub(crate) fn failures_at(&self, app: &AppName, agent: &AgentId) -> (u32, u32) {
        self.penalty(app, agent).map_or((0, 0), |penalty| {
            (penalty.failures(), penalty.agents.get(agent).copied().unwrap_or(0))
        })
    }

    /// The agents that could run an app if they had room.
    pub(crate) fn eligible_agents(&self, spec: &AppSpec) -> impl Iterator<Item = &AgentId> {
        self.agents.keys().filter(move |agent| {
            self.admission(agent).standing == Standing::Admitted
                && self.check_open(agent).is_ok()
                && self.check_suitable(spec, agent).is_ok()
        })
    }

    /// Whether one broken machine cannot explain an app's failures: it has failed on two machines,
    /// or it has only one and has failed on two of its agents, or on the only one.
    pub(crate) fn fails_everywhere(&self, app: &App) -> bool {
        let Some(penalties) = self.penalties.of(&app.spec.name) else { return false };
        if app.spec.has_volume() {
            // The instances of such an app cannot try another machine.
            return true;
        }
        let failed_agents: usize = penalties.values().map(|penalty| penalty.agents.len()).sum();
        let eligible = || self.eligible_agents(&app.spec);
        let hosts: BTreeSet<_> = eligible().map(|id| &self.admission(id).info.hostname).collect();
        penalties.len() >= hosts.len().min(2) && failed_agents >= eligible().take(2).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{app, slot};

    #[test]
    fn failures_add_up_by_machine_and_expire_after_the_last() {
        let app = App::new(app(1), 1);
        let host = Text::from("host");
        let mut penalties = Penalties::default();
        let firsts = [("a", 0), ("a", 1), ("b", 2)]
            .map(|(agent, at_ms)| penalties.add(&app, &host, &slot(agent), at_ms));
        assert_eq!(firsts, [true, false, true]);

        let lasts_ms = PENALTY_MS + app.settings().deadline_ms;
        penalties.expire(lasts_ms + 1);
        assert_eq!(penalties.of(&app.spec.name).unwrap()[&host].failures(), 3);
        penalties.expire(lasts_ms + 2);
        assert!(penalties.of(&app.spec.name).is_none());
    }
}
