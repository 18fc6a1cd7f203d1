//! The owners of apps and frameworks. A user who owns running apps is removed only after another has
//! adopted them, or on a request to stop them. Whatever a removed user still owns is stopped.
//!
//! An owner is recorded as `NAME:MARK`. [`Security::owner_mark`] gives the mark. Root and nodes cannot
//! be removed, and are not recorded.

#![allow(clippy::result_large_err, reason = "the error is the response, and is moved once")]

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use serde_json::{Value, json};
use synod_http::Security;
use synod_runtime::{Handle, Oneshot, Outcome};
use synod_tasks_client::api::{Adopt, Adopted};
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{App, AppName, FrameworkInfo, Order, Replicated, Text};
use tokio::time::timeout;

use crate::access::Access;
use crate::pump::Front;
use crate::request::{Answer, AtMaster, posted_as, respond};
use crate::secrets;

/// The label of a `FrameworkInfo` with its owner.
const LABEL: &str = "synod.owner";
/// Maximum wait for the latest changes of the registry, when a user is removed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// The user's name in the record of an owner.
pub(crate) fn name_of(owner: &str) -> &str {
    owner.rsplit_once(':').map_or(owner, |(name, _)| name)
}

fn owner_in(info: &FrameworkInfo) -> Option<Text> {
    let info: Value = serde_json::from_str(&info.json).ok()?;
    let labels = info["labels"]["labels"].as_array()?;
    labels.iter().find(|label| label["key"] == LABEL)?["value"].as_str().map(Text::from)
}

/// Whether the removal of the app's owner would stop something.
fn is_active(app: &App) -> bool {
    app.instances > 0 && !app.is_over()
}

/// The user whose login the app's tasks get.
fn identity_of(app: &App) -> Option<String> {
    // This runs every second for every app, and few have an identity, so most are not parsed.
    app.spec.json.contains("\"identity\"").then(|| secrets::settings(&app.spec).identity)?
}

/// The active apps that have this owner, or its user as their identity; `None` if this node cannot
/// confirm that it knows all of them.
async fn apps_of(
    group: Handle<Replicated, Oneshot<Replicated>>,
    owner: String,
) -> Option<Vec<String>> {
    // A node that joins hosts every service, though its cluster may have no tasks.
    if group.status().log.members.is_empty() {
        return Some(Vec::new());
    }
    let Ok(Outcome::Done(())) = timeout(CATCH_UP_TIMEOUT, group.query(())).await else {
        return None;
    };
    let registry = group.look(Replicated::shared_registry).await?;
    let apps = registry.apps.values().filter(|app| is_active(app));
    let owned = apps.filter(|app| {
        app.options().owner.as_deref() == Some(owner.as_str())
            || identity_of(app).is_some_and(|user| user == name_of(&owner))
    });
    Some(owned.map(|app| app.spec.name.to_string()).collect())
}

/// Makes the caller the owner of all apps of a user, and responds with their names.
pub(crate) async fn adopt_all(master: AtMaster, access: Access, request: Request) -> Answer {
    let Adopt { user } = posted_as(request).await?;
    let registry = master.look(|cluster| cluster.registry.clone()).await?;
    let mut adopted = Vec::new();
    for (name, app) in &registry.apps {
        let Some(from) = app.options().owner.clone().filter(|owner| name_of(owner) == user) else {
            continue;
        };
        let order = Order::ChangeOwner { name: name.clone(), from, to: master.0.owner(&access) };
        master.change(|reply| Input::Order(reply, order)).await?;
        adopted.push(name.clone());
    }
    Ok(respond(&Adopted { apps: adopted }))
}

impl Front {
    /// Connects the service with the node's users. Call it before the node serves.
    pub(crate) fn attach_security(&self, security: &Arc<Security>) {
        self.security.get_or_init(|| security.clone());
        let group = self.group.clone();
        security.list_apps_with(Box::new(move |user, mark| {
            Box::pin(apps_of(group.clone(), format!("{user}:{mark}")))
        }));
    }

    /// The node's security, if the cluster has users.
    fn users(&self) -> Option<&Arc<Security>> {
        self.security.get().filter(|security| security.gate().is_some())
    }

    /// The caller as an owner; `None` if the caller cannot be removed.
    pub(crate) fn owner(&self, access: &Access) -> Option<Text> {
        let name = access.removable_user()?;
        let record =
            self.users()?.owner_mark(name).map(|mark| Text::from(format!("{name}:{mark}")));
        // A user who was removed during this request must not leave something without an owner.
        Some(record.unwrap_or_else(|| name.into()))
    }

