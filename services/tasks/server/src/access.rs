//! Permissions on apps, by the prefix of their names. The routes of Mesos, of agents and of drains keep
//! the default of the node's server: a right to the whole service.

#![allow(clippy::result_large_err, reason = "the error is the response, and is moved once")]

use std::sync::Arc;

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use synod_http::{Caller, refuse};
use synod_rights::{AUTH, KV, Kind, NODE, Names, Need, Permission, ROOT};
use synod_tasks_client::api::Submit;
use synod_tasks_client::app_task::AppTask;
use synod_tasks_client::files::{DECLARE_ROUTE, DOWNLOAD_ROUTE, PIECE_ROUTE};
use synod_tasks_client::{exec, link};
use synod_tasks_core::{BUILT_IN, Cluster, Task, own_user};

use crate::request::Answer;

pub(crate) const SERVICE: &str = "tasks";
/// Lower ports are reserved for the system, as they are for the users of a machine.
const FIRST_OPEN_PORT: u16 = 1_024;

/// The routes that check the names of apps themselves. Each needs the layer [`require_some`].
pub(crate) const BY_NAME: [&str; 16] = [
    "/tasks/overview",
    "/tasks/addresses",
    "/tasks/explain",
    "/tasks/log",
    "/tasks/times",
    "/tasks/watch",
    "/tasks/show",
    "/tasks/run",
    "/tasks/scale",
    "/tasks/delete",
    "/tasks/apply",
    "/tasks/rollback",
    "/tasks/restart",
    exec::ROUTE,
    DECLARE_ROUTE,
    PIECE_ROUTE,
];

/// The routes of an agent that has joined with a token, besides those of [`secrets`](crate::secrets). It
/// cannot start a task anywhere.
pub(crate) const FOR_AGENTS: [&str; 4] =
    [link::ROUTE, exec::AGENT_ROUTE, DOWNLOAD_ROUTE, "/tasks/watch"];

/// Middleware that refuses a caller who has the route's right for no name, before the body is read.
pub(crate) async fn require_some(access: Access, request: Request, next: Next) -> Response {
    let kind = match *request.method() {
        _ if request.uri().path() == exec::ROUTE => Kind::Admin,
        Method::GET | Method::HEAD => Kind::Read,
        _ => Kind::Write,
    };
    match access.may(kind.on(SERVICE, Names::Any)) {
        Ok(()) => next.run(request).await,
        Err(denied) => denied,
    }
}

/// The rights of a request's caller.
#[derive(Clone)]
pub(crate) struct Access {
    caller: Caller,
    /// The caller's permissions, except those on `*` with a prefix. Such a grant is about keys and
    /// paths, and must not let its holder run programs.
    permissions: Arc<[Permission]>,
}

impl<S: Sync> FromRequestParts<S> for Access {
    type Rejection = std::convert::Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        let caller: Caller =
            parts.extensions.get().cloned().expect("the server identifies every caller");
        let mut permissions = caller.permissions();
        permissions.retain(|permission| permission.service != "*" || permission.prefix.is_empty());
        Ok(Self { caller, permissions: permissions.into() })
    }
}

impl Access {
    fn may(&self, need: Need<'_>) -> Answer<()> {
        self.caller.may(need).map_err(IntoResponse::into_response)?;
        if need.service != SERVICE || self.is_granted(need) {
            return Ok(());
        }
        let name = self.caller.name().unwrap_or_default();
        Err(self
            .caller
            .deny(format!("{name} lacks {need}; a prefix on * does not cover apps"))
            .into_response())
    }

    fn is_granted(&self, need: Need<'_>) -> bool {
        self.caller.has(need) && self.permissions.iter().any(|permission| permission.covers(need))
    }

    /// Requires a right to an app. `name` may also be the id of one of its tasks.
    pub(crate) fn require(&self, kind: Kind, name: &str) -> Answer<()> {
        self.may(kind.on(SERVICE, Names::One(app_of(name).as_bytes())))
    }

    pub(crate) fn has(&self, kind: Kind, app: &str) -> bool {
        self.is_granted(kind.on(SERVICE, Names::One(app.as_bytes())))
    }

