//! Chooses the user of an app's tasks, and reports the apps that can read a machine's key.

#![allow(clippy::result_large_err, reason = "the error is the response, and is moved once")]

use serde_json::Value;
use synod_io::random;
use synod_lifecycle::Problem;
use synod_rights::Kind;
use synod_sandbox::isolation;
use synod_tasks_client::api::Submit;
use synod_tasks_client::app_task::{APP_LABEL, AppTask};
use synod_tasks_client::read::Field;
use synod_tasks_core::own_user::{self, APP_UIDS, REQUEST};
use synod_tasks_core::{App, AppName, AppSpec, Cluster};

use crate::access::Access;
use crate::owners::name_of;
use crate::request::{Answer, AtMaster, bad};
use crate::secrets::settings;

/// The user of the shipped unit.
const NODE_USER: &str = "synod";

/// The user in a `TaskInfo`. The empty name stands for the agent's user.
fn user_in(task: &Value) -> &str {
    task["command"]["user"].as_str().unwrap_or_default()
}

pub(crate) fn user_of(spec: &AppSpec) -> String {
    user_in(&serde_json::from_str(&spec.json).unwrap_or_default()).to_owned()
}

/// The facts that decide the user of a submitted app.
#[derive(Clone, Copy, Debug)]
struct Case<'a> {
    /// The user in the definition.
    named: &'a str,
    /// The user that the app has so far, if it exists.
    current: Option<&'a str>,
    /// The caller, if she has only a prefix.
    confined: Option<&'a str>,
    /// Whether new apps get users of their own on this cluster.
    isolates: bool,
}

impl<'a> Case<'a> {
    /// Returns [`REQUEST`] if the app needs a new uid.
    fn user(self) -> &'a str {
        let own = self.current.filter(|user| own_user::uid(user).is_some());
        // The agent's user can read the node's key, so a caller with only a prefix never gets it.
        let account = self.confined.unwrap_or_default();
        match (self.named, own) {
            ("" | REQUEST, Some(own)) => own,
            // An existing app may depend on files of its user, so only its definition moves it.
            ("", None) if !self.isolates || self.current == Some(account) => account,
            ("", None) => REQUEST,
            (named, _) => named,
        }
    }
}

/// Writes the user into the body of a submitted app.
pub(crate) async fn choose_user(
    master: &AtMaster,
    access: &Access,
    app: &mut Submit,
) -> Answer<()> {
    let named = user_in(&app.task).to_owned();
    // A caller who could choose a uid could read the files and secrets of its app.
    if named.starts_with('@') && named != REQUEST {
        return Err(bad(format!("the user must be an account, or {REQUEST}")));
    }

    // A one-off task shares the user of the app in its label. The caller checks the right to that app.
    let mut labels = app.task["labels"]["labels"].as_array().into_iter().flatten();
    let shared = labels.find(|label| label["key"] == APP_LABEL).map(|label| &label["value"]);
    let shared = shared.and_then(Value::as_str).map(AppName::from);
    let name = AppName::from(app.name.as_str());
    let request = app.request;

    // Invalid settings are refused when the app is read.
    let task = AppTask::read(Field("task", &app.task)).unwrap_or_default();
    let access = access.clone();
    // The check reads the disk, so it stays off the master's thread.
    let isolates = isolation::is_required();
    let choose = move |cluster: &Cluster| {
        // A repeated request must get the same uid, or it would count as another and run twice.
        let apps = &cluster.registry.apps;
        let repeated = apps.get(&name).filter(|app| Some(app.spec.request) == request);
        let source = repeated.or_else(|| apps.get(shared.as_ref().unwrap_or(&name)));
        let current = source.map(|app| user_of(&app.spec));
        let case = Case {
            named: &named,
            current: current.as_deref(),
            confined: access.confined_user(),
            isolates,
        };
        match case.user() {
            REQUEST => unused_user(cluster),
            user if !may_share(cluster, &access, user, &task) => unused_user(cluster),
            user => user.to_owned(),
        }
    };
    let user = master.look(choose).await?;

    // An app without a command is refused when it is read.
    let command = app.task.get_mut("command").and_then(Value::as_object_mut);
    if let Some(command) = command.filter(|_| !user.is_empty()) {
        command.insert("user".into(), user.into());
    }
    Ok(())
}

/// The kept versions that run as `user`, unless that is an account. Their tasks can read each
/// other's variables and files.
fn versions_of<'a>(cluster: &'a Cluster, user: &str) -> Vec<(&'a App, AppTask)> {
    if own_user::uid(user).is_none() {
        return Vec::new();
    }
    let mut versions = Vec::new();
    for app in cluster.registry.apps.values() {
        // The search of the text saves parsing every definition.
        let specs = app.specs(usize::MAX).filter(|spec| spec.json.contains(user));
        let specs = specs.filter(|spec| user_of(spec) == user);
        versions.extend(specs.map(|spec| (&**app, settings(spec))));
    }
    versions
}

