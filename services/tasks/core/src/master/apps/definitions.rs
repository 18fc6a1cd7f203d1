//! Records the parts of an app's definition that start and stop no task: its options, its owner and
//! its earlier versions.

use alloc::vec::Vec;

use synod_lifecycle::FeatureLevel;

use crate::master::context::Context;
use crate::options::Limits;
use crate::registry::Change;
use crate::task::RestartPermit;
use crate::versions::{Kept, KeptVersion};
use crate::{AgentId, AppName, AppOptions, Refusal, Restart, TaskKey, Text, ToAgent};

pub(super) fn set_options(cx: &mut Context, name: &AppName, options: &AppOptions) {
    let app = cx.cluster.registry.apps[name].clone();
    if app.options() == options {
        return;
    }
    cx.record(Change::Options(name.clone(), options.clone(), cx.cluster.now_ms));
    let AppOptions { time_limit_ms, owner, .. } = options.clone();
    let limits = Limits { time_limit_ms, owner, ..app.extras.limits() };
    if limits != app.extras.limits() {
        cx.record(Change::Limits(name.clone(), limits));
    }
    for slot in (0..app.instances).flat_map(|instance| app.tasks_of(instance)) {
        send_permit(cx, &slot.agent, &slot.task.key);
    }
}

pub(super) fn set_owner(cx: &mut Context, name: &AppName, owner: Option<Text>) {
    let options = cx.cluster.registry.apps[name].options().clone();
    set_options(cx, name, &AppOptions { owner, ..options });
}

pub(in crate::master) fn change_owner(
    cx: &mut Context,
    name: &AppName,
    from: &Text,
    to: Option<&Text>,
) -> Result<(), Refusal> {
    let app = cx.cluster.app(name)?;
    let mut versions = app.extras.kept.versions.clone();
    if app.options().owner.as_ref() == Some(from) {
        set_owner(cx, name, to.cloned());
    }
    for kept in versions.iter_mut().filter(|kept| kept.owner.as_ref() == Some(from)) {
        kept.owner = to.cloned();
    }
    keep_versions(cx, name, versions);
    Ok(())
}

/// Records an app's earlier versions, once all nodes can read them.
pub(in crate::master) fn keep_versions(
    cx: &mut Context,
    name: &AppName,
    versions: Vec<KeptVersion>,
) {
    let kept = &cx.cluster.registry.apps[name].extras.kept;
    if cx.cluster.nodes.level >= FeatureLevel::APPS && kept.versions != versions {
        let kept = Kept { versions, former_instances: kept.former_instances };
        cx.record(Change::Kept(name.clone(), kept));
    }
}

/// Sends an agent the conditions under which it may restart a task without a master. The
/// message also shows the agent that it has a master now.
pub(super) fn send_permit(cx: &mut Context, agent: &AgentId, key: &TaskKey) {
    let cluster = &cx.cluster;
    let Some(report) = cluster.report_at(agent, key) else { return };
    let app = cluster.wanted_slot(key).and(cluster.instance_of(key)).map(|(app, _)| app);
    // Only a master enforces the time limit of a run, so no agent may prolong that run.
    let app = app.filter(|app| app.options().time_limit_ms.is_none());
    // Only the app's own setting ends the restarts. With the default, an outage of all masters
    // would leave crashed tasks down after less than a minute.
    let replace_after_ms = app.and_then(|app| app.options().replace_after_ms);
    let permit = RestartPermit {
        restart: app.map_or(Restart::Never, |app| app.spec.restart),
        within_ms: replace_after_ms.map(|ms| ms.saturating_add(cluster.policy.unreachable_ms)),
    };
    let message = ToAgent::Message { container: report.task.container, data: permit.json() };
    cx.send_to_agent(agent, message);
}