    /// Whether an owner was removed, as far as this node knows.
    pub(crate) fn is_removed(&self, owner: &str) -> bool {
        let (name, mark) = owner.rsplit_once(':').unwrap_or((owner, ""));
        self.users().is_some_and(|users| users.is_owner_removed(name, Some(mark)))
    }

    /// Makes the caller the owner of a `FrameworkInfo`.
    pub(crate) fn label_framework(&self, access: &Access, info: &mut Value) {
        let Some(info) = info.as_object_mut() else { return };
        let given = info.get("labels").and_then(|labels| labels["labels"].as_array());
        let given = given.cloned().unwrap_or_default();
        let mut labels = given.clone();
        labels.retain(|label| label["key"] != LABEL);
        labels.extend(self.owner(access).map(|owner| json!({ "key": LABEL, "value": owner })));
        if labels != given {
            info.insert("labels".into(), json!({ "labels": labels }));
        }
    }

    /// Stops what removed users have left running, if this node is the master.
    pub(crate) async fn stop_removed_owners(self: &Arc<Self>) {
        let Some(users) = self.users().filter(|_| *self.leading.borrow()) else { return };
        if self.orders_for_removed_owners(users).await.is_empty()
            || !users.catch_up_with_users().await
        {
            return;
        }

        // A user who seemed removed may only have been newer than this node's copy of the rights.
        for (owner, what, order) in self.orders_for_removed_owners(users).await {
            // After a failure, the next round tries again.
            if let Some(Output::Reply(Ok(()))) = self.ask(|reply| Input::Order(reply, order)).await
            {
                let user = name_of(&owner);
                tracing::info!(target: "audit", user, "the user was removed: {what}");
            }
        }
    }

    /// The orders for the work of owners who seem removed, each with the owner and a description.
    async fn orders_for_removed_owners(&self, users: &Security) -> Vec<(Text, String, Order)> {
        let Some(registry) = self.group.look(Replicated::shared_registry).await else {
            return Vec::new();
        };
        let apps = registry.apps.values().filter(|app| is_active(app));
        let apps = apps.filter_map(|app| {
            let (name, owner) = (&app.spec.name, app.options().owner.clone()?);
            Some((owner, format!("the app {name} is stopped"), Order::Scale(name.clone(), 0)))
        });
        let frameworks = registry.frameworks.iter().filter_map(|(id, info)| {
            let what = format!("the framework {id} is stopped");
            Some((owner_in(info)?, what, Order::Teardown(id.clone())))
        });
        // A rollback that restored a removed owner would stop the app.
        let versions = registry.apps.iter().flat_map(|(name, app)| {
            let to = &app.options().owner;
            let earlier = app.owners().filter(move |owner| Some(*owner) != to.as_ref());
            earlier.map(move |from| {
                let order =
                    Order::ChangeOwner { name: name.clone(), from: from.clone(), to: to.clone() };
                (
                    from.clone(),
                    format!("earlier versions of {name} pass to its present owner"),
                    order,
                )
            })
        });
        let owned =
            apps.chain(frameworks).chain(versions).filter(|(owner, ..)| self.is_removed(owner));

        // Without its identity, an app has lost its login, and no new task of it can start.
        let identities = registry.apps.values().filter(|app| is_active(app)).filter_map(|app| {
            let user = identity_of(app).filter(|user| users.is_owner_removed(user, None))?;
            let name = &app.spec.name;
            Some((
                Text::from(user),
                format!("the app {name} is stopped"),
                Order::Scale(name.clone(), 0),
            ))
        });
        owned.chain(identities).collect()
    }
}

impl AtMaster {
    /// Makes the caller the owner of an app whose owner was removed. Refuses an app whose identity was.
    /// Otherwise an order that starts the app would be undone a moment later.
    pub(crate) async fn adopt(&self, access: &Access, name: &AppName) -> Answer<()> {
        if self.0.users().is_none() {
            return Ok(());
        }
        let wanted = name.clone();
        let app = self.look(move |cluster| cluster.registry.apps.get(&wanted).cloned()).await?;
        let Some(app) = app else { return Ok(()) };
        if let Some(user) = identity_of(&app) {
            self.0.check_identity(&user).await?;
        }
        let Some(from) = app.options().owner.clone().filter(|owner| self.0.is_removed(owner))
        else {
            return Ok(());
        };
        let order = Order::ChangeOwner { name: name.clone(), from, to: self.0.owner(access) };
        self.change(|reply| Input::Order(reply, order)).await
    }
}