/// An app that runs as `user`, and to whose name or secrets the caller has no right.
pub(crate) fn closed_app(
    cluster: &Cluster,
    access: &Access,
    kind: Kind,
    user: &str,
) -> Option<AppName> {
    let mut versions = versions_of(cluster, user).into_iter();
    let closed =
        versions.find(|(app, task)| !access.has(kind, &app.spec.name) || !access.has_secrets(task));
    closed.map(|(app, _)| app.spec.name.clone())
}

/// Whether a submitted `task` may run as a `user` that other versions or apps have.
fn may_share(cluster: &Cluster, access: &Access, user: &str, task: &AppTask) -> bool {
    if closed_app(cluster, access, Kind::Write, user).is_some() {
        return false;
    }

    // Another owner's code may still run as this user, or return by a rollback. That owner has
    // shown her right only to the secrets that the user has so far.
    let versions = versions_of(cluster, user);
    let mut owners = versions.iter().flat_map(|(app, _)| app.owners());
    if owners.all(|owner| Some(name_of(owner)) == access.removable_user()) {
        return true;
    }
    let known = || versions.iter().map(|(_, known)| known);
    let has_key =
        |key: &str| known().flat_map(|known| &known.secrets).any(|secret| secret.key == key);
    task.secrets.iter().all(|secret| has_key(&secret.key))
        && (task.identity.is_none() || known().any(|known| known.identity == task.identity))
}

/// The uid is random, so that another cluster on the same machine, or a deleted app whose files
/// remain, is unlikely to have it.
fn unused_user(cluster: &Cluster) -> String {
    loop {
        let user = own_user::name(APP_UIDS, random::u64());
        let mut specs = cluster.registry.apps.values().flat_map(|app| app.specs(usize::MAX));
        if !specs.any(|spec| spec.json.contains(&user)) {
            return user;
        }
    }
}

/// The user as a definition names it.
pub(crate) fn shown(user: &str) -> &str {
    if own_user::uid(user).is_some() { REQUEST } else { user }
}

/// The apps and agents that do not keep the promise of a cluster from `synod init`. Blocks.
pub(crate) fn problems(cluster: &Cluster) -> Vec<Problem> {
    if !isolation::is_required() {
        return Vec::new();
    }
    let privileged = ["", "root", NODE_USER, synod_tasks_agent::own_user_name()];
    let apps = cluster.registry.apps.values().filter(|app| !app.is_over());
    let apps = apps.filter(|app| privileged.contains(&user_of(&app.spec).as_str()));
    let apps = Vec::from_iter(apps.map(|app| app.spec.name.to_string()));

    let agents = cluster.agents.keys();
    let agents = agents.filter(|id| !cluster.registry.agents[*id].info.has_app_users());
    let agents = Vec::from_iter(agents.map(|id| cluster.agent_name(id)));

    let readers = Problem::warning(
        "apps_read_keys",
        "apps can read the key of the machine that runs them, and so act as that machine",
        format!("apply them with user = \"{REQUEST}\", which keeps their volumes"),
    );
    let unable = Problem::warning(
        "agents_without_users",
        "agents cannot switch users, and get no app that has a user of its own",
        "upgrade their machines, and run `synod join` there as root",
    );
    vec![readers.affecting(apps.len() as u64, apps), unable.affecting(agents.len() as u64, agents)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_apps_get_their_own_user_and_existing_ones_keep_theirs() {
        let own = own_user::name(APP_UIDS, 7);
        let own = own.as_str();
        for (named, current, confined, isolates, expected) in [
            ("", None, None, true, REQUEST),
            ("", None, Some("ann"), true, REQUEST),
            ("", None, None, false, ""),
            ("", None, Some("ann"), false, "ann"),
            ("", Some(""), None, true, ""),
            ("", Some("ann"), Some("ann"), true, "ann"),
            ("", Some(own), None, false, own),
            ("", Some("www-data"), None, true, REQUEST),
            // A prefix gives no way to the agent's user, or to another account.
            ("", Some(""), Some("ann"), true, REQUEST),
            ("", Some("root"), Some("ann"), false, "ann"),
            (REQUEST, Some(""), None, false, REQUEST),
            (REQUEST, Some(own), None, true, own),
            ("www-data", Some(own), None, true, "www-data"),
        ] {
            let case = Case { named, current, confined, isolates };
            assert_eq!(case.user(), expected, "{case:?}");
        }
    }
}