    /// The caller's name, unless the caller is anonymous, root or a node.
    pub(crate) fn removable_user(&self) -> Option<&str> {
        self.caller.name().filter(|name| ![ROOT, NODE].contains(name))
    }

    /// Whether the caller may see agents, frameworks and all tasks.
    pub(crate) fn sees_all(&self) -> bool {
        self.caller.has(Kind::Read.on(SERVICE, Names::All))
    }

    pub(crate) fn sees(&self, task: &Task) -> bool {
        self.sees_all() || &*task.key.0 == BUILT_IN && self.has(Kind::Read, &task.name)
    }

    /// Requires the right to read about a name. A prefix covers only apps, though a framework may
    /// give itself or its tasks any name.
    pub(crate) fn require_sight(&self, cluster: &Cluster, name: &str) -> Answer<()> {
        self.require(Kind::Read, name)?;
        if self.sees_all() || cluster.registry.apps.contains_key(&name.into()) {
            return Ok(());
        }
        let mut reports = cluster
            .tasks()
            .map(|(_, report)| report)
            .chain(cluster.ended.iter().map(|(_, report)| report));
        match reports.any(|report| &*report.task.key.1 == name && self.sees(&report.task)) {
            true => Ok(()),
            false => Err(refuse(StatusCode::NOT_FOUND, format!("there is no app or task {name}"))),
        }
    }

    /// Requires the right to act as a task's identity. An administrator of users can take any.
    pub(crate) fn require_identity(&self, task: &AppTask) -> Answer<()> {
        let Some(user) = task.identity.as_deref().filter(|user| !self.may_act_as(user)) else {
            return Ok(());
        };
        let name = self.caller.name().unwrap_or("the caller");
        let why = format!("{name} may not act as the identity {user}, which needs admin on {AUTH}");
        Err(self.caller.deny(why).into_response())
    }

    fn may_act_as(&self, user: &str) -> bool {
        self.caller.name() == Some(user) || self.caller.has(Kind::Admin.on(AUTH, Names::All))
    }

    /// Whether [`Self::require_secrets`] would pass. Records no denial.
    pub(crate) fn has_secrets(&self, task: &AppTask) -> bool {
        let mut keys = task.secrets.iter().map(|secret| secret.key.as_bytes());
        task.identity.as_deref().is_none_or(|user| self.may_act_as(user))
            && keys.all(|key| self.caller.has(Kind::Read.on(KV, Names::One(key))))
    }

    /// Requires the rights to a task's identity, and to the keys behind its secrets.
    pub(crate) fn require_secrets(&self, task: &AppTask) -> Answer<()> {
        self.require_identity(task)?;
        let mut keys = task.secrets.iter().map(|secret| secret.key.as_bytes());
        keys.try_for_each(|key| self.may(Kind::Read.on(KV, Names::One(key))))
    }

    /// The caller's name, if she may change only the apps with a prefix.
    pub(crate) fn confined_user(&self) -> Option<&str> {
        self.caller.name().filter(|_| !self.caller.has(Kind::Write.on(SERVICE, Names::All)))
    }

    /// Confines a submitted app to what its submitter may do.
    pub(crate) fn confine(&self, app: &Submit) -> Answer<()> {
        let Some(name) = self.confined_user() else { return Ok(()) };
        let deny = |what: &str| {
            let why =
                format!("{what} needs write on all of {SERVICE}, and {name} has only a prefix");
            Err(self.caller.deny(why).into_response())
        };
        if app.port.is_some_and(|port| port < FIRST_OPEN_PORT) {
            return deny("a port below 1024");
        }

        // Another account may be able to read the node's key, which would give her every right.
        match app.task["command"]["user"].as_str() {
            Some(user) if ![name, own_user::REQUEST].contains(&user) => {
                deny("a task of another user")
            }
            _ => Ok(()),
        }
    }
}

/// The app of a task's id. The name of an app has no dot.
fn app_of(name: &str) -> &str {
    name.split('.').next().unwrap_or(name)
}
