//! Gives agents the secrets and the identities of their tasks.
//!
//! An agent that has joined with a token has no right of its own. The master records its certificate's
//! name at its registration, and serves it only what the registry's tasks at that agent need.

#![allow(clippy::result_large_err, reason = "the error is the response, and is moved once")]

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::http::header::CACHE_CONTROL;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde_json::json;
use synod_http::{Caller, refuse};
use synod_lifecycle::FeatureLevel;
use synod_rights::{Kind, Names, ROOT};
use synod_tasks_client::app_task::{AppTask, Fetched, fetch};
use synod_tasks_client::http::{Ask, Masters};
use synod_tasks_client::read::Field;
use synod_tasks_core::{
    AppName, AppSpec, AppTaskId, Cluster, Registration, Registry, Standing, Text,
};
use synod_tls::Mode;

use crate::access::{Access, SERVICE};
use crate::operator_routes::needed;
use crate::pump::Front;
use crate::request::{Answer, AtMaster, bad};

/// The attribute with the name in the certificate of an agent that has joined with a token.
const HOLDER_ATTRIBUTE: &str = "synod.certificate";
/// Time for which a request waits for the feature level that it needs.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(3);

/// The name of the caller, if it is an agent that has joined with a token.
pub(crate) fn joined_agent(caller: &Caller) -> Option<Text> {
    caller.name().filter(|_| caller.worker_service() == Some(SERVICE)).map(Text::from)
}

/// Records the certificate of a joined agent in its registration. Fails if the agent's id belongs to
/// another machine, whose tasks the agent would get with their secrets.
pub(crate) fn bind_agent(
    registry: &Registry,
    agent: &mut Registration,
    holder: &Text,
) -> Result<(), &'static str> {
    let known = registry.agents.get(&agent.id).filter(|known| known.standing != Standing::Gone);
    let is_taken = known.is_some_and(|known| match known.info.attributes.get(HOLDER_ATTRIBUTE) {
        Some(recorded) => recorded != holder,
        // A node's own agent has none, and neither has one in a registry that 0.1.5 has written.
        None => known.info.node().is_some(),
    });
    if is_taken {
        return Err("its id belongs to another certificate, until that agent is declared gone");
    }
    Arc::make_mut(&mut agent.info).attributes.insert(HOLDER_ATTRIBUTE.into(), holder.clone());
    Ok(())
}

impl Front {
    /// This node as a server of other services. It redirects to their leaders.
    fn own_node(&self) -> Masters {
        Masters::new(Vec::from_iter(self.address(self.me)))
    }

    /// Whether the cluster has this feature level. The service learns of the level a moment after its
    /// node's start or the last upgrade, so a refusal waits for that.
    pub(crate) async fn reaches_level(&self, level: FeatureLevel) -> bool {
        let mut cluster = self.cluster.subscribe();
        let reached = async { cluster.wait_for(|cluster| cluster.level >= level).await.is_ok() };
        tokio::time::timeout(LEVEL_TIMEOUT, reached).await.unwrap_or(false)
    }

    /// Refuses an identity that this cluster cannot give to a task.
    pub(crate) async fn check_identity(&self, user: &str) -> Answer<()> {
        // Beside plain connections, a task could pass for the agent's user by sending no login.
        let security = self.security.get().filter(|security| {
            security.has_node_certificate() && security.tls_mode() == Some(Mode::Require)
        });
        let Some(security) = security else {
            return Err(bad("an identity needs a secure cluster, without accept_plain"));
        };
        if !self.reaches_level(FeatureLevel::APPS).await {
            return Err(bad("an identity needs this release on all nodes; finish the upgrade"));
        }
        if user == ROOT {
            return Err(bad("root cannot be the identity of an app"));
        }

        // The user may be newer than this node's copy of the rights.
        security.catch_up_with_users().await;
        match security.owner_mark(user) {
            Some(_) => Ok(()),
            None => Err(bad(format!(
                "the identity {user:?} is no user; `synod users add {user} --prefix {user}` adds one"
            ))),
        }
    }
}

