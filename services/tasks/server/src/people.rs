//! `/tasks/…`: the routes for `synod tasks` and the console.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderName, StatusCode, Uri};
use axum::response::IntoResponse;
use serde_json::json;
use synod_http::refuse;
use synod_io::random;
use synod_tasks_client::command::Launchable;
use synod_tasks_client::link::Read;
use synod_tasks_client::read::{Field, Result};
use synod_tasks_client::unsupported::check_task;
use synod_tasks_core::master::Input;
use synod_tasks_core::{AppSpec, ContainerId, Order, Resource, Restart, Text, check_name};

use crate::overview;
use crate::request::{Answer, AtMaster, bad, json, parameter, posted};

const MAX_APP_BYTES: usize = 64 << 10;
const MAX_PORTS: u32 = 64;

pub(crate) fn needed(uri: &Uri, key: &str) -> Result<String> {
    parameter(uri, key).ok_or_else(|| format!("?{key}= is missing"))
}

pub(crate) async fn overview(master: AtMaster, uri: Uri) -> Answer {
    master
        .look(move |cluster| json(&overview::overview(cluster, parameter(&uri, "name").as_deref())))
        .await
}

pub(crate) async fn addresses(master: AtMaster, uri: Uri) -> Answer {
    let name = needed(&uri, "name").map_err(bad)?;
    master.look(move |cluster| json(&json!(overview::addresses(cluster, &name)))).await
}

pub(crate) async fn explain(master: AtMaster, uri: Uri) -> Answer {
    let name = needed(&uri, "name").map_err(bad)?;
    let explain = move |cluster: &synod_tasks_core::Cluster| match cluster.explain(&name) {
        Some(lines) => json(&json!(lines)),
        None => refuse(StatusCode::NOT_FOUND, format!("there is no app, framework or task {name}")),
    };
    master.look(explain).await
}

pub(crate) async fn log(master: AtMaster, uri: Uri) -> Answer {
    let agent = needed(&uri, "agent").map_err(bad)?;
    let container =
        u64::from_str_radix(&needed(&uri, "container").map_err(bad)?, 16).map_err(bad)?;
    let offset = parameter(&uri, "offset").map_or(Ok(0), |text| text.parse()).map_err(bad)?;
    let is_stderr = parameter(&uri, "file").is_some_and(|file| file == "stderr");
    let read = Read { container: ContainerId(container), is_stderr, offset };
    let silent =
        || refuse(StatusCode::BAD_GATEWAY, "the agent that has this log cannot be reached");
    let link = master
        .look(move |cluster| cluster.agents.get(&agent.into())?.link)
        .await?
        .ok_or_else(silent)?;
    let piece = master.0.readers.read(link, read).await.ok_or_else(silent)?;
    let piece = piece.map_err(|why| refuse(StatusCode::NOT_FOUND, why))?;
    let headers =
        [(CONTENT_TYPE, "text/plain; charset=utf-8"), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
    Ok((headers, [(HeaderName::from_static("synod-next-offset"), piece.next)], piece.bytes)
        .into_response())
}

pub(crate) async fn run(master: AtMaster, request: Request) -> Answer {
    let spec = read_app(Field("app", &posted(request).await?.1)).map_err(bad)?;
    let _memory = master.reserve(&spec.json)?;
    master.change(|reply| Input::Order(reply, Order::Run(Arc::new(spec)))).await?;
    Ok(json(&json!({})))
}

pub(crate) async fn scale(master: AtMaster, request: Request) -> Answer {
    let (_, body) = posted(request).await?;
    let body = Field("call", &body);
    let order = Order::Scale(
        body.at("name").name().map_err(bad)?,
        body.at("instances").count().map_err(bad)?,
    );
    master.change(|reply| Input::Order(reply, order)).await?;
    Ok(json(&json!({})))
}

/// Removes an app that has ended.
pub(crate) async fn delete(master: AtMaster, request: Request) -> Answer {
    let order = Order::Forget(posted_name(request, "name").await?);
    master.change(|reply| Input::Order(reply, order)).await?;
    Ok(json(&json!({})))
}

/// The name at `key` in the body of a `POST`.
pub(crate) async fn posted_name<T: for<'a> From<&'a str>>(
    request: Request,
    key: &str,
) -> Answer<T> {
    let (_, body) = posted(request).await?;
    Field("call", &body).at(key).name().map_err(bad)
}

/// The entries of an object, which may be missing.
fn entries<'a, T>(
    object: Field<'a>,
    read: impl Fn(Field<'a>) -> Result<T>,
) -> Result<Vec<(Text, T)>> {
    let entries =
        object.maybe(Field::object)?.and_then(|field| field.1.as_object()).into_iter().flatten();
    entries
        .map(|(key, value)| {
            check_name("a key", key)
                .and_then(|()| Ok((key.as_str().into(), read(Field(key, value))?)))
        })
        .collect()
}

pub(crate) fn read_app(app: Field<'_>) -> Result<AppSpec> {
    if app.1.to_string().len() > MAX_APP_BYTES {
        return Err("the description of an app may have at most 64 KiB".into());
    }
    Launchable::read(app.at("task"))?;
    check_task(app.at("task"), false)?;
    let scalars = entries(app.at("resources"), Field::thousandths)?;
    let spec = AppSpec {
        name: app.at("name").name()?,
        request: app.at("request").maybe(Field::count)?.unwrap_or_else(random::u64),
        role: app.at("role").maybe(Field::name)?.unwrap_or_else(|| "*".into()),
        resources: scalars.iter().map(|(name, amount)| Resource::scalar(name, *amount)).collect(),
        ports: app.at("ports").maybe(Field::count)?.unwrap_or(0),
        instances: app.at("instances").maybe(Field::count)?.unwrap_or(1),
        restart: match app.at("restart").maybe(Field::text)? {
            Some("always") => Restart::Always,
            Some("on-failure") | None => Restart::OnFailure,
            Some("never") => Restart::Never,
            Some(_) => return Err("'restart' must be always, on-failure or never".into()),
        },
        attributes: entries(app.at("attributes"), Field::name)?,
        json: app.at("task").1.to_string().into(),
    };
    if spec.resources.is_empty() || spec.ports > MAX_PORTS {
        return Err(format!("an app needs some resources, and {MAX_PORTS} ports at most"));
    }
    Ok(spec)
}
