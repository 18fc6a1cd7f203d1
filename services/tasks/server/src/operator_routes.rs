//! `/tasks/…`: the routes for `synod tasks` and the console.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderName, StatusCode, Uri};
use axum::response::IntoResponse;
use serde::de::DeserializeOwned;
use serde_json::Value;
use synod_http::refuse;
use synod_io::random;
use synod_lifecycle::FeatureLevel;
use synod_rights::Kind;
use synod_tasks_client::api::{Delete, Done, Scale, Submit, read_request};
use synod_tasks_client::app_task::{APP_LABEL, AppTask};
use synod_tasks_client::command::Launchable;
use synod_tasks_client::link::Read;
use synod_tasks_client::read::{Field, Result};
use synod_tasks_client::unsupported::check_task;
use synod_tasks_core::master::Input;
use synod_tasks_core::{
    AppOptions, AppSpec, Cluster, ContainerId, Order, Resource, Restart, Schedule, check_name,
};

use crate::access::Access;
use crate::agents::AgentRequest;
use crate::periodic::Times;
use crate::request::{Answer, AtMaster, bad, parameter, posted, respond};
use crate::{accounts, overview, watch};

const MAX_APP_BYTES: usize = 64 << 10;
const MAX_PORTS: u32 = 64;

pub(crate) fn needed(uri: &Uri, key: &str) -> Result<String> {
    parameter(uri, key).ok_or_else(|| format!("?{key}= is missing"))
}

pub(crate) async fn overview(master: AtMaster, access: Access, uri: Uri) -> Answer {
    let (front, name) = (master.0.clone(), parameter(&uri, "name"));
    if let Some(name) = &name {
        access.require(Kind::Read, name)?;
    }
    master
        .look(move |cluster| {
            respond(&overview::overview(cluster, &front, &access, name.as_deref()))
        })
        .await
}

pub(crate) async fn addresses(master: AtMaster, access: Access, uri: Uri) -> Answer {
    let name = needed(&uri, "name").map_err(bad)?;
    let cluster = master.look(Cluster::clone).await?;
    Ok(respond(&watch::addresses(&master.0, &cluster, &access, &name).await?))
}

#[allow(clippy::result_large_err, reason = "the error is the response, and is moved once")]
pub(crate) async fn explain(master: AtMaster, access: Access, uri: Uri) -> Answer {
    let name = needed(&uri, "name").map_err(bad)?;
    let explain = move |cluster: &Cluster| {
        access.require_sight(cluster, &name)?;
        let missing =
            || refuse(StatusCode::NOT_FOUND, format!("there is no app, framework or task {name}"));
        cluster.explain(&name).map(|lines| respond(&lines)).ok_or_else(missing)
    };
    master.look(explain).await?
}

pub(crate) async fn log(master: AtMaster, access: Access, uri: Uri) -> Answer {
    ask_about_log(master, access, uri, AgentRequest::Read).await
}

/// The times at which a part of a log was written.
pub(crate) async fn times(master: AtMaster, access: Access, uri: Uri) -> Answer {
    let since_ms = parameter(&uri, "since_ms").map_or(Ok(0), |text| text.parse()).map_err(bad)?;
    ask_about_log(master, access, uri, move |read| AgentRequest::Times(read, since_ms)).await
}