impl AtMaster {
    /// Requires the right to act as the identity that an app has now. Other code in its place would
    /// share the account of its tasks, and could read their login.
    pub(crate) async fn require_identity_of(&self, access: &Access, app: AppName) -> Answer<()> {
        let current =
            move |cluster: &Cluster| Some(settings(&cluster.registry.apps.get(&app)?.spec));
        access.require_identity(&self.look(current).await?.unwrap_or_default())
    }
}

pub(crate) fn settings(spec: &AppSpec) -> AppTask {
    let json = serde_json::from_str(&spec.json).unwrap_or_default();
    AppTask::read(Field("task", &json)).unwrap_or_default()
}

/// The settings of a task that has not ended, and the certificate of its agent. They come from the
/// registry, because an agent's own reports may name any task.
fn find(cluster: &Cluster, task: &str) -> Option<(AppTask, Option<Text>)> {
    let AppTaskId { app, instance, .. } = AppTaskId::parse(task)?;
    let app = cluster.registry.apps.get(&app.into())?;
    let mut slots = app.slots.get(&instance).into_iter().chain(app.previous.get(&instance));
    let slot = slots.find(|slot| &*slot.task.key.1 == task && slot.end.is_none())?;
    let holder = cluster.registry.agents.get(&slot.agent)?.info.attributes.get(HOLDER_ATTRIBUTE);
    Some((settings(app.spec_of(slot.version)?), holder.cloned()))
}

/// The settings of the task in the query, if the caller may start it.
async fn admit(master: &AtMaster, access: &Access, caller: &Caller, uri: &Uri) -> Answer<AppTask> {
    let agent = joined_agent(caller);
    if agent.is_none() {
        caller.may(Kind::Write.on(SERVICE, Names::All)).map_err(IntoResponse::into_response)?;
    }
    let id = needed(uri, "task").map_err(bad)?;
    let wanted = id.clone();
    let found = master.look(move |cluster| find(cluster, &wanted)).await?;
    let (task, holder) =
        found.ok_or_else(|| refuse(StatusCode::GONE, format!("the task {id} has ended")))?;

    match agent {
        Some(agent) if holder.as_ref() == Some(&agent) => {}
        Some(agent) => {
            return Err(caller.deny(format!("{agent} does not run {id}")).into_response());
        }
        // Any other agent is a node or a user, and needs the rights of a submitter.
        None => access.require_secrets(&task)?,
    }
    Ok(task)
}

/// Responds with the value of one of a task's secrets.
pub(crate) async fn secret(
    master: AtMaster,
    access: Access,
    Extension(caller): Extension<Caller>,
    uri: Uri,
) -> Answer {
    let task = admit(&master, &access, &caller, &uri).await?;
    let variable = needed(&uri, "variable").map_err(bad)?;
    let secret = task.secrets.iter().find(|secret| secret.variable == variable);
    let secret = secret.ok_or_else(|| bad(format!("the task has no secret {variable}")))?;
    Ok(pass_on(secret.fetch(&mut master.0.own_node()).await))
}

/// Responds with the login of a task's identity.
pub(crate) async fn login(
    master: AtMaster,
    access: Access,
    Extension(caller): Extension<Caller>,
    uri: Uri,
) -> Answer {
    let task = admit(&master, &access, &caller, &uri).await?;
    let user = task.identity.ok_or_else(|| bad("the task has no identity"))?;
    // The cluster may have begun to accept plain connections since the app was applied.
    master.0.check_identity(&user).await?;
    let login = fetch(&mut master.0.own_node(), "/auth/app-login", Ask::Post(&json!(user))).await;
    Ok(pass_on(login.map(|login| login.map_err(|(_, why)| why))))
}

fn pass_on(fetched: Fetched<Bytes>) -> Response {
    match fetched {
        Ok(Ok(value)) => ([(CACHE_CONTROL, "no-store")], value).into_response(),
        Ok(Err(why)) => refuse(StatusCode::CONFLICT, why),
        Err(error) => refuse(StatusCode::BAD_GATEWAY, error),
    }
}
