//! The built-in scheduler. It takes its turn in the allocator like any framework, but knows what it wants, so it
//! needs no offers.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::sync::Arc;

use super::Master;
use crate::registry::Change;
use crate::{
    AgentId, AppName, AppSpec, BUILT_IN, Refusal, Resources, Rules, Slot, Status, TaskKey, TaskSpec,
};

const MAX_APPS: usize = 1_000;
/// Maximum instances of all apps together.
const MAX_INSTANCES: u64 = 10_000;

/// The instances of each app that need a task now.
pub(super) type Waiting = BTreeMap<AppName, VecDeque<u32>>;

impl<R: Rules> Master<R> {
    pub(super) fn run(&mut self, spec: &Arc<AppSpec>) -> Result<(), Refusal> {
        let (name, apps) = (&spec.name, &self.cluster.registry.apps);
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
        if !(1..=63).contains(&name.len()) || !name.chars().all(is_plain) {
            return Err(Refusal::Invalid("a name has 1 to 63 letters, digits, - and _".into()));
        }
        self.check_instances(name, spec.instances)?;
        match apps.get(name) {
            Some(app) if app.spec == *spec => return Ok(()),
            Some(app) if !app.is_over() => {
                return Err(Refusal::Conflict(format!("{name} runs already; stop it first")));
            }
            None if apps.len() >= MAX_APPS => {
                let over = apps.values().find(|app| app.is_over());
                let over = over.ok_or_else(|| Refusal::Conflict(format!("{MAX_APPS} apps run")))?;
                self.record(Change::ForgetApp(over.spec.name.clone()));
            }
            Some(_) | None => {}
        }
        self.record(Change::Run(spec.clone()));
        self.needs_allocation = true;
        Ok(())
    }

    fn check_instances(&self, name: &AppName, instances: u32) -> Result<(), Refusal> {
        let others = self
            .cluster
            .registry
            .apps
            .iter()
            .filter(|(other, app)| *other != name && !app.is_over());
        let others: u64 = others.map(|(_, app)| u64::from(app.instances)).sum();
        if others + u64::from(instances) > MAX_INSTANCES {
            return Err(Refusal::Conflict(format!("all apps may have {MAX_INSTANCES} instances")));
        }
        Ok(())
    }

    pub(super) fn scale(&mut self, name: &AppName, instances: u32) -> Result<(), Refusal> {
        let app = self.cluster.registry.apps.get(name).cloned();
        let app = app.ok_or_else(|| Refusal::Unknown(format!("there is no app {name}")))?;
        self.check_instances(name, instances)?;
        self.record(Change::Scale(name.clone(), instances));
        for (_, slot) in app.slots.range(instances..).filter(|(_, slot)| slot.end.is_none()) {
            self.kill(&slot.task.key, Some(&slot.agent), None);
        }
        self.drain();
        self.needs_allocation = true;
        Ok(())
    }

    pub(super) fn waiting(&self) -> Waiting {
        let apps = self.cluster.registry.apps.iter().map(|(name, app)| {
            let is_due = |instance: &u32| self.cluster.needs_task(app, *instance);
            (name.clone(), (0..app.instances).filter(is_due).collect::<VecDeque<_>>())
        });
        apps.filter(|(_, instances)| !instances.is_empty()).collect()
    }

    /// Launches the next instance of an app that waits.
    pub(super) fn place(
        &mut self,
        name: &AppName,
        waiting: &mut Waiting,
        agent: &AgentId,
        resources: Resources,
    ) {
        let instance = waiting
            .get_mut(name)
            .and_then(VecDeque::pop_front)
            .expect("the app has a waiting instance");
        waiting.retain(|_, instances| !instances.is_empty());
        let registry = &self.cluster.registry;
        let (spec, before) =
            (registry.apps[name].spec.clone(), registry.apps[name].slots.get(&instance));
        let failures =
            before.and_then(|slot| Some(slot.failures_after(slot.end.as_ref()?))).unwrap_or(0);
        let task = TaskSpec {
            id: format!("{name}.{instance}.{}", registry.launches + 1).into(),
            name: (**name).into(),
            agent: agent.clone(),
            resources,
            executor: None,
            flaw: None,
            json: spec.json.clone(),
        };
        let launch = self.launch(&BUILT_IN.into(), &spec.role, agent, None, &[task], false);
        let (task, agent, since_ms) =
            (launch.tasks[0].0.clone(), agent.clone(), self.cluster.now_ms);
        let slot = Slot { task, agent, since_ms, failures, end: None };
        self.record(Change::Slot(name.clone(), instance, slot));
    }

    /// Handles the status of an app's task: records its end, or kills it if it is not wanted.
    pub(super) fn handle_app_status(&mut self, agent: &AgentId, key: &TaskKey, status: &Status) {
        if !status.state.is_terminal() {
            if !self.cluster.is_wanted(agent, key) {
                self.kill(key, Some(agent), None);
            }
        } else if let Some(((app, instance), slot)) =
            self.cluster.instance_of(key).zip(self.cluster.slot_of(key))
        {
            // Pauses are measured on the clock of the master.
            let end = Some(Arc::new(Status { at_ms: self.cluster.now_ms, ..status.brief() }));
            self.record(Change::Slot(
                app.spec.name.clone(),
                instance,
                Slot { end, ..slot.clone() },
            ));
        }
    }
}
