//! Stops the apps and frameworks of users who were removed.
//!
//! An owner is recorded as `NAME:MARK`. [`Security::owner_mark`] gives the mark. Root and nodes cannot
//! be removed, and are not recorded.

#![allow(clippy::result_large_err, reason = "the error is the response, and is moved once")]

use std::sync::Arc;

use serde_json::{Value, json};
use synod_http::Security;
use synod_tasks_core::master::{Input, Output};
use synod_tasks_core::{AppName, AppSpec, Cluster, FrameworkInfo, Order, Replicated, Text};

use crate::access::Access;
use crate::pump::Front;
use crate::request::{Answer, AtMaster};

/// The label of a `FrameworkInfo` with its owner.
const LABEL: &str = "synod.owner";

/// The user's name in the record of an owner.
pub(crate) fn name_of(owner: &str) -> &str {
    owner.rsplit_once(':').map_or(owner, |(name, _)| name)
}

fn owner_in(info: &FrameworkInfo) -> Option<Text> {
    let info: Value = serde_json::from_str(&info.json).ok()?;
    let labels = info["labels"]["labels"].as_array()?;
    labels.iter().find(|label| label["key"] == LABEL)?["value"].as_str().map(Text::from)
}

impl Front {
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
        let orders = self.orders_for_removed_owners().await;
        if orders.is_empty() || !users.catch_up_with_users().await {
            return;
        }

        for (owner, what, order) in orders.into_iter().filter(|(owner, ..)| self.is_removed(owner))
        {
            // After a failure, the next round tries again.
            if let Some(Output::Reply(Ok(()))) = self.ask(|reply| Input::Order(reply, order)).await
            {
                let user = name_of(&owner);
                tracing::info!(target: "audit", user, "{what} is stopped: its owner was removed");
            }
        }
    }

    /// The orders that stop the work of owners who seem removed, each with the owner and a description.
    async fn orders_for_removed_owners(&self) -> Vec<(Text, String, Order)> {
        let Some(registry) = self.group.look(Replicated::shared_registry).await else {
            return Vec::new();
        };
        let apps = registry.apps.values().filter(|app| app.instances > 0 && !app.is_over());
        let apps = apps.filter_map(|app| {
            let (name, owner) = (&app.spec.name, app.options().owner.clone()?);
            Some((owner, format!("the app {name}"), Order::Scale(name.clone(), 0)))
        });
        let frameworks = registry.frameworks.iter().filter_map(|(id, info)| {
            Some((owner_in(info)?, format!("the framework {id}"), Order::Teardown(id.clone())))
        });
        apps.chain(frameworks).filter(|(owner, ..)| self.is_removed(owner)).collect()
    }
}

impl AtMaster {
    /// Makes the caller the owner of an app whose owner was removed. Otherwise an order that starts
    /// the app would be undone a moment later.
    pub(crate) async fn adopt(&self, access: &Access, name: &AppName) -> Answer<()> {
        if self.0.users().is_none() {
            return Ok(());
        }
        let name = name.clone();
        let app = self.look(move |cluster: &Cluster| cluster.registry.apps.get(&name).cloned());
        let Some(app) = app.await? else { return Ok(()) };
        let mut options = app.options().clone();
        if !options.owner.as_ref().is_some_and(|owner| self.0.is_removed(owner)) {
            return Ok(());
        }
        options.owner = self.0.owner(access);
        let spec = AppSpec { instances: app.instances, ..(*app.spec).clone() };
        let order = Order::Apply { spec: spec.into(), settings: app.settings(), options };
        self.change(|reply| Input::Order(reply, order)).await
    }
}