async fn ask_about_log(
    master: AtMaster,
    access: Access,
    uri: Uri,
    request: impl FnOnce(Read) -> AgentRequest,
) -> Answer {
    let agent = needed(&uri, "agent").map_err(bad)?;
    let container =
        u64::from_str_radix(&needed(&uri, "container").map_err(bad)?, 16).map_err(bad)?;
    let offset = parameter(&uri, "offset").map_or(Ok(0), |text| text.parse()).map_err(bad)?;
    let is_stderr = parameter(&uri, "file").is_some_and(|file| file == "stderr");
    let read = Read { container: ContainerId(container), is_stderr, offset };
    let silent =
        || refuse(StatusCode::BAD_GATEWAY, "the agent that has this log cannot be reached");
    let find = move |cluster: &Cluster| {
        let is_seen = access.sees_all()
            || overview::task_in(cluster, read.container).is_some_and(|task| access.sees(&task));
        is_seen.then(|| cluster.agents.get(&agent.into())?.link)
    };
    let link = master.look(find).await?;
    let link = link
        .ok_or_else(|| refuse(StatusCode::NOT_FOUND, "there is no such task"))?
        .ok_or_else(silent)?;
    let piece = master.0.readers.ask(link, request(read)).await.ok_or_else(silent)?;
    let piece = piece.map_err(|why| refuse(StatusCode::NOT_FOUND, why))?;
    let headers =
        [(CONTENT_TYPE, "text/plain; charset=utf-8"), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
    Ok((headers, [(HeaderName::from_static("synod-next-offset"), piece.next)], piece.bytes)
        .into_response())
}

pub(crate) async fn run(master: AtMaster, access: Access, request: Request) -> Answer {
    let Submission { spec, options, .. } = Submission::read(&master, &access, request).await?;
    let _memory = master.reserve(&spec.json)?;
    master.change(|reply| Input::Order(reply, Order::Run { spec, options })).await?;
    Ok(respond(&Done {}))
}

pub(crate) async fn scale(master: AtMaster, access: Access, request: Request) -> Answer {
    let Scale { name, instances } = posted_app(&access, request).await?;
    if instances > 0 {
        // A restore leaves all apps stopped, and they would start without their data.
        if !master.0.cluster.borrow().unrestored.is_empty() {
            let why = "apps stay stopped until the restore is finished; see `synod doctor`; nothing was changed";
            return Err(refuse(StatusCode::CONFLICT, why));
        }
        master.adopt(&access, &name).await?;
    }
    let order = Order::Scale(name, instances);
    master.change(|reply| Input::Order(reply, order)).await?;
    Ok(respond(&Done {}))
}

/// Removes an app that has ended.
pub(crate) async fn delete(master: AtMaster, access: Access, request: Request) -> Answer {
    let Delete { name } = posted_app(&access, request).await?;
    master.change(|reply| Input::Order(reply, Order::Forget(name))).await?;
    Ok(respond(&Done {}))
}

/// The body of a request to change an app, if the caller may do that.
pub(crate) async fn posted_app<T: DeserializeOwned>(
    access: &Access,
    request: Request,
) -> Answer<T> {
    read_request(&permitted_body(access, request).await?).map_err(bad)
}

/// A caller without the right is refused, whatever else is wrong with the body.
async fn permitted_body(access: &Access, request: Request) -> Answer<Value> {
    let (_, body) = posted(request).await?;
    access.require(Kind::Write, Field("call", &body).at("name").name().map_err(bad)?)?;
    Ok(body)
}

/// The definition of an app that its caller may submit.
pub(crate) struct Submission {
    pub(crate) body: Submit,
    pub(crate) spec: Arc<AppSpec>,
    pub(crate) options: AppOptions,
}

impl Submission {
    pub(crate) async fn read(master: &AtMaster, access: &Access, request: Request) -> Answer<Self> {
        let body = permitted_body(access, request).await?;
        if body.to_string().len() > MAX_APP_BYTES {
            return Err(bad("the description of an app may have at most 64 KiB"));
        }
        let mut body: Submit = read_request(&body).map_err(bad)?;
        access.confine(&body)?;
        accounts::choose_user(master, access, &mut body).await?;
        let spec = read_app(&body).map_err(bad)?;
        let mut options = read_options(&body).map_err(bad)?;
        let task = AppTask::read(Field("task", &body.task)).map_err(bad)?;
        if let Some(user) = &task.identity {
            master.0.check_identity(user).await?;
        }
        access.require_secrets(&task)?;
        master.require_identity_of(access, spec.name.clone()).await?;
        for name in labelled_apps(&body.task).map_err(bad)? {
            // The label gives a task the account of that app, and so its files and secrets.
            access.require(Kind::Write, name)?;
            master.require_identity_of(access, name.into()).await?;
        }
        if spec.has_proxy_protocol() {
            if options.port.is_none() {
                return Err(bad("proxy_protocol needs a port"));
            }
            // A cluster that is held at an earlier level may return to a release without the setting.
            if !master.0.reaches_level(FeatureLevel::APPS).await {
                let why = "proxy_protocol needs all members to be upgraded; nothing was changed";
                return Err(refuse(StatusCode::CONFLICT, why));
            }
        }
        options.owner = master.0.owner(access);
        Ok(Self { body, spec: spec.into(), options })
    }
}

/// The values of a task's labels [`APP_LABEL`].
fn labelled_apps(task: &Value) -> Result<Vec<&str>> {
    let labels = task["labels"]["labels"].as_array().into_iter().flatten();
    let values = labels.filter(|label| label["key"] == APP_LABEL).map(|label| &label["value"]);
    // Rights are checked up to the first dot, so a value with one could stand for two names.
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    let names = values.map(|value| {
        value.as_str().filter(|name| (1..=63).contains(&name.len()) && name.chars().all(is_plain))
    });
    let names: Option<_> = names.collect();
    names.ok_or_else(|| format!("the label {APP_LABEL} must be the name of an app"))
}

fn read_options(app: &Submit) -> Result<AppOptions> {
    let mut options = AppOptions::default();
    options.port = app.port;
    options.replace_after_ms = app.replace_after_ms;
    options.time_limit_ms = app.time_limit_ms;
    options.schedule = match (app.schedule.clone(), app.time_zone.clone()) {
        (None, None) => None,
        (None, Some(_)) => return Err("'time_zone' needs a 'schedule'".into()),
        (Some(cron), zone) => {
            Some(Schedule { cron, time_zone: zone.unwrap_or_else(|| "UTC".into()) })
        }
    };
    if let Some(schedule) = &options.schedule {
        Times::check(schedule)?;
    }
    Ok(options)
}

fn read_app(app: &Submit) -> Result<AppSpec> {
    let task = Field("task", &app.task);
    Launchable::read(task)?;
    check_task(task, false)?;
    for key in app.resources.keys().chain(app.attributes.keys()) {
        check_name("a key", key)?;
    }
    for (key, value) in &app.attributes {
        check_name(&format!("'{key}'"), value)?;
    }

    let resources = app.resources.iter();
    let resources = resources
        .map(|(name, amount)| Ok(Resource::scalar(name, Field(name, amount).thousandths()?)));
    let mut spec = AppSpec {
        name: app.name.as_str().into(),
        request: app.request.unwrap_or_else(random::u64),
        role: app.role.clone().unwrap_or_else(|| "*".into()),
        resources: resources.collect::<Result<_>>()?,
        ports: app.ports,
        instances: app.instances.unwrap_or(1),
        restart: match app.restart.as_deref() {
            Some("always") => Restart::Always,
            Some("on-failure") | None => Restart::OnFailure,
            Some("never") => Restart::Never,
            Some(_) => return Err("'restart' must be always, on-failure or never".into()),
        },
        attributes: app.attributes.clone().into_iter().collect(),
        json: app.task.to_string().into(),
    };
    if app.restart.is_none() {
        spec.restart = Restart::default_for(spec.is_service(), app.schedule.is_some());
    }
    if spec.resources.is_empty() || spec.ports > MAX_PORTS {
        return Err(format!("an app needs some resources, and {MAX_PORTS} ports at most"));
    }
    Ok(spec)
}
