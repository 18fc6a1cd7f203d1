//! The master's part of `synod tasks exec`: it joins the caller's connection with one that the agent opens.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use axum::Extension;
use axum::extract::Request;
use axum::http::header::{CONNECTION, UPGRADE};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use hyper_util::rt::TokioIo;
use synod_http::{Caller, refuse, serve_upgraded};
use synod_io::random;
use synod_io::sync::lock;
use synod_rights::Kind;
use synod_tasks_client::app_task::AppTask;
use synod_tasks_client::exec::{CHUNK_BYTES, PROTOCOL};
use synod_tasks_client::read::Field;
use synod_tasks_core::{AppName, BUILT_IN, Cluster, ContainerId, Link, State};
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::time::sleep;

use crate::access::Access;
use crate::accounts;
use crate::agents::AgentRequest;
use crate::operator_routes::needed;
use crate::request::{Answer, AtMaster, bad};

/// Time after which a ticket is dropped if its agent has not used it.
const TICKET_LIFETIME: Duration = Duration::from_secs(10);

/// The agent's end of each session that it has not joined yet, by ticket.
#[derive(Default)]
pub(crate) struct Tickets(Mutex<HashMap<u64, DuplexStream>>);

/// A running task, with the secrets that a program beside it may see.
struct Target {
    link: Link,
    container: ContainerId,
    secrets: AppTask,
    /// An app with the same uid, which the caller may not enter.
    closed: Option<AppName>,
}

pub(crate) async fn open(
    master: AtMaster,
    access: Access,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Answer {
    let task = needed(request.uri(), "task").map_err(bad)?;
    access.require(Kind::Admin, &task)?;
    if request.headers().get(UPGRADE).is_none_or(|protocol| protocol != PROTOCOL) {
        return Err(refuse(StatusCode::UPGRADE_REQUIRED, "this route is for `synod tasks exec`"));
    }
    let wanted = task.clone();
    let rights = access.clone();
    let target = master.look(move |cluster| find(cluster, &rights, &wanted)).await?;
    let target = target.map_err(|(code, why)| refuse(code, why))?;
    access.require_secrets(&target.secrets)?;
    if let Some(app) = &target.closed {
        let why = format!(
            "{task} shares its user with a version of {app}, so exec needs admin on that app, and \
             the rights to its secrets"
        );
        return Err(caller.deny(why).into_response());
    }
    let permit = master.stream_permit().await?;

    // Each connection is served by its own task, so that it ends when its own caller loses access.
    let (front, ticket, (near, far)) = (master.0.clone(), random::u64(), duplex(2 * CHUNK_BYTES));
    lock(&front.tickets.0).insert(ticket, far);
    synod_io::task::spawn(async move {
        sleep(TICKET_LIFETIME).await;
        lock(&front.tickets.0).remove(&ticket);
    });
    let joined =
        master.0.readers.ask(target.link, AgentRequest::Exec(target.container, ticket)).await;
    let joined = joined.unwrap_or_else(|| Err("the task's agent does not answer".into()));
    joined.map_err(|why| refuse(StatusCode::BAD_GATEWAY, why))?;

    tracing::info!(target: "audit", user = caller.name(), address = %caller.address(), task, "runs a program beside a task");
    Ok(relay(&master, request, near, permit))
}

/// The agent's request, which completes a session.
pub(crate) async fn join(master: AtMaster, uri: Uri, request: Request) -> Answer {
    let ticket = needed(&uri, "ticket").map_err(bad)?.parse().map_err(bad)?;
    let far = lock(&master.0.tickets.0).remove(&ticket);
    let far = far.ok_or_else(|| refuse(StatusCode::NOT_FOUND, "there is no such session"))?;
    Ok(relay(&master, request, far, ()))
}

/// Upgrades a connection, and copies between it and `other`. `held` is dropped at the end.
fn relay(
    master: &AtMaster,
    request: Request,
    mut other: DuplexStream,
    held: impl Send + 'static,
) -> Response {
    let stopping = master.1.stopping();
    serve_upgraded(request, move |upgraded| async move {
        let mut connection = TokioIo::new(upgraded);
        tokio::select! {
            _ = copy_bidirectional(&mut connection, &mut other) => {}
            () = stopping => {}
        }
        drop(held);
    });
    (StatusCode::SWITCHING_PROTOCOLS, [(CONNECTION, "upgrade"), (UPGRADE, PROTOCOL)])
        .into_response()
}

/// The task with this id, or a running task of the app with this name.
fn find(cluster: &Cluster, access: &Access, name: &str) -> Result<Target, (StatusCode, String)> {
    let running = cluster.tasks().filter(|(_, report)| {
        let task = &report.task;
        &*task.key.0 == BUILT_IN
            && (&*task.key.1 == name || &*task.name == name)
            && report.status.state == State::Running
    });
    let best = running.min_by_key(|(agent, report)| {
        (
            cluster.agents[*agent].is_silent,
            cluster.is_stopping(agent, &report.task.key),
            &report.task.key,
        )
    });
    let (agent, report) =
        best.ok_or_else(|| (StatusCode::NOT_FOUND, format!("no task of {name} is running")))?;

    let conflict = |why: &str| (StatusCode::CONFLICT, format!("{}: {why}", report.task.key.1));
    let link = cluster.agents[agent].link.ok_or_else(|| conflict("its agent is not connected"))?;
    // The secrets of a version that the registry has forgotten cannot be checked.
    let app = cluster.registry.apps.get(&(*report.task.name).into());
    let spec = app.and_then(|app| app.spec_of(cluster.version_of(&report.task.key)?));
    let spec = spec.ok_or_else(|| conflict("it is being replaced"))?;
    let json = serde_json::from_str(&spec.json).unwrap_or_default();
    let secrets = AppTask::read(Field("task", &json)).map_err(|why| conflict(&why))?;
    let closed = accounts::closed_app(cluster, access, Kind::Admin, &accounts::user_of(spec));
    Ok(Target { link, container: report.task.container, secrets, closed })
}
